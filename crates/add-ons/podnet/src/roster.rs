//! The addresses of all running probe pods, and their replication from the leader to members.
//!
//! A member sends one digest per bucket, and the leader answers with pages for the buckets that
//! differ. The exchange keeps no state, so a lost page or a new leader needs no special handling.

use std::hash::Hasher;
use std::net::IpAddr;
use std::ops::Range;

use siphasher::sip::SipHasher13;
use swimlet_protocol::{Bounded, MemberKey};

use crate::wire::{BUCKETS, Digests, Malformed, PAGE_ENTRIES_MAX, Page};

/// Four times the size of cluster that Kubernetes supports.
pub(crate) const MEMBERS_MAX: usize = 20_000;
/// A key's bucket is its highest bits.
const BUCKET_SHIFT: u32 = u64::BITS - BUCKETS.ilog2();

type Entry = (MemberKey, IpAddr);

#[derive(Debug)]
pub(crate) struct Roster {
    /// Sorted by key.
    entries: Vec<Entry>,
    digests: Digests,
}

impl Roster {
    pub(crate) const fn new() -> Self {
        Self {
            entries: Vec::new(),
            digests: [0; BUCKETS],
        }
    }

    pub(crate) const fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) const fn digests(&self) -> &Digests {
        &self.digests
    }

    pub(crate) fn address(&self, key: MemberKey) -> Option<IpAddr> {
        find(&self.entries, key)
    }

    /// Adds, changes or removes one member.
    pub(crate) fn set(&mut self, key: MemberKey, address: Option<IpAddr>) {
        let entry = address.map(|address| (key, address));
        self.replace(self.span(key, key), entry.as_slice());
    }

    /// Applies a page, and returns the keys that were added, changed or removed.
    pub(crate) fn apply(&mut self, page: &Page) -> Result<Vec<MemberKey>, Malformed> {
        let keys = || page.entries.iter().map(|entry| entry.0);
        let valid = page.first <= page.last
            && keys().is_sorted_by(|a, b| a < b)
            && keys().all(|key| (page.first..=page.last).contains(&key));
        let span = self.span(page.first, page.last);
        if !valid || self.len() - span.len() + page.entries.len() > MEMBERS_MAX {
            return Err(Malformed);
        }
        let old = self.replace(span, &page.entries);
        let removed = (old.iter()).filter(|entry| find(&page.entries, entry.0).is_none());
        let changed = (page.entries.iter()).filter(|entry| find(&old, entry.0) != Some(entry.1));
        Ok(removed.chain(changed).map(|entry| entry.0).collect())
    }

    /// The pages that make a roster with the digests `theirs` equal to this one.
    pub(crate) fn pages(&self, theirs: &Digests) -> impl Iterator<Item = Page> {
        let mut runs: Vec<(u64, u64)> = Vec::new();
        for bucket in (0..BUCKETS).filter(|&bucket| self.digests[bucket] != theirs[bucket]) {
            let first = (bucket as u64) << BUCKET_SHIFT;
            let last = first | ((1 << BUCKET_SHIFT) - 1);
            match runs.last_mut() {
                Some(run) if run.1 + 1 == first => run.1 = last,
                _ => runs.push((first, last)),
            }
        }
        (runs.into_iter()).flat_map(|(first, last)| self.split(MemberKey(first), MemberKey(last)))
    }

    /// Pages that cover `first..=last` without a gap.
    fn split(&self, first: MemberKey, last: MemberKey) -> impl Iterator<Item = Page> {
        let mut next = Some(first);
        std::iter::from_fn(move || {
            let first = next?;
            let rest = &self.entries[self.span(first, last)];
            next = rest.get(PAGE_ENTRIES_MAX).map(|entry| entry.0);
            Some(Page {
                first,
                last: next.map_or(last, |next| MemberKey(next.0 - 1)),
                entries: Bounded::fill(&mut rest.iter().copied()),
            })
        })
    }

    fn span(&self, first: MemberKey, last: MemberKey) -> Range<usize> {
        self.entries.partition_point(|entry| entry.0 < first)
            ..self.entries.partition_point(|entry| entry.0 <= last)
    }

    fn replace(&mut self, span: Range<usize>, new: &[Entry]) -> Vec<Entry> {
        let old: Vec<_> = self.entries.splice(span, new.iter().copied()).collect();
        for entry in old.iter().chain(new) {
            self.digests[(entry.0.0 >> BUCKET_SHIFT) as usize] ^= digest(entry);
        }
        old
    }
}

fn find(entries: &[Entry], key: MemberKey) -> Option<IpAddr> {
    let index = entries.binary_search_by_key(&key, |entry| entry.0).ok()?;
    Some(entries[index].1)
}

/// Part of the wire format.
fn digest((key, address): &Entry) -> u32 {
    let mut hasher = SipHasher13::new_with_keys(key.0, 0);
    match address {
        IpAddr::V4(address) => hasher.write(&address.octets()),
        IpAddr::V6(address) => hasher.write(&address.octets()),
    }
    hasher.finish() as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u32) -> Entry {
        let key = u64::from(index).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (MemberKey(key), IpAddr::from(index.to_be_bytes()))
    }

    fn roster(indices: Range<u32>) -> Roster {
        let mut roster = Roster::new();
        for (key, address) in indices.map(entry) {
            roster.set(key, Some(address));
        }
        roster
    }

    #[test]
    fn a_copy_converges_although_pages_are_lost() {
        let (leader, mut copy) = (roster(100..5100), roster(0..300));
        for exchange in 0..100 {
            let pages = leader.pages(copy.digests()).take(8).enumerate();
            let arrived: Vec<_> = pages.filter(|(at, _)| (at + exchange) % 5 != 0).collect();
            for (_, page) in arrived {
                copy.apply(&page).unwrap();
            }
        }
        assert_eq!(copy.entries, leader.entries);
        assert_eq!(leader.pages(copy.digests()).count(), 0);
    }

    #[test]
    fn an_inconsistent_page_changes_nothing() {
        let mut copy = roster(0..10);
        for (first, last, keys) in [(9, 1, vec![]), (1, 9, vec![3, 3]), (1, 9, vec![10])] {
            let mut entries = keys.into_iter().map(|key| (MemberKey(key), entry(1).1));
            let page = Page {
                first: MemberKey(first),
                last: MemberKey(last),
                entries: Bounded::fill(&mut entries),
            };
            assert_eq!(copy.apply(&page), Err(Malformed));
        }
        assert_eq!(copy.entries, roster(0..10).entries);
    }
}
