//! Hooks for benchmarks that run thousands of members in one process.

use std::sync::Arc;

use swimlet_mesh::Commons;
use tokio::sync::Semaphore;

/// What the members of one process share.
#[derive(Clone)]
pub struct Shared {
    /// Interned names and member records.
    pub names: Commons,
    /// File descriptors for kubelet port checks. Without a limit, the checks of a failed zone would
    /// leave the aggregators none for their writes.
    pub check_places: Arc<Semaphore>,
}
