//! The mesh's wire protocol: names, identities, member records and frames, with a hard limit on
//! every length.
//!
//! The crate opens no socket and reads no clock. Decoding never panics and never allocates more
//! than a small constant times the size of its input.
//!
//! | module | contents |
//! | --- | --- |
//! | [`name`] | node names, cluster ids and zones, validated when parsed |
//! | [`identity`] | the member that a certificate identifies, as a SPIFFE ID; [`MemberKey`] |
//! | [`member`] | generations, incarnations, member states and member records |
//! | [`frame`] | datagram messages |
//! | [`stream`] | stream messages (state sync) |
//! | [`enrol`] | the messages by which a node gets its certificate |
//! | [`revocation`] | the revocation of deleted Nodes' certificates |
//! | [`codec`] | the wire encoding: a version byte, then bincode |
//! | [`backoff`] | exponential back-off with seeded jitter |
//! | [`Delay`] | how late timers fire, and how much work slows down for that |
//! | [`few`] | a small sorted map for per-neighbour state |
//! | [`rate`] | a token bucket that takes the time as an argument |
//! | [`time`] | the monotonic timestamps passed to the state machines |

pub mod backoff;
pub mod bounded;
pub mod codec;
mod delay;
pub mod enrol;
pub mod few;
pub mod frame;
pub mod identity;
pub mod member;
mod mutex;
pub mod name;
pub mod rate;
pub mod revocation;
pub mod stream;
pub mod time;

pub use backoff::Backoff;
pub use bounded::Bounded;
pub use delay::Delay;
pub use enrol::EnrolMessage;
pub use few::Few;
pub use frame::Frame;
pub use identity::{Identity, MemberKey, Role};
pub use member::{Generation, Incarnation, MemberRecord, MemberState};
pub use mutex::lock;
pub use name::{ClusterId, NodeName, Zone};
pub use rate::RateLimiter;
pub use stream::StreamMessage;
pub use time::Moment;
