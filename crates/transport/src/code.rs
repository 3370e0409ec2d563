//! The QUIC error codes that tell a peer why its connection was closed.

use quinn::VarInt;

/// The link is no longer wanted.
pub(crate) const UNWANTED: VarInt = VarInt::from_u32(1);
/// The member stops.
pub(crate) const STOPPING: VarInt = VarInt::from_u32(2);
/// Another connection of the same two members is kept.
pub(crate) const DOUBLED: VarInt = VarInt::from_u32(3);
/// The link table is full.
pub(crate) const FULL: VarInt = VarInt::from_u32(4);
/// The peer broke the protocol.
pub(crate) const PROTOCOL: VarInt = VarInt::from_u32(5);
/// Too many requests are in progress.
pub(crate) const BUSY: VarInt = VarInt::from_u32(6);
/// The Node of the peer's certificate is gone.
pub(crate) const REVOKED: VarInt = VarInt::from_u32(7);
