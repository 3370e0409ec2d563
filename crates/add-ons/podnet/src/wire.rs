//! Datagrams between a member and the leader: a version byte, then bincode.
//!
//! A released message never changes. New information goes in a new variant at the end of
//! [`ToLeader`] or [`ToMember`], which an older release counts and drops (docs/adr/0025).

use std::net::IpAddr;

use bincode::config::Config;
use bincode::{Decode, Encode};
use bytes::Bytes;
use swimlet_protocol::{Bounded, MemberKey};

/// The first byte of every datagram, also between members.
pub(crate) const VERSION: u8 = 1;
/// The size limit of a datagram. The limits of the lists below keep every message within it.
pub(crate) const DATAGRAM_BYTES_MAX: usize = 1100;
/// The number of equal key ranges into which the roster is divided for comparison.
pub(crate) const BUCKETS: usize = 128;
pub(crate) const ANOMALIES_MAX: usize = 4;
pub(crate) const PAGE_ENTRIES_MAX: usize = 40;
pub(crate) const SAMPLES_MAX: usize = 64;
/// Addresses that one verifier checks in one round.
pub(crate) const TARGETS_MAX: usize = 32;

/// A hash of each bucket of a roster.
pub(crate) type Digests = [u32; BUCKETS];

/// A datagram that cannot be decoded, or that its sender may not send.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed pod-network datagram")]
pub(crate) struct Malformed;

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum ToLeader {
    /// Repeated until [`ToMember::Ack`] says that the member's roster is current.
    Report(Box<Report>),
    Samples(Bounded<Sample, SAMPLES_MAX>),
    /// The answer to [`ToMember::Verify`], in the order of its targets.
    Verified {
        round: u32,
        outcomes: Bounded<Outcome, TARGETS_MAX>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum ToMember {
    Page(Page),
    /// The end of the answer to a report.
    Ack {
        /// The report's digests match the leader's roster.
        current: bool,
        /// The leader uses this member as a verifier, so the link stays open.
        stay: bool,
    },
    Verify {
        round: u32,
        targets: Bounded<IpAddr, TARGETS_MAX>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Report {
    /// The sender's address, which distinguishes it from an earlier pod on the same node.
    pub(crate) address: IpAddr,
    pub(crate) relayed: bool,
    pub(crate) anomalies: Bounded<Anomaly, ANOMALIES_MAX>,
    pub(crate) digests: Digests,
}

/// A probe whose outcome was [`Outcome::Silent`] or [`Outcome::SmallOnly`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Anomaly {
    pub(crate) target: MemberKey,
    pub(crate) address: IpAddr,
    pub(crate) outcome: Outcome,
    /// The target answered an indirect probe through another member.
    pub(crate) indirect: bool,
}

/// The first small echo of each probe of one target, since the last sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Sample {
    pub(crate) target: MemberKey,
    pub(crate) sent: u8,
    pub(crate) lost: u8,
    /// The sum of the answered echoes' round-trip times.
    pub(crate) rtt_micros: u32,
}

/// Every member whose key is in `first..=last`, in ascending order.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Page {
    pub(crate) first: MemberKey,
    pub(crate) last: MemberKey,
    pub(crate) entries: Bounded<(MemberKey, IpAddr), PAGE_ENTRIES_MAX>,
}

/// The result of checking one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Outcome {
    /// A full-sized echo was answered.
    Full,
    /// No full-sized echo was answered, and nearly all small ones were.
    SmallOnly,
    /// Some small echoes were answered, too few to conclude anything about size.
    Lossy,
    /// Only the kernel answered, over TCP: the member is frozen or has crashed.
    TcpOnly,
    /// Nothing answered.
    Silent,
    /// The check did not finish.
    Unknown,
}

fn config() -> impl Config {
    // bincode's limit counts decoded sizes. The real bound is the input's length.
    bincode::config::standard().with_limit::<{ 16 * DATAGRAM_BYTES_MAX }>()
}

pub(crate) fn encode(message: &impl Encode) -> Bytes {
    // Encoding these types into a `Vec` cannot fail.
    let bytes = bincode::encode_to_vec((VERSION, message), config());
    bytes.unwrap_or_default().into()
}

pub(crate) fn decode<T: Decode<()>>(bytes: &[u8]) -> Result<T, Malformed> {
    let body = body(bytes)?;
    match bincode::decode_from_slice(body, config()) {
        Ok((message, read)) if read == body.len() => Ok(message),
        _ => Err(Malformed),
    }
}

/// Checks a datagram's length and version, and returns what follows the version.
pub(crate) fn body(bytes: &[u8]) -> Result<&[u8], Malformed> {
    match bytes {
        [VERSION, body @ ..] if bytes.len() <= DATAGRAM_BYTES_MAX => Ok(body),
        _ => Err(Malformed),
    }
}

#[cfg(test)]
pub(crate) mod tests;
