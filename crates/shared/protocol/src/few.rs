//! A sorted map for a few dozen entries.

/// A sorted map for a few dozen entries.
///
/// A member looks up its neighbours' state for each packet, usually after that state has left the
/// CPU cache. Contiguous keys cost one or two memory fetches, whereas tree nodes are fetched one
/// after another. Insertion and removal shift the later entries, which takes a few microseconds
/// with thousands of entries, as with an aggregator's links.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Few<K, V> {
    keys: Vec<K>,
    /// In the order of their keys.
    values: Vec<V>,
}

/// Up to so many keys are looked at one by one.
const SCANNED_MAX: usize = 32;

impl<K: Copy + Ord, V> Few<K, V> {
    /// An empty map.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            keys: Vec::new(),
            values: Vec::new(),
        }
    }

    /// Returns the number of entries.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.keys.len()
    }

    /// Returns whether the map is empty.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Where the key is, or where it belongs.
    fn find(&self, key: &K) -> Result<usize, usize> {
        if self.keys.len() > SCANNED_MAX {
            return self.keys.binary_search(key);
        }
        // A search would wait for one key before it knows which it needs next; all of them
        // are fetched at the same time.
        let at = self.keys.iter().filter(|other| *other < key).count();
        if self.keys.get(at) == Some(key) {
            Ok(at)
        } else {
            Err(at)
        }
    }

    /// Whether there is an entry of this key.
    #[must_use]
    pub fn contains_key(&self, key: &K) -> bool {
        self.find(key).is_ok()
    }

    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: &K) -> Option<&V> {
        let at = self.find(key).ok()?;
        self.values.get(at)
    }

    /// Returns a mutable reference to the value for `key`.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let at = self.find(key).ok()?;
        self.values.get_mut(at)
    }

    /// Returns the value for `key`, inserting the result of `make` if there is none.
    pub fn get_or_insert_with(&mut self, key: K, make: impl FnOnce() -> V) -> &mut V {
        let at = self.find(&key).unwrap_or_else(|at| {
            self.keys.insert(at, key);
            self.values.insert(at, make());
            at
        });
        &mut self.values[at]
    }

    /// Inserts a value and returns the previous value for `key`, if any.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.find(&key) {
            Ok(at) => Some(std::mem::replace(&mut self.values[at], value)),
            Err(at) => {
                self.keys.insert(at, key);
                self.values.insert(at, value);
                None
            }
        }
    }

    /// Removes the entry for `key` and returns its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let at = self.find(key).ok()?;
        self.keys.remove(at);
        Some(self.values.remove(at))
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        self.keys.clear();
        self.values.clear();
    }

    /// Keeps only the entries for which `keep` returns true.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        let mut kept = 0;
        for at in 0..self.keys.len() {
            if keep(&self.keys[at], &mut self.values[at]) {
                self.keys.swap(kept, at);
                self.values.swap(kept, at);
                kept += 1;
            }
        }
        self.keys.truncate(kept);
        self.values.truncate(kept);
    }

    /// The keys, in their order.
    pub fn keys(&self) -> std::slice::Iter<'_, K> {
        self.keys.iter()
    }

    /// The values, in the order of their keys.
    pub fn values(&self) -> std::slice::Iter<'_, V> {
        self.values.iter()
    }

    /// Iterates mutably over the values, in key order.
    pub fn values_mut(&mut self) -> std::slice::IterMut<'_, V> {
        self.values.iter_mut()
    }

    /// All entries, in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.keys.iter().zip(&self.values)
    }

    /// Iterates over the entries in key order, with mutable values.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        self.keys.iter().zip(&mut self.values)
    }
}

impl<K: Copy + Ord, V> Default for Few<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// Guards every change against the map that it stands in for.
    #[test]
    fn it_holds_what_a_tree_holds() {
        let (mut few, mut tree) = (Few::new(), BTreeMap::new());
        let mut random = 1_u64;
        for _ in 0..5_000 {
            random = random
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            let (key, value) = ((random >> 33) % 80, random >> 40);
            match (random >> 59) % 5 {
                0 | 1 => assert_eq!(few.insert(key, value), tree.insert(key, value)),
                2 => assert_eq!(few.remove(&key), tree.remove(&key)),
                3 => {
                    *few.get_or_insert_with(key, || 7) += 1;
                    *tree.entry(key).or_insert(7) += 1;
                }
                _ if random >> 63 == 0 => {
                    few.retain(|key, value| (*key + *value) % 9 != 0);
                    tree.retain(|key, value| (*key + *value) % 9 != 0);
                }
                _ => {}
            }
            assert_eq!(few.get(&key), tree.get(&key));
            assert_eq!(few.get_mut(&key), tree.get_mut(&key));
            assert_eq!(few.contains_key(&key), tree.contains_key(&key));
            assert!(few.iter().eq(&tree));
            assert!(few.keys().eq(tree.keys()) && few.values().eq(tree.values()));
            assert_eq!((few.len(), few.is_empty()), (tree.len(), tree.is_empty()));
        }
    }
}
