//! What every swimlet command needs from its process: settings, signals, task supervision and
//! terminal output. It knows nothing about the mesh or Kubernetes.

pub mod os;
pub mod settings;
pub mod supervisor;
pub mod terminal;

use std::hash::{BuildHasher, Hasher, RandomState};

/// Returns a random seed, which differs on every call and in every process.
#[must_use]
pub fn random_seed() -> u64 {
    // The standard library seeds its hashers from the operating system.
    RandomState::new().build_hasher().finish()
}
