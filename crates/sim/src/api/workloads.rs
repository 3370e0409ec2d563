//! The readiness of the workload pods on each node.

use std::collections::BTreeMap;

use swimlet_cluster::writes::pods::PODS_AT_ONCE;
use swimlet_protocol::Moment;

use crate::record::NodeId;

/// More than the pod marker patches at once, so that a fault can interrupt a pass.
const PODS_PER_NODE: usize = PODS_AT_ONCE + 1;

#[derive(Default)]
pub(crate) struct Workloads {
    /// The number of Ready pods, for the nodes that have marked ones.
    ready: BTreeMap<NodeId, usize>,
    patches: Vec<(Moment, NodeId)>,
}

impl Workloads {
    pub(crate) fn ready(&self, node: NodeId) -> usize {
        self.ready.get(&node).copied().unwrap_or(PODS_PER_NODE)
    }

    /// Each pod that an aggregator has marked, in order.
    pub(crate) fn patches(&self) -> &[(Moment, NodeId)] {
        &self.patches
    }

    /// Applies an aggregator's patch to one Ready pod.
    pub(crate) fn patch(&mut self, now: Moment, node: NodeId) {
        if let Some(left) = self.ready(node).checked_sub(1) {
            self.ready.insert(node, left);
            self.patches.push((now, node));
        }
    }

    /// Marks all pods, as the node lifecycle controller does.
    pub(super) fn mark_all(&mut self, node: NodeId) {
        self.ready.insert(node, 0);
    }

    pub(super) fn restore(&mut self, node: NodeId) {
        self.ready.remove(&node);
    }
}
