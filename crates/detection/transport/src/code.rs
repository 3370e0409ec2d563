//! The QUIC application error codes with which connections are closed.

use quinn::VarInt;

/// The connection is no longer needed.
pub(crate) const NOT_NEEDED: VarInt = VarInt::from_u32(1);
/// The member is shutting down.
pub(crate) const STOPPING: VarInt = VarInt::from_u32(2);
/// The two members keep another connection instead.
pub(crate) const DUPLICATE: VarInt = VarInt::from_u32(3);
/// The link table is full.
pub(crate) const FULL: VarInt = VarInt::from_u32(4);
/// The peer violated the protocol.
pub(crate) const PROTOCOL: VarInt = VarInt::from_u32(5);
/// Too many requests are in progress.
pub(crate) const BUSY: VarInt = VarInt::from_u32(6);
/// The Node named in the peer's certificate was deleted.
pub(crate) const REVOKED: VarInt = VarInt::from_u32(7);
