//! An index from addresses to members, which detects address conflicts.

use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::net::SocketAddr;

use siphasher::sip::SipHasher13;

use crate::key_index::{Id, KeyHash};

/// The latest owner of each address, indexed by a 32-bit SipHash of the address. The caller checks
/// the owner's record to rule out a hash collision. At 5,000 nodes about one address in a million
/// collides, which hides the next conflict on the earlier address.
#[derive(Clone, Debug)]
pub(super) struct Addresses {
    owners: HashMap<u32, Id, KeyHash>,
    secret: u64,
}

impl Addresses {
    pub(super) fn new(secret: u64) -> Self {
        Self {
            owners: HashMap::default(),
            secret,
        }
    }

    /// Sets the owner of an address. Returns the previous owner of an address with the same hash.
    pub(super) fn claim(&mut self, id: Id, address: &SocketAddr) -> Option<Id> {
        self.owners.insert(self.hash_of(address), id)
    }

    /// Removes the entry for an address if `id` owns it.
    pub(super) fn release(&mut self, id: Id, address: &SocketAddr) {
        let hash = self.hash_of(address);
        if self.owners.get(&hash) == Some(&id) {
            self.owners.remove(&hash);
        }
    }

    fn hash_of(&self, address: &SocketAddr) -> u32 {
        let mut hasher = SipHasher13::new_with_keys(self.secret, 0);
        address.hash(&mut hasher);
        let [a, b, c, d, ..] = hasher.finish().to_le_bytes();
        u32::from_le_bytes([a, b, c, d])
    }
}
