//! Assigns observers to members with five hash rings.
//!
//! On each ring, a member and its two neighbours observe each other, so one link serves both
//! directions. (Rapid, ATC'18, §4.1, uses the predecessors on ten rings, which gives as many
//! observers and twice as many links.)
//!
//! A neighbour that is already an observer from an earlier ring is skipped in favour of the next
//! one. A member therefore has [`OBSERVERS`] distinct observers as soon as that many other members
//! exist. Up to [`FULL_MESH_MAX`] members, all observe each other. Members that know the same keys
//! compute the same observers.
//!
//! [`KeyIndex`] stores the ring order. This module stores which of its keys are on the rings.

use swimlet_protocol::MemberKey;

use crate::constants::{FULL_MESH_MAX, OBSERVERS, RINGS};
use crate::key_index::{Id, KeyIndex, ring_hash};

/// The set of members on the rings, in one member's view.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rings {
    /// A bitset, indexed by ID.
    members: Vec<u64>,
    len: usize,
}

/// The segment of each ring that contains a member's observers and subjects. A join or departure
/// outside it changes neither, except by changing which neighbours other members skip.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Neighborhood([Segment; RINGS]);

/// The ring positions from `from` to `from + len` inclusive, wrapping around.
#[derive(Clone, Copy, Debug)]
struct Segment {
    from: u64,
    len: u64,
}

impl Neighborhood {
    /// The neighborhood that covers every position.
    pub(crate) const ALL: Self = Self(
        [Segment {
            from: 0,
            len: u64::MAX,
        }; RINGS],
    );

    pub(crate) fn covers(&self, key: MemberKey) -> bool {
        let mut segments = self.0.iter().enumerate();
        segments
            .any(|(ring, segment)| ring_hash(ring, key).wrapping_sub(segment.from) <= segment.len)
    }
}

impl Rings {
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn contains(&self, id: Id) -> bool {
        let (word, bit) = bit_of(id);
        self.members.get(word).is_some_and(|word| word & bit != 0)
    }

    /// Adds a member. Returns `false` if it was already on the rings.
    pub(crate) fn insert(&mut self, id: Id) -> bool {
        let added = !self.contains(id);
        let (word, bit) = bit_of(id);
        if word >= self.members.len() {
            self.members.resize(word + 1, 0);
        }
        self.members[word] |= bit;
        self.len += usize::from(added);
        added
    }

    /// Removes a member. Returns `false` if it was not on the rings.
    pub(crate) fn remove(&mut self, id: Id) -> bool {
        let removed = self.contains(id);
        let (word, bit) = bit_of(id);
        if removed {
            self.members[word] &= !bit;
            self.len -= 1;
        }
        removed
    }

    /// Returns at most [`OBSERVERS`] observers of `subject`, in no particular order. In a full mesh
    /// they are all other members. The subject need not be on the rings.
    pub(crate) fn observers_of(&self, index: &KeyIndex, subject: MemberKey) -> Vec<MemberKey> {
        let mut observers = Vec::with_capacity(OBSERVERS);
        if self.len() <= FULL_MESH_MAX {
            let others = self.keys_on_rings(index, index.ring(0));
            observers.extend(others.filter(|&key| key != subject).take(self.len()));
            return observers;
        }
        for ring in 0..RINGS {
            // Each search skips only observers that were already chosen, so fewer than OBSERVERS.
            let (mut behind, mut ahead) = self.around(index, ring, subject);
            observers.extend(behind.find(|key| !observers.contains(key)));
            observers.extend(ahead.find(|key| !observers.contains(key)));
        }
        observers
    }

    /// Returns the members that `observer` probes.
    pub(crate) fn subjects_of(&self, index: &KeyIndex, observer: MemberKey) -> Vec<MemberKey> {
        if self.len() <= FULL_MESH_MAX {
            return self.observers_of(index, observer);
        }
        let mut subjects = Vec::with_capacity(2 * OBSERVERS);
        for ring in 0..RINGS {
            let (behind, ahead) = self.around(index, ring, observer);
            let (behind, ahead) = (
                behind.take(max_distance(ring)),
                ahead.take(max_distance(ring)),
            );
            for (between, subject) in ahead.enumerate().chain(behind.enumerate()) {
                let is_observed =
                    || between == 0 || self.observers_of(index, subject).contains(&observer);
                if !subjects.contains(&subject) && is_observed() {
                    subjects.push(subject);
                }
            }
        }
        subjects
    }

    /// Returns the ring segments that contain the observers and subjects of `member`.
    pub(crate) fn neighborhood_of(&self, index: &KeyIndex, member: MemberKey) -> Neighborhood {
        let mut neighborhood = Neighborhood::ALL;
        if self.len() <= 2 * max_distance(RINGS - 1) + 1 {
            return neighborhood;
        }
        for (ring, segment) in neighborhood.0.iter_mut().enumerate() {
            let (behind, ahead) = self.around(index, ring, member);
            let first = behind.take(max_distance(ring)).last();
            let last = ahead.take(max_distance(ring)).last();
            if let (Some(first), Some(last)) = (first, last) {
                let (from, to) = (ring_hash(ring, first), ring_hash(ring, last));
                *segment = Segment {
                    from,
                    len: to.wrapping_sub(from),
                };
            }
        }
        neighborhood
    }

    /// Returns the predecessors and the successors of `key` on a ring, each nearest first.
    fn around<'a>(
        &'a self,
        index: &'a KeyIndex,
        ring: usize,
        key: MemberKey,
    ) -> (
        impl Iterator<Item = MemberKey> + 'a,
        impl Iterator<Item = MemberKey> + 'a,
    ) {
        let (at, next) = match index.position(ring, key) {
            Ok(at) => (at, at + 1),
            Err(at) => (at, at),
        };
        let (before, after) = (&index.ring(ring)[..at], &index.ring(ring)[next..]);
        let behind = before.iter().rev().chain(after.iter().rev());
        let ahead = after.iter().chain(before);
        (
            self.keys_on_rings(index, behind),
            self.keys_on_rings(index, ahead),
        )
    }

    /// Returns the keys of the `ids` that are on the rings.
    fn keys_on_rings<'a>(
        &'a self,
        index: &'a KeyIndex,
        ids: impl IntoIterator<Item = &'a Id>,
    ) -> impl Iterator<Item = MemberKey> {
        let present = ids.into_iter().filter(|&&id| self.contains(id));
        present.map(|&id| index.key(id))
    }
}

/// Returns the maximum distance between a member and its observer on this ring. Only observers that
/// were chosen earlier can lie between them.
const fn max_distance(ring: usize) -> usize {
    2 * ring + 2
}

fn bit_of(id: Id) -> (usize, u64) {
    (id.index() / 64, 1 << (id.index() % 64))
}

#[cfg(test)]
mod tests;
