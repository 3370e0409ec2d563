//! The judge's orders to the pod controller, and that controller's reports.

use std::time::Duration;

use crate::interface::node::ReadyCondition;

/// What is to become of a node's pods. A pause, a hold and observe mode forbid every write all the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum PodOrder {
    /// They are left to their kubelet and to Kubernetes.
    #[default]
    Leave,
    /// They stay as they are, and may yet be marked or restored.
    Wait,
    /// The first step: the replicas are to be NotReady.
    MarkReplicas,
    /// The host is back, so swimlet's marks are to be undone.
    Restore,
    /// The second step: all pods are to be NotReady, and the Node waits for that.
    MarkAll,
    /// The Node is Unknown, and none of its pods is to be Ready.
    MarkRemaining,
}

/// What the judge knew about a node when it gave its order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OrderBasis {
    /// The Node's Ready condition. A live read that shows another one forbids the marks of both steps.
    pub ready: Option<ReadyCondition>,
    /// The fingerprint of the node's Lease, if it uses one. A renewal forbids those marks too.
    pub lease: Option<u64>,
    /// Whether the Node declared that it runs no agent. So does a change of that.
    pub is_agentless: bool,
    /// Whether the Node was cordoned or being removed when it failed.
    pub was_draining: bool,
    /// For how long the judge has known the agent's current process. An older mark may precede a reboot.
    pub agent_known_for: Duration,
}

/// What the pod controller has found or done on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PodReport {
    /// Under [`PodOrder::MarkAll`], no pod is Ready any more.
    AllMarked,
    /// Under [`PodOrder::MarkAll`], a call was refused or hangs.
    Stuck {
        /// For how long the controller has tried.
        age: Duration,
    },
    /// A pod has become Ready, so its kubelet ran. The controller marks no more until its next order.
    Reverted,
    /// Under [`PodOrder::Restore`], pods were restored.
    Restored,
}

impl PodOrder {
    /// Returns whether it is one of the orders for a node that has failed.
    #[must_use]
    pub const fn marks(self) -> bool {
        matches!(
            self,
            Self::MarkReplicas | Self::MarkAll | Self::MarkRemaining
        )
    }
}
