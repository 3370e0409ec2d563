//! Tells the record of incidents when a node's pods left and returned.

use std::collections::VecDeque;
use std::sync::Mutex;

use swimlet_judge::{NODES_MAX, NodeRef};
use swimlet_kube_logic::PodChange;
use swimlet_protocol::lock;
use tokio::time::Instant;

/// One of a node's pods was patched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodsChanged {
    /// The node that runs it.
    pub node: NodeRef,
    /// What became of it.
    pub change: PodChange,
    /// When the patch was stored.
    pub at: Instant,
}

/// The leader takes them twice a second. If nobody does, the latest [`NODES_MAX`] are kept.
#[derive(Default)]
pub(crate) struct Changes(Mutex<VecDeque<PodsChanged>>);

impl Changes {
    pub(super) fn push(&self, node: &NodeRef, change: PodChange) {
        let mut changes = lock(&self.0);
        if changes.len() == NODES_MAX {
            changes.pop_front();
        }
        let (node, at) = (node.clone(), Instant::now());
        changes.push_back(PodsChanged { node, change, at });
    }

    pub(crate) fn take(&self) -> Vec<PodsChanged> {
        std::mem::take(&mut *lock(&self.0)).into()
    }
}
