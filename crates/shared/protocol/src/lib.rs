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

mod backoff;
mod bounded;
mod codec;
mod delay;
mod enrol;
mod few;
mod frame;
mod identity;
mod member;
mod mutex;
mod name;
mod rate;
mod revocation;
mod stream;
mod time;

pub use backoff::Backoff;
pub use bounded::Bounded;
pub use codec::{
    DecodeError, WIRE_VERSION, decode_enrol, decode_frame, decode_stream, encode_enrol,
    encode_frame, encode_stream, encoded_len,
};
pub use delay::Delay;
pub use enrol::EnrolMessage;
pub use enrol::{CHAIN_BYTES_MAX, ENROL_BYTES_MAX, REASON_BYTES_MAX};
pub use few::Few;
pub use frame::Frame;
pub use frame::{
    Ack, AgentAnswer, Answer, CLAIMS_MAX, Check, Claim, FRAME_BYTES_MAX, Finding, Leave, NEWS_MAX,
    News, PortAnswer, Probe, ProbeOutcome, ProbeReport, ProbeRequest, Proof, REPORTS_MAX,
    SUBJECTS_MAX, SelfReport, Update, Verified, Verify, VerifySubject, View,
};
pub use identity::{Identity, MemberKey, Role};
pub use identity::{identity_in, trust_domain_of};
pub use member::ADDRESSES_MAX;
pub use member::{Generation, Incarnation, MemberRecord, MemberState};
pub use mutex::lock;
pub use name::{CLUSTER_ID_BYTES_MAX, NODE_NAME_BYTES_MAX};
pub use name::{ClusterId, NodeName, Zone};
pub use rate::RateLimiter;
pub use revocation::{
    HourDigest, REVOKED_HOURS_MAX, REVOKED_PER_HOUR_MAX, RevokedHour, UidHash,
    digest_of as digest_of_revoked,
};
pub use stream::StreamMessage;
pub use stream::{
    STREAM_MESSAGE_BYTES_MAX, SYNC_MEMBERS_MAX, SYNC_RANGES, SyncMember, SyncPart, SyncRequest,
    digest_of, range_of,
};
pub use time::Moment;
