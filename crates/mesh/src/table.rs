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

use swimlet_protocol::stream::{SYNC_RANGES, range_of};
use swimlet_protocol::{
    Few, Generation, Incarnation, MemberKey, MemberRecord, MemberState, Moment, Role, Zone,
};

use crate::constants::{LOOKOUTS_MAX, MEMBERS_MAX, OBSERVERS};
use crate::names::{Commons, Directory, Id};
use crate::rings::{Reach, Rings};
use crate::stats::Stats;
use addresses::Addresses;
use entry::{Aside, Beside, Entry};

pub use entry::Member;
pub use roster::Roster;

/// The table. Holds at most [`MEMBERS_MAX`] members, each name once, and knows who of
/// them, and whether its owner, has a place on the rings.
#[derive(Debug)]
pub(crate) struct Table {
    directory: Directory,
    rings: Rings,
    /// By id.
    members: Vec<Option<Entry>>,
    /// What few members have: those that were linked to us, or are hinted at.
    asides: Few<Id, Aside>,
    len: usize,
    /// How many are held to be what.
    states: [usize; STATES],
    /// Who is down or left, and since when.
    gone: BTreeMap<MemberKey, Moment>,
    addresses: Addresses,
    aggregators: Vec<MemberKey>,
    zones: Vec<Zone>,
    digest: u64,
}

/// Zones that are shared between records; more stay unshared. No provider has
/// as many in a region, and a cluster spans few regions.
const ZONES_MAX: usize = 64;
/// So many things a member can be held to be.
const STATES: usize = MemberState::Left as usize + 1;

impl Table {
    /// An empty table, on whose rings its owner has a place.
    pub(crate) fn new(owner: MemberKey, commons: Option<Commons>, secret: u64) -> Self {
        let mut table = Self::of_nobody(commons, secret);
        table.place(owner);
        table
    }

    fn of_nobody(commons: Option<Commons>, secret: u64) -> Self {
        Self {
            directory: Directory::new(commons, secret),
            rings: Rings::default(),
            members: Vec::new(),
            asides: Few::new(),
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

    /// Members that are held to be that.
    pub(crate) const fn count(&self, state: MemberState) -> usize {
        self.states[state as usize]
    }

    /// Members that are not gone.
    pub(crate) fn active(&self) -> usize {
        self.len - self.gone.len()
    }

    pub(crate) fn member(&self, key: MemberKey) -> Option<Member> {
        self.by_id(self.directory.names().id(key)?)
    }

    /// Returns whether a member is known in this generation, and otherwise counts a dropped message.
    pub(crate) fn knows(&self, key: MemberKey, generation: Generation, stats: &mut Stats) -> bool {
        match self.record(key) {
            None => stats.dropped_unknown += 1,
            Some(record) if record.generation != generation => stats.dropped_generation += 1,
            Some(_) => return true,
        }
        false
    }

    /// Like [`Self::knows`], but returns the member.
    pub(crate) fn member_in(
        &self,
        key: MemberKey,
        generation: Generation,
        stats: &mut Stats,
    ) -> Option<Member> {
        self.knows(key, generation, stats)
            .then(|| self.member(key))?
    }

    /// Returns the number of members that are not gone, including the table's owner.
    pub(crate) fn mesh_size(&self) -> usize {
        self.active() + 1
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

    /// Whether nobody can be added.
    pub(crate) const fn is_full(&self) -> bool {
        self.len >= MEMBERS_MAX
    }

    pub(crate) fn contains(&self, key: MemberKey) -> bool {
        self.entry(key).is_some()
    }

    /// What a member is held to be.
    pub(crate) fn state(&self, key: MemberKey) -> Option<MemberState> {
        self.entry(key).map(|entry| entry.state)
    }

    /// Its generation, its incarnation and what it is held to be.
    pub(crate) fn standing(
        &self,
        key: MemberKey,
    ) -> Option<(Generation, Incarnation, MemberState)> {
        let entry = self.entry(key)?;
        Some((entry.record.generation, entry.incarnation, entry.state))
    }

    /// Whether this start of a member is known, at this incarnation or a higher one.
    pub(crate) fn holds(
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

    /// Whether the member confirmed over this link, or a later one, what is known of it, and
    /// nobody hints at anything else.
    pub(crate) fn is_settled(&self, key: MemberKey, link: u32) -> bool {
        self.entry(key)
            .is_none_or(|entry| link <= entry.confirmed_by && entry.beside != Beside::Hint)
    }

    /// What a member says of itself.
    pub(crate) fn record(&self, key: MemberKey) -> Option<&Arc<MemberRecord>> {
        self.entry(key).map(|entry| &entry.record)
    }

    /// A record as it is to be kept: once for all tables of this process.
    pub(crate) fn share(&self, key: MemberKey, record: Arc<MemberRecord>) -> Arc<MemberRecord> {
        self.directory.share(key, record)
    }

    /// Everybody, in the order of their keys.
    pub(crate) fn members(&self) -> impl Iterator<Item = Member> {
        self.members_with(|_| true)
    }

    /// Those with such keys, in the same order. The others are not looked at.
    pub(crate) fn members_with(
        &self,
        wanted: impl Fn(MemberKey) -> bool,
    ) -> impl Iterator<Item = Member> {
        let names = self.directory.names();
        let sorted = names.sorted().iter();
        sorted
            .filter(move |&&id| wanted(names.key(id)))
            .filter_map(|&id| self.by_id(id))
    }

    /// One of those that are not gone and that `free` lets pass, each as likely as the others.
    pub(crate) fn sample(
        &self,
        rng: &mut impl rand::Rng,
        free: impl Fn(MemberKey) -> bool,
    ) -> Option<MemberKey> {
        use rand::RngExt;
        use rand::seq::IteratorRandom;
        let names = self.directory.names();
        let fits = |id: Id| {
            let entry = self.members.get(id.index())?.as_ref()?;
            let key = names.key(id);
            (!entry.state.is_gone() && free(key)).then_some(key)
        };
        // Nearly all of a large mesh fit: looking at everybody is for the rest.
        for _ in 0..SAMPLE_TRIES {
            let at = rng.random_range(0..names.sorted().len().max(1));
            let drawn = names.sorted().get(at).and_then(|&id| fits(id));
            if drawn.is_some() {
                return drawn;
            }
        }
        let all = names.sorted().iter().filter_map(|&id| fits(id));
        all.choose(rng)
    }

    /// The aggregators that are not gone, in the order of their keys.
    pub(crate) fn aggregators(&self) -> &[MemberKey] {
        &self.aggregators
    }

    /// Who is gone, and since when.
    pub(crate) fn gone(&self) -> impl Iterator<Item = (MemberKey, Moment)> {
        self.gone.iter().map(|(&key, &since)| (key, since))
    }

    /// Who is gone and said to be back elsewhere, in the order of their keys. Looks at those
    /// alone of whom more is known than their record: after a mass failure many are gone.
    pub(crate) fn hinted(&self) -> Vec<MemberKey> {
        let names = self.directory.names();
        let hinted = self.asides.iter().filter(|(_, aside)| aside.hint.is_some());
        let mut keys: Vec<_> = hinted.map(|(&id, _)| names.key(id)).collect();
        keys.retain(|key| self.gone.contains_key(key));
        keys.sort_unstable();
        keys
    }

    /// The XOR over the members' digests.
    pub(crate) const fn digest(&self) -> u64 {
        self.digest
    }

    /// The digest of each range of keys, by [`range_of`].
    pub(crate) fn ranges(&self) -> [u64; SYNC_RANGES] {
        let mut ranges = [0; SYNC_RANGES];
        let names = self.directory.names();
        for &id in names.sorted() {
            if let Some(Some(entry)) = self.members.get(id.index()) {
                let key = names.key(id);
                ranges[range_of(key)] ^= entry.digest(key);
            }
        }
        ranges
    }

    /// Gives a member, or the table's owner, its place on the rings. `false` if it had it.
    pub(crate) fn place(&mut self, key: MemberKey) -> bool {
        let id = self.directory.enter(key);
        self.rings.insert(id)
    }

    /// Takes a member's place on the rings away. `false` if it had none.
    pub(crate) fn displace(&mut self, key: MemberKey) -> bool {
        let Some(id) = self.directory.names().id(key) else {
            return false;
        };
        let had = self.rings.remove(id);
        self.leave_if_unknown(key);
        had
    }

    /// Who watches `subject`, gone or not; see [`Rings::observers_of`].
    pub(crate) fn observers_of(&self, subject: MemberKey) -> Vec<MemberKey> {
        self.rings.observers_of(self.directory.names(), subject)
    }

    /// Returns the observers of `subject` that are not gone, in key order. `owner` counts as live.
    pub(crate) fn live_observers_of(&self, subject: MemberKey, owner: MemberKey) -> Vec<MemberKey> {
        let mut observers = self.observers_of(subject);
        observers.retain(|&key| key == owner || self.state(key).is_some_and(|it| !it.is_gone()));
        observers.sort_unstable();
        observers
    }

    /// How many watch a member and are not gone, if that shows without looking for them.
    pub(crate) fn observer_count(&self) -> Option<usize> {
        // All that have a place are there: the member itself, and the others.
        let all = self.gone.is_empty() && self.rings.len() == self.len + 1;
        all.then(|| self.len.min(OBSERVERS))
    }

    /// Whom `observer` watches, gone or not.
    pub(crate) fn subjects_of(&self, observer: MemberKey) -> Vec<MemberKey> {
        self.rings.subjects_of(self.directory.names(), observer)
    }

    /// Where those stand who watch `member` and whom it watches.
    pub(crate) fn reach_of(&self, member: MemberKey) -> Reach {
        self.rings.reach_of(self.directory.names(), member)
    }

    /// Changes a member through `change`, keeping digest and indexes right.
    pub(crate) fn update<R>(
        &mut self,
        key: MemberKey,
        change: impl FnOnce(&mut Member) -> R,
    ) -> Option<R> {
        let id = self.directory.names().id(key)?;
        let slot = self.members.get_mut(id.index())?;
        let entry = slot.take()?;
        let (digested, before) = (entry.digest(key), entry.state);
        // Taken out of its place, which it will mostly need again.
        let aside = self.asides.get_mut(&id).filter(|_| entry.has_aside());
        let had_aside = aside.is_some();
        let aside = aside.map(std::mem::take).unwrap_or_default();
        let mut member = Member::join(key, entry, aside);
        let result = change(&mut member);
        let (entry, aside) = member.split();
        self.digest ^= digested ^ entry.digest(key);
        let (after, since) = (entry.state, entry.since);
        self.states[before as usize] -= 1;
        self.states[after as usize] += 1;
        if entry.has_aside() {
            self.asides.insert(id, aside);
        } else if had_aside {
            self.asides.remove(&id);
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

    /// A member was heard: as [`Table::update`], and cheaper.
    pub(crate) fn hear(&mut self, key: MemberKey, now: Moment) {
        if let Some(id) = self.directory.names().id(key)
            && let Some(Some(entry)) = self.members.get_mut(id.index())
        {
            entry.heard = now;
        }
    }

    /// A member answered over a link of ours: as [`Table::update`], and cheaper.
    pub(crate) fn note_contact(&mut self, key: MemberKey, now: Moment) {
        if let Some(id) = self.directory.names().id(key)
            && let Some(Some(entry)) = self.members.get_mut(id.index())
        {
            if entry.beside == Beside::Nothing {
                entry.beside = Beside::Something;
            }
            let aside = self.asides.get_or_insert_with(id, Aside::default);
            aside.last_contact = Some(now);
        }
    }

    /// Adds a member that is not in the table. `false` if the table [is full](Table::is_full).
    pub(crate) fn insert(&mut self, member: Member) -> bool {
        if self.is_full() {
            return false;
        }
        let key = member.key;
        let (mut entry, aside) = member.split();
        // Whose record is shared already, its zone is too.
        if let Some(record) = Arc::get_mut(&mut entry.record) {
            record.zone = self.intern(std::mem::take(&mut record.zone));
        }
        let id = self.directory.enter(key);
        if id.index() >= self.members.len() {
            // Half of a doubled table would stay empty, in each of thousands.
            let (len, end) = (self.members.len(), self.directory.names().end());
            if end > self.members.capacity() {
                self.members.reserve_exact(end.max(len + len / 8) - len);
            }
            self.members.resize_with(end, || None);
        }
        self.digest ^= entry.digest(key);
        self.states[entry.state as usize] += 1;
        if entry.has_aside() {
            self.asides.insert(id, aside);
        }
        self.members[id.index()] = Some(entry);
        self.len += 1;
        self.index_aggregator(key);
        true
    }

    /// Forgets a member, which keeps its place on the rings.
    pub(crate) fn remove(&mut self, key: MemberKey) -> Option<Member> {
        let id = self.directory.names().id(key)?;
        let entry = self.members.get_mut(id.index())?.take()?;
        self.len -= 1;
        self.states[entry.state as usize] -= 1;
        self.digest ^= entry.digest(key);
        self.gone.remove(&key);
        self.aggregators.retain(|&other| other != key);
        for address in entry.record.addresses.iter() {
            self.addresses.release(id, address);
        }
        let aside = self.asides.remove(&id).unwrap_or_default();
        self.leave_if_unknown(key);
        Some(Member::join(key, entry, aside))
    }

    /// The member that has been gone longest.
    pub(crate) fn longest_gone(&self) -> Option<MemberKey> {
        self.gone
            .iter()
            .min_by_key(|&(&key, &since)| (since, key))
            .map(|(&key, _)| key)
    }

    /// Takes note of the addresses a member's record claims; gives back those that belonged
    /// to others, with their owners. At most four per member are kept.
    pub(crate) fn claim_addresses(
        &mut self,
        key: MemberKey,
        old: &[SocketAddr],
        new: &[SocketAddr],
    ) -> Vec<(SocketAddr, MemberKey)> {
        let Some(id) = self.directory.names().id(key) else {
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
                let is_it = entry.record.addresses.contains(&address);
                is_it.then(|| self.directory.names().key(before))
            });
            conflicts.extend(owner.map(|owner| (address, owner)));
        }
        conflicts
    }

    fn entry(&self, key: MemberKey) -> Option<&Entry> {
        let id = self.directory.names().id(key)?;
        self.members.get(id.index())?.as_ref()
    }

    fn by_id(&self, id: Id) -> Option<Member> {
        let entry = self.members.get(id.index())?.as_ref()?;
        let aside = self.asides.get(&id).filter(|_| entry.has_aside());
        Some(Member {
            key: self.directory.names().key(id),
            record: Arc::clone(&entry.record),
            incarnation: entry.incarnation,
            state: entry.state,
            since: entry.since,
            heard: entry.heard,
            last_contact: aside.and_then(|aside| aside.last_contact),
            seen_at: aside.and_then(|aside| aside.seen_at),
            hint: aside.and_then(|aside| aside.hint.clone()),
            overruled: aside.and_then(|aside| aside.overruled),
            confirmed_by: entry.confirmed_by,
        })
    }

    /// Lets go of a name that is neither in the table nor on the rings.
    fn leave_if_unknown(&mut self, key: MemberKey) {
        let id = self.directory.names().id(key);
        if id.is_some_and(|id| !self.rings.has(id)) && !self.contains(key) {
            self.directory.leave(key);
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

    fn intern(&mut self, zone: Zone) -> Zone {
        if let Some(known) = self.zones.iter().find(|&known| *known == zone) {
            return known.clone();
        }
        if self.zones.len() < ZONES_MAX {
            self.zones.push(zone.clone());
        }
        zone
    }
}

/// Draws before everybody is looked at: where half of the members fit, none of so many
/// does once in 65,536.
const SAMPLE_TRIES: u32 = 16;

#[cfg(test)]
mod tests;
