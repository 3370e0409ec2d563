//! The member table: this member's source of truth for mesh membership.
//!
//! A simulation keeps a table of 5,000 in each of 5,000 members, so the entry for a member without
//! a link takes 32 bytes. Its record is shared with the member that sent it, and fields that only
//! neighbours and unusual members need are stored separately.

mod addresses;
mod entry;
mod roster;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use swimlet_protocol::{
    Few, Generation, Incarnation, MemberKey, MemberRecord, MemberState, Moment, Role, SYNC_RANGES,
    Zone, range_of,
};

use crate::constants::{LOOKOUTS_MAX, MEMBERS_MAX, OBSERVERS};
use crate::key_index::{Commons, Directory, Id};
use crate::rings::{Neighborhood, Rings};
use crate::stats::Stats;
use addresses::Addresses;
use entry::{Entry, Extra, ExtraKind};

pub use entry::Member;
pub use roster::Roster;

/// Holds at most [`MEMBERS_MAX`] members, one per key. It also tracks which members are on the
/// rings, including its owner, the local member.
#[derive(Debug)]
pub(crate) struct Table {
    directory: Directory,
    rings: Rings,
    /// Indexed by ID.
    members: Vec<Option<Entry>>,
    /// Rarely set fields, for members that have had a link to the owner or an unconfirmed
    /// generation.
    extras: Few<Id, Extra>,
    len: usize,
    /// The number of members in each state.
    states: [usize; STATES],
    /// The members that are Down or Left, and since when.
    gone: BTreeMap<MemberKey, Moment>,
    addresses: Addresses,
    aggregators: Vec<MemberKey>,
    zones: Vec<Zone>,
    digest: u64,
}

/// The maximum number of interned zones; further ones are not deduplicated. No provider has this
/// many in a region, and a cluster spans few regions.
const ZONES_MAX: usize = 64;
/// The number of [`MemberState`] variants.
const STATES: usize = MemberState::Left as usize + 1;

impl Table {
    /// Creates a table with no members, and only `owner` on the rings.
    pub(crate) fn new(owner: MemberKey, commons: Option<Commons>, secret: u64) -> Self {
        let mut table = Self::empty(commons, secret);
        table.add_to_rings(owner);
        table
    }

    fn empty(commons: Option<Commons>, secret: u64) -> Self {
        Self {
            directory: Directory::new(commons, secret),
            rings: Rings::default(),
            members: Vec::new(),
            extras: Few::new(),
            len: 0,
            states: [0; STATES],
            gone: BTreeMap::new(),
            addresses: Addresses::new(secret),
            aggregators: Vec::new(),
            zones: Vec::new(),
            digest: 0,
        }
    }

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) const fn count(&self, state: MemberState) -> usize {
        self.states[state as usize]
    }

    /// Returns the number of members that are Alive or Suspect.
    pub(crate) fn live_count(&self) -> usize {
        self.len - self.gone.len()
    }

    pub(crate) fn member(&self, key: MemberKey) -> Option<Member> {
        self.by_id(self.directory.index().id(key)?)
    }

    /// Returns whether a member is known in this generation, and otherwise counts a dropped
    /// message.
    pub(crate) fn check_generation(
        &self,
        key: MemberKey,
        generation: Generation,
        stats: &mut Stats,
    ) -> bool {
        match self.record(key) {
            None => stats.dropped_unknown += 1,
            Some(record) if record.generation != generation => stats.dropped_generation += 1,
            Some(_) => return true,
        }
        false
    }

    /// Like [`Self::check_generation`], but returns the member.
    pub(crate) fn member_in_generation(
        &self,
        key: MemberKey,
        generation: Generation,
        stats: &mut Stats,
    ) -> Option<Member> {
        self.check_generation(key, generation, stats)
            .then(|| self.member(key))?
    }

    /// Returns the number of members that are not gone, including the table's owner.
    pub(crate) fn mesh_size(&self) -> usize {
        self.live_count() + 1
    }

    /// Returns how many times less often than in a small mesh each member searches for lost ones.
    pub(crate) fn search_divisor(&self) -> u32 {
        let members = u32::try_from(self.mesh_size()).unwrap_or(u32::MAX);
        members.div_ceil(LOOKOUTS_MAX)
    }

    /// Returns whether an aggregator is Alive. Suspect ones do not count: they may be back at other
    /// addresses, with too few members left to declare the old ones Down.
    pub(crate) fn has_live_aggregator(&self) -> bool {
        let alive = |&key: &MemberKey| self.state(key) == Some(MemberState::Alive);
        self.aggregators.iter().any(alive)
    }

    pub(crate) const fn is_full(&self) -> bool {
        self.len >= MEMBERS_MAX
    }

    pub(crate) fn contains(&self, key: MemberKey) -> bool {
        self.entry(key).is_some()
    }

    pub(crate) fn state(&self, key: MemberKey) -> Option<MemberState> {
        self.entry(key).map(|entry| entry.state)
    }

    pub(crate) fn version_and_state(
        &self,
        key: MemberKey,
    ) -> Option<(Generation, Incarnation, MemberState)> {
        let entry = self.entry(key)?;
        Some((entry.record.generation, entry.incarnation, entry.state))
    }

    /// Returns whether the table already has this generation of the member, at incarnation `at` or
    /// higher.
    pub(crate) fn has_record(
        &self,
        key: MemberKey,
        record: &Arc<MemberRecord>,
        at: Incarnation,
    ) -> bool {
        self.entry(key).is_some_and(|entry| {
            let known = &entry.record;
            let same = Arc::ptr_eq(known, record)
                || (known.generation == record.generation
                    && known.role == record.role
                    && known.name == record.name);
            same && at <= entry.incarnation
        })
    }

    /// Returns whether the member confirmed its record over this link or a later one, and no newer
    /// generation awaits confirmation. It is also true for an unknown member.
    pub(crate) fn is_confirmed_over(&self, key: MemberKey, link: u32) -> bool {
        self.entry(key).is_none_or(|entry| {
            link <= entry.confirmed_by && entry.extra_kind != ExtraKind::WithHint
        })
    }

    pub(crate) fn record(&self, key: MemberKey) -> Option<&Arc<MemberRecord>> {
        self.entry(key).map(|entry| &entry.record)
    }

    /// Deduplicates a record across all tables that share a [`Commons`].
    pub(crate) fn share(&self, key: MemberKey, record: Arc<MemberRecord>) -> Arc<MemberRecord> {
        self.directory.share(key, record)
    }

    /// Returns all members, in key order.
    pub(crate) fn members(&self) -> impl Iterator<Item = Member> {
        self.members_with(|_| true)
    }

    /// Returns the members whose keys match `wanted`, in key order, without reading the other
    /// entries.
    pub(crate) fn members_with(
        &self,
        wanted: impl Fn(MemberKey) -> bool,
    ) -> impl Iterator<Item = Member> {
        let index = self.directory.index();
        let sorted = index.sorted().iter();
        sorted
            .filter(move |&&id| wanted(index.key(id)))
            .filter_map(|&id| self.by_id(id))
    }

    /// Picks uniformly at random a member that is not gone and matches `filter`.
    pub(crate) fn sample(
        &self,
        rng: &mut impl rand::Rng,
        filter: impl Fn(MemberKey) -> bool,
    ) -> Option<MemberKey> {
        use rand::RngExt;
        use rand::seq::IteratorRandom;
        let index = self.directory.index();
        let eligible = |id: Id| {
            let entry = self.members.get(id.index())?.as_ref()?;
            let key = index.key(id);
            (!entry.state.is_gone() && filter(key)).then_some(key)
        };
        // In a large mesh nearly all members match, so rejection sampling usually avoids a full
        // scan.
        for _ in 0..SAMPLE_TRIES {
            let at = rng.random_range(0..index.sorted().len().max(1));
            let drawn = index.sorted().get(at).and_then(|&id| eligible(id));
            if drawn.is_some() {
                return drawn;
            }
        }
        let all = index.sorted().iter().filter_map(|&id| eligible(id));
        all.choose(rng)
    }

    /// Returns the aggregators that are not gone, in key order.
    pub(crate) fn aggregators(&self) -> &[MemberKey] {
        &self.aggregators
    }

    /// Returns the members that are Down or Left, and since when.
    pub(crate) fn gone(&self) -> impl Iterator<Item = (MemberKey, Moment)> {
        self.gone.iter().map(|(&key, &since)| (key, since))
    }

    /// Returns the gone members for which a peer reported a newer generation, in key order. It
    /// scans the extras rather than the gone members, which are many after a mass failure.
    pub(crate) fn hinted(&self) -> Vec<MemberKey> {
        let index = self.directory.index();
        let hinted = self.extras.iter().filter(|(_, extra)| extra.hint.is_some());
        let mut keys: Vec<_> = hinted.map(|(&id, _)| index.key(id)).collect();
        keys.retain(|key| self.gone.contains_key(key));
        keys.sort_unstable();
        keys
    }

    /// Returns the XOR of the members' digests.
    pub(crate) const fn digest(&self) -> u64 {
        self.digest
    }

    /// Returns the digest of each key range, indexed by [`range_of`].
    pub(crate) fn ranges(&self) -> [u64; SYNC_RANGES] {
        let mut ranges = [0; SYNC_RANGES];
        let index = self.directory.index();
        for &id in index.sorted() {
            if let Some(Some(entry)) = self.members.get(id.index()) {
                let key = index.key(id);
                ranges[range_of(key)] ^= entry.digest(key);
            }
        }
        ranges
    }

    /// Adds a member or the owner to the rings. Returns `false` if it was already on them.
    pub(crate) fn add_to_rings(&mut self, key: MemberKey) -> bool {
        let id = self.directory.intern(key);
        self.rings.insert(id)
    }

    /// Removes a member from the rings. Returns `false` if it was not on them.
    pub(crate) fn remove_from_rings(&mut self, key: MemberKey) -> bool {
        let Some(id) = self.directory.index().id(key) else {
            return false;
        };
        let removed = self.rings.remove(id);
        self.release_if_unused(key);
        removed
    }

    /// Returns the observers of `subject`, including gone ones; see [`Rings::observers_of`].
    pub(crate) fn observers_of(&self, subject: MemberKey) -> Vec<MemberKey> {
        self.rings.observers_of(self.directory.index(), subject)
    }

    /// Returns the observers of `subject` that are not gone, in key order. `owner` counts as live.
    pub(crate) fn live_observers_of(&self, subject: MemberKey, owner: MemberKey) -> Vec<MemberKey> {
        let mut observers = self.observers_of(subject);
        observers.retain(|&key| key == owner || self.state(key).is_some_and(|it| !it.is_gone()));
        observers.sort_unstable();
        observers
    }

    /// Returns the number of live observers that every member has, or `None` if it takes a ring
    /// lookup.
    pub(crate) fn observer_count(&self) -> Option<usize> {
        // The count is uniform if the rings hold only the owner and live members.
        let all = self.gone.is_empty() && self.rings.len() == self.len + 1;
        all.then(|| self.len.min(OBSERVERS))
    }

    /// Returns the subjects of `observer`, including gone ones.
    pub(crate) fn subjects_of(&self, observer: MemberKey) -> Vec<MemberKey> {
        self.rings.subjects_of(self.directory.index(), observer)
    }

    /// Returns the ring segments that contain the observers and subjects of `member`.
    pub(crate) fn neighborhood_of(&self, member: MemberKey) -> Neighborhood {
        self.rings.neighborhood_of(self.directory.index(), member)
    }

    /// Applies `change` to a member, and updates the digest and the indexes.
    pub(crate) fn update<R>(
        &mut self,
        key: MemberKey,
        change: impl FnOnce(&mut Member) -> R,
    ) -> Option<R> {
        let id = self.directory.index().id(key)?;
        let slot = self.members.get_mut(id.index())?;
        let entry = slot.take()?;
        let (old_digest, before) = (entry.digest(key), entry.state);
        // Leave the map entry in place, because it is usually needed again.
        let extra = self.extras.get_mut(&id).filter(|_| entry.has_extra());
        let had_extra = extra.is_some();
        let extra = extra.map(std::mem::take).unwrap_or_default();
        let mut member = Member::from_parts(key, entry, extra);
        let result = change(&mut member);
        let (entry, extra) = member.into_parts();
        self.digest ^= old_digest ^ entry.digest(key);
        let (after, since) = (entry.state, entry.since);
        self.states[before as usize] -= 1;
        self.states[after as usize] += 1;
        if entry.has_extra() {
            self.extras.insert(id, extra);
        } else if had_extra {
            self.extras.remove(&id);
        }
        *slot = Some(entry);
        if after.is_gone() {
            self.gone.insert(key, since);
        } else if before.is_gone() {
            self.gone.remove(&key);
        }
        if before.is_gone() != after.is_gone() {
            self.index_aggregator(key);
        }
        Some(result)
    }

    /// Sets when a packet last arrived from the member. It is cheaper than [`Table::update`].
    pub(crate) fn record_heard(&mut self, key: MemberKey, now: Moment) {
        if let Some(id) = self.directory.index().id(key)
            && let Some(Some(entry)) = self.members.get_mut(id.index())
        {
            entry.heard = now;
        }
    }

    /// Sets when the member last answered a probe. It is cheaper than [`Table::update`].
    pub(crate) fn record_contact(&mut self, key: MemberKey, now: Moment) {
        if let Some(id) = self.directory.index().id(key)
            && let Some(Some(entry)) = self.members.get_mut(id.index())
        {
            if entry.extra_kind == ExtraKind::Absent {
                entry.extra_kind = ExtraKind::WithoutHint;
            }
            let extra = self.extras.get_or_insert_with(id, Extra::default);
            extra.last_contact = Some(now);
        }
    }

    /// Adds a member that is not in the table. Returns `false` if the table [is
    /// full](Table::is_full).
    pub(crate) fn insert(&mut self, member: Member) -> bool {
        if self.is_full() {
            return false;
        }
        let key = member.key;
        let (mut entry, extra) = member.into_parts();
        // A record that is already shared has a shared zone too.
        if let Some(record) = Arc::get_mut(&mut entry.record) {
            record.zone = self.intern_zone(std::mem::take(&mut record.zone));
        }
        let id = self.directory.intern(key);
        if id.index() >= self.members.len() {
            // Grow by an eighth. Doubling would waste up to half of each of a simulation's
            // thousands of tables.
            let (len, end) = (self.members.len(), self.directory.index().end());
            if end > self.members.capacity() {
                self.members.reserve_exact(end.max(len + len / 8) - len);
            }
            self.members.resize_with(end, || None);
        }
        self.digest ^= entry.digest(key);
        self.states[entry.state as usize] += 1;
        if entry.has_extra() {
            self.extras.insert(id, extra);
        }
        self.members[id.index()] = Some(entry);
        self.len += 1;
        self.index_aggregator(key);
        true
    }

    /// Removes a member from the table, but not from the rings.
    pub(crate) fn remove(&mut self, key: MemberKey) -> Option<Member> {
        let id = self.directory.index().id(key)?;
        let entry = self.members.get_mut(id.index())?.take()?;
        self.len -= 1;
        self.states[entry.state as usize] -= 1;
        self.digest ^= entry.digest(key);
        self.gone.remove(&key);
        self.aggregators.retain(|&other| other != key);
        for address in entry.record.addresses.iter() {
            self.addresses.release(id, address);
        }
        let extra = self.extras.remove(&id).unwrap_or_default();
        self.release_if_unused(key);
        Some(Member::from_parts(key, entry, extra))
    }

    /// Returns the member that has been gone longest.
    pub(crate) fn longest_gone(&self) -> Option<MemberKey> {
        self.gone
            .iter()
            .min_by_key(|&(&key, &since)| (since, key))
            .map(|(&key, _)| key)
    }

    /// Moves a member's address claims from `old` to `new`, at most four. Returns the addresses
    /// that another member had claimed, each with that member.
    pub(crate) fn claim_addresses(
        &mut self,
        key: MemberKey,
        old: &[SocketAddr],
        new: &[SocketAddr],
    ) -> Vec<(SocketAddr, MemberKey)> {
        let Some(id) = self.directory.index().id(key) else {
            return Vec::new();
        };
        for address in old.iter().filter(|address| !new.contains(address)) {
            self.addresses.release(id, address);
        }
        let mut conflicts = Vec::new();
        for &address in new {
            let before = self.addresses.claim(id, &address);
            let owner = before.filter(|&before| before != id).and_then(|before| {
                let entry = self.members.get(before.index())?.as_ref()?;
                let is_same_address = entry.record.addresses.contains(&address);
                is_same_address.then(|| self.directory.index().key(before))
            });
            conflicts.extend(owner.map(|owner| (address, owner)));
        }
        conflicts
    }

    fn entry(&self, key: MemberKey) -> Option<&Entry> {
        let id = self.directory.index().id(key)?;
        self.members.get(id.index())?.as_ref()
    }

    fn by_id(&self, id: Id) -> Option<Member> {
        let entry = self.members.get(id.index())?.as_ref()?;
        let extra = self.extras.get(&id).filter(|_| entry.has_extra());
        Some(Member {
            key: self.directory.index().key(id),
            record: Arc::clone(&entry.record),
            incarnation: entry.incarnation,
            state: entry.state,
            since: entry.since,
            heard: entry.heard,
            last_contact: extra.and_then(|extra| extra.last_contact),
            seen_at: extra.and_then(|extra| extra.seen_at),
            hint: extra.and_then(|extra| extra.hint.clone()),
            overruled: extra.and_then(|extra| extra.overruled),
            confirmed_by: entry.confirmed_by,
        })
    }

    /// Frees the ID of a key that is neither in the table nor on the rings.
    fn release_if_unused(&mut self, key: MemberKey) {
        let id = self.directory.index().id(key);
        if id.is_some_and(|id| !self.rings.contains(id)) && !self.contains(key) {
            self.directory.release(key);
        }
    }

    fn index_aggregator(&mut self, key: MemberKey) {
        let entry = self.entry(key);
        let Some(entry) = entry.filter(|entry| entry.record.role == Role::Aggregator) else {
            return;
        };
        let is_gone = entry.state.is_gone();
        self.aggregators.retain(|&other| other != key);
        if !is_gone {
            let at = self.aggregators.partition_point(|&other| other < key);
            self.aggregators.insert(at, key);
        }
    }

    fn intern_zone(&mut self, zone: Zone) -> Zone {
        if let Some(known) = self.zones.iter().find(|&known| *known == zone) {
            return known.clone();
        }
        if self.zones.len() < ZONES_MAX {
            self.zones.push(zone.clone());
        }
        zone
    }
}

/// The number of random draws before [`Table::sample`] falls back to a full scan. If half of the
/// members match, all draws fail once in 65,536 calls.
const SAMPLE_TRIES: u32 = 16;

#[cfg(test)]
mod tests;
