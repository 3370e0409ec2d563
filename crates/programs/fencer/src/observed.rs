//! Defines the result of reading the facts about one node.

use k8s_openapi::api::core::v1::{Node, Pod};
use swimlet_fence::{Facts, Fence, Record};
use swimlet_policy::{NodeFence, NodeLivenessPolicy};

/// The facts, and the objects that they came from.
pub(crate) struct Observed {
    /// The Node, from a live read.
    pub(crate) node: Node,
    pub(crate) node_fence: Option<NodeFence>,
    /// The state that `node_fence` stores.
    pub(crate) fence: Option<Fence>,
    /// The policy that fences the node.
    pub(crate) policy: Option<NodeLivenessPolicy>,
    /// The pods to release.
    pub(crate) pods: Vec<Pod>,
    /// The pods that tolerate the taint, as `NAMESPACE/NAME`.
    pub(crate) tolerating_pods: Vec<String>,
    /// Why the leader gave no answer.
    pub(crate) leader_error: Option<String>,
    pub(crate) facts: Facts,
}

impl Observed {
    /// What is stored with the fence once it is in this state.
    pub(crate) fn record_for(&self, fence: &Fence) -> Record {
        self.facts.record_for(self.fence.as_ref(), fence)
    }

    /// The pods that stay on the node once its fence is in this state.
    pub(crate) fn remaining_pods(&self, fence: &Fence) -> &[String] {
        if fence.phase.allows_taint() {
            &self.tolerating_pods
        } else {
            &[]
        }
    }
}
