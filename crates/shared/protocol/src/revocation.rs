//! Revocation of the certificates of deleted Nodes before they expire.
//!
//! A member queries an aggregator over its existing link and receives the hours in which their
//! lists differ. A certificate names its Node's UID, which no other Node ever has.

use std::hash::Hasher;

use bincode::{Decode, Encode};
use siphasher::sip::SipHasher24;

use crate::bounded::Bounded;

/// The maximum number of Nodes revoked in one hour. It exceeds the number that swimlet watches, and
/// one hour still fits in a stream message.
pub const REVOKED_PER_HOUR_MAX: usize = 30_000;
/// The maximum number of hours of revocations kept: the 72 h lifetime of an enrolled certificate,
/// plus an allowance for rounding.
pub const REVOKED_HOURS_MAX: usize = 74;

/// A 64-bit hash (`SipHash-2-4`) of a Node's UID.
///
/// With 65,536 deleted and 15,000 live Nodes, the probability of a collision is 10⁻¹⁰.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct UidHash([u8; 8]);

/// A digest of the Nodes revoked in one hour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct HourDigest {
    /// Hours since the Unix epoch, by the clock of the aggregator that saw the deletion. It is only
    /// a label, except that aggregators compare it with their clock to expire old hours.
    pub hour: u32,
    /// The [`digest_of`] the UID hashes revoked in that hour.
    pub digest: u64,
}

/// The complete set of Nodes revoked in one hour.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct RevokedHour {
    /// Hours since the Unix epoch, as in [`HourDigest::hour`].
    pub hour: u32,
    /// The hashes of the revoked Nodes' UIDs; empty if the aggregator has no revocations for that
    /// hour.
    pub uids: Bounded<UidHash, REVOKED_PER_HOUR_MAX>,
}

impl UidHash {
    /// Hashes a Node's UID.
    #[must_use]
    pub fn of(uid: &str) -> Self {
        let mut hasher = SipHasher24::new_with_keys(0, 0);
        hasher.write(uid.as_bytes());
        Self(hasher.finish().to_le_bytes())
    }
}

/// The XOR of these hashes: equal for equal sets.
#[must_use]
pub fn digest_of<'a>(uids: impl IntoIterator<Item = &'a UidHash>) -> u64 {
    let hashes = uids.into_iter().map(|uid| u64::from_le_bytes(uid.0));
    hashes.fold(0, |digest, hash| digest ^ hash)
}
