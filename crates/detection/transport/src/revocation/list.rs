//! The UIDs of deleted Nodes, grouped by the hour of deletion. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use swimlet_protocol::{
    Bounded, HourDigest, REVOKED_HOURS_MAX, REVOKED_PER_HOUR_MAX, RevokedHour, UidHash,
    digest_of_revoked,
};

/// The maximum number of revocations: about 21,000 a day for three days, in under 1 MB. On overflow
/// the oldest hour is evicted, because its certificates expire first.
const REVOKED_MAX: usize = 65_536;

#[derive(Debug, Default)]
pub(super) struct RevocationList {
    hours: BTreeMap<u32, BTreeSet<UidHash>>,
    /// The Nodes in an aggregator's watch cache, which bounds this set. None of them is revoked.
    present: BTreeSet<UidHash>,
    dropped: u64,
}

impl RevocationList {
    pub(super) fn len(&self) -> usize {
        self.hours.values().map(BTreeSet::len).sum()
    }

    pub(super) const fn dropped(&self) -> u64 {
        self.dropped
    }

    pub(super) fn is_revoked(&self, uid: UidHash) -> bool {
        self.hour_of(uid).is_some()
    }

    pub(super) fn record_present(&mut self, uid: UidHash) {
        // This is called for every Node update, so search the revocations only when a Node first
        // appears.
        if self.present.insert(uid) {
            self.remove(uid);
        }
    }

    pub(super) fn forget_present(&mut self, uid: UidHash) {
        self.present.remove(&uid);
    }

    /// Returns whether the UID was not revoked before.
    pub(super) fn revoke(&mut self, uid: UidHash, now: u32) -> bool {
        self.present.remove(&uid);
        let is_new = !self.is_revoked(uid);
        if is_new {
            self.add(uid, now);
        }
        is_new
    }

    pub(super) fn digests(&self) -> Vec<HourDigest> {
        let hours = self.hours.iter();
        let digests = hours.map(|(&hour, uids)| HourDigest {
            hour,
            digest: digest_of_revoked(uids),
        });
        digests.collect()
    }

    /// Returns our entries for each hour in which they differ from `peer_digests`.
    pub(super) fn differing_hours(&self, peer_digests: &[HourDigest]) -> Vec<RevokedHour> {
        let mut digests: BTreeMap<u32, u64> = BTreeMap::new();
        digests.extend(peer_digests.iter().map(|entry| (entry.hour, entry.digest)));
        let all: BTreeSet<u32> = digests.keys().chain(self.hours.keys()).copied().collect();
        let empty = BTreeSet::new();
        let ours = all.into_iter().map(|hour| {
            let uids = self.hours.get(&hour).unwrap_or(&empty);
            (hour, uids)
        });
        ours.filter(|(hour, uids)| digests.get(hour) != Some(&digest_of_revoked(*uids)))
            .map(|(hour, uids)| RevokedHour {
                hour,
                uids: Bounded::fill(&mut uids.iter().copied()),
            })
            .collect()
    }

    /// Replaces all entries of that hour.
    pub(super) fn replace(&mut self, RevokedHour { hour, uids }: RevokedHour) {
        if uids.is_empty() {
            self.hours.remove(&hour);
        } else {
            self.hours.insert(hour, uids.into_iter().collect());
        }
        self.evict_overflow();
    }

    /// Adds another aggregator's revocations, except for Nodes that are present.
    pub(super) fn merge(&mut self, RevokedHour { hour, uids }: RevokedHour, now: u32) {
        // The other aggregator's clock may be ahead.
        let hour = hour.min(now);
        if is_expired(hour, now) {
            return;
        }
        for uid in uids {
            // If two aggregators recorded different hours, all converge on the later one.
            if !self.present.contains(&uid)
                && self.hour_of(uid).is_none_or(|recorded| recorded < hour)
            {
                self.remove(uid);
                self.add(uid, hour);
            }
        }
    }

    /// Removes the revocations whose certificates have expired.
    pub(super) fn remove_expired(&mut self, now: u32) {
        self.hours.retain(|&hour, _| !is_expired(hour, now));
    }

    fn hour_of(&self, uid: UidHash) -> Option<u32> {
        let mut hours = self.hours.iter();
        let found = hours.find(|(_, uids)| uids.contains(&uid));
        found.map(|(&hour, _)| hour)
    }

    fn remove(&mut self, uid: UidHash) {
        self.hours.retain(|_, uids| {
            uids.remove(&uid);
            !uids.is_empty()
        });
    }

    fn add(&mut self, uid: UidHash, hour: u32) {
        let uids = self.hours.entry(hour).or_default();
        if uids.len() < REVOKED_PER_HOUR_MAX {
            uids.insert(uid);
        } else {
            self.dropped += 1;
        }
        self.evict_overflow();
    }

    fn evict_overflow(&mut self) {
        while self.hours.len() > REVOKED_HOURS_MAX || self.len() > REVOKED_MAX {
            let Some((_, oldest)) = self.hours.pop_first() else {
                return;
            };
            self.dropped += oldest.len() as u64;
        }
    }
}

fn is_expired(hour: u32, now: u32) -> bool {
    now.saturating_sub(hour) as usize >= REVOKED_HOURS_MAX
}

#[cfg(test)]
mod tests;
