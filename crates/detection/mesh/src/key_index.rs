//! Interns member keys as dense IDs, and keeps them sorted by key and by ring position.
//!
//! Tables and rings store IDs instead of keys. The ring order depends only on the keys, so the
//! thousands of members of a simulation share one [`KeyIndex`], and each stores only its own view
//! of the members. A standalone member has a private index, and removes the keys that it forgets.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hasher};
use std::sync::{Arc, Mutex};

use swimlet_protocol::{MemberKey, MemberRecord, lock};

use crate::constants::RINGS;

/// Member names and records shared by all members of one process.
///
/// The contents affect only memory use and speed, never behaviour. They grow with every name that
/// any member has known, so this is for short-lived processes.
#[derive(Clone, Debug, Default)]
pub struct Commons(Arc<Mutex<Shared>>);

#[derive(Debug, Default)]
struct Shared {
    index: Arc<KeyIndex>,
    /// The latest record received for each member. Without sharing, 5,000 members would keep 25
    /// million copies.
    records: HashMap<MemberKey, Arc<MemberRecord>, KeyHash>,
}

/// The dense ID of a key in a [`KeyIndex`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id(u32);

/// Maps keys to IDs and back.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyIndex {
    keys: Vec<MemberKey>,
    ids: HashMap<MemberKey, Id, KeyHash>,
    sorted: Vec<Id>,
    /// For each ring, the IDs in ring order.
    rings: [Vec<Id>; RINGS],
    free: Vec<Id>,
}

/// A seeded hasher for member keys. Keys are hashes already, but a compromised member could
/// announce names whose keys share their low bits. The secret keeps those in different buckets.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyHash {
    secret: u64,
}

pub(crate) struct KeyHasher(u64);

impl Commons {
    /// Creates shared state that already contains `keys`.
    ///
    /// This is optional. It is cheaper than adding keys one by one if most are known at once, but
    /// if members join gradually, each has to skip the keys that it does not know yet.
    pub fn of(keys: impl IntoIterator<Item = MemberKey>) -> Self {
        Self(Arc::new(Mutex::new(Shared {
            index: Arc::new(KeyIndex::of(keys)),
            records: HashMap::default(),
        })))
    }

    /// Returns the shared copy of an equal record, or makes this record the shared copy.
    fn share(&self, key: MemberKey, record: Arc<MemberRecord>) -> Arc<MemberRecord> {
        let records = &mut lock(&self.0).records;
        if let Some(known) = records.get(&key).filter(|known| **known == record) {
            return Arc::clone(known);
        }
        records.insert(key, Arc::clone(&record));
        record
    }

    /// Returns the latest index.
    fn index(&self) -> Arc<KeyIndex> {
        Arc::clone(&lock(&self.0).index)
    }

    /// Returns the latest index and the ID of `key`, which is added if necessary.
    fn index_with(&self, key: MemberKey) -> (Arc<KeyIndex>, Id) {
        let index = &mut lock(&self.0).index;
        // Copy on write: other members keep the old index until they need a newer one.
        let known = index.id(key);
        let id = known.unwrap_or_else(|| Arc::make_mut(index).insert(key));
        (Arc::clone(index), id)
    }
}

impl Id {
    /// Returns the position in a vector that is indexed by ID.
    pub(crate) const fn index(self) -> usize {
        self.0 as usize
    }
}

impl KeyIndex {
    fn of(keys: impl IntoIterator<Item = MemberKey>) -> Self {
        let mut index = Self::default();
        for key in keys {
            if index.ids.contains_key(&key) {
                continue;
            }
            let id = index.next_id();
            index.keys.push(key);
            index.ids.insert(key, id);
            index.sorted.push(id);
        }
        let keys = &index.keys;
        index.sorted.sort_unstable_by_key(|id| keys[id.index()]);
        for (ring, order) in index.rings.iter_mut().enumerate() {
            order.clone_from(&index.sorted);
            order.sort_unstable_by_key(|id| ring_hash(ring, keys[id.index()]));
        }
        index
    }

    /// Returns the exclusive upper bound of all IDs.
    pub(crate) fn end(&self) -> usize {
        self.keys.len()
    }

    pub(crate) fn id(&self, key: MemberKey) -> Option<Id> {
        self.ids.get(&key).copied()
    }

    pub(crate) fn key(&self, id: Id) -> MemberKey {
        self.keys[id.index()]
    }

    /// Returns all IDs in key order.
    pub(crate) fn sorted(&self) -> &[Id] {
        &self.sorted
    }

    /// Returns all IDs in the order of one ring.
    pub(crate) fn ring(&self, ring: usize) -> &[Id] {
        &self.rings[ring]
    }

    /// Binary-searches a ring for `key`. `Err` holds the position where it would be inserted.
    pub(crate) fn position(&self, ring: usize, key: MemberKey) -> Result<usize, usize> {
        self.rings[ring]
            .binary_search_by_key(&ring_hash(ring, key), |&id| ring_hash(ring, self.key(id)))
    }

    fn insert(&mut self, key: MemberKey) -> Id {
        let id = match self.free.pop() {
            Some(id) => {
                self.keys[id.index()] = key;
                id
            }
            None => {
                let id = self.next_id();
                self.keys.push(key);
                id
            }
        };
        let keys = &self.keys;
        let at = self.sorted.partition_point(|id| keys[id.index()] < key);
        self.sorted.insert(at, id);
        for (ring, order) in self.rings.iter_mut().enumerate() {
            let wanted = ring_hash(ring, key);
            let at = order.partition_point(|id| ring_hash(ring, keys[id.index()]) < wanted);
            order.insert(at, id);
        }
        self.ids.insert(key, id);
        id
    }

    fn remove(&mut self, key: MemberKey) {
        let Some(id) = self.ids.remove(&key) else {
            return;
        };
        for order in self.rings.iter_mut().chain([&mut self.sorted]) {
            order.retain(|&other| other != id);
        }
        self.free.push(id);
    }

    fn next_id(&self) -> Id {
        // This cannot overflow: a table holds at most MEMBERS_MAX keys, and a simulation runs out
        // of memory before it has 2³².
        Id(u32::try_from(self.keys.len()).unwrap_or(u32::MAX))
    }
}

/// One member's handle to a [`KeyIndex`], which is either shared through [`Commons`] or private.
#[derive(Debug)]
pub(crate) struct Directory {
    index: Arc<KeyIndex>,
    commons: Option<Commons>,
}

impl Directory {
    /// Uses the index of `commons` or, without it, a private index whose hasher is seeded by
    /// `secret`.
    pub(crate) fn new(commons: Option<Commons>, secret: u64) -> Self {
        let index = commons.as_ref().map(Commons::index).unwrap_or_else(|| {
            Arc::new(KeyIndex {
                ids: HashMap::with_hasher(KeyHash { secret }),
                ..KeyIndex::default()
            })
        });
        Self { index, commons }
    }

    pub(crate) fn index(&self) -> &KeyIndex {
        &self.index
    }

    /// Returns the ID of `key`, which is added if necessary.
    pub(crate) fn intern(&mut self, key: MemberKey) -> Id {
        if let Some(id) = self.index.id(key) {
            return id;
        }
        if let Some(commons) = &self.commons {
            let (index, id) = commons.index_with(key);
            self.index = index;
            return id;
        }
        Arc::make_mut(&mut self.index).insert(key)
    }

    /// Deduplicates a record through [`Commons`], if the index is shared.
    pub(crate) fn share(&self, key: MemberKey, record: Arc<MemberRecord>) -> Arc<MemberRecord> {
        match &self.commons {
            Some(commons) => commons.share(key, record),
            None => record,
        }
    }

    /// Frees the ID of `key`. A shared index keeps it, because other members may use it.
    pub(crate) fn release(&mut self, key: MemberKey) {
        if self.commons.is_none() {
            Arc::make_mut(&mut self.index).remove(key);
        }
    }
}

impl BuildHasher for KeyHash {
    type Hasher = KeyHasher;

    fn build_hasher(&self) -> KeyHasher {
        KeyHasher(self.secret)
    }
}

impl Hasher for KeyHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.0 = mix(self.0 ^ u64::from(byte));
        }
    }

    fn write_u32(&mut self, tag: u32) {
        self.0 = mix(self.0 ^ u64::from(tag));
    }

    fn write_u64(&mut self, key: u64) {
        self.0 = mix(self.0 ^ key);
    }
}

/// Returns a member's position on a ring. Keys are keyed hashes already, so `SplitMix64`'s
/// finalizer (Steele et al., OOPSLA 2014) is enough. It is a bijection, so positions never collide.
pub(crate) fn ring_hash(ring: usize, key: MemberKey) -> u64 {
    let salt = (ring as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mix(key.0 ^ salt)
}

/// `SplitMix64`'s finalizer; see [`ring_hash`].
pub(crate) const fn mix(mut x: u64) -> u64 {
    x ^= x >> 30;
    x = x.wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x ^= x >> 27;
    x = x.wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}
