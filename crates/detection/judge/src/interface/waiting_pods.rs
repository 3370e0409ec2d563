//! The pods that delay the mark of their Node, because their readiness starts a failover.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use swimlet_protocol::NodeName;

/// The least node mark delay of a node that runs such a pod.
pub const WAITING_POD_DELAY: Duration = crate::constants::DEFAULT_NODE_MARK_DELAY;

/// The nodes that have a node mark delay of at least [`WAITING_POD_DELAY`] because of a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitingPods {
    /// These nodes, each with one such pod as `NAMESPACE/NAME`.
    Known(BTreeMap<NodeName, String>),
    /// The pods cannot be listed, so every node may run one.
    Unknown,
}

/// Why one node has that delay. It displays as a phrase for operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitingPod<'a> {
    /// This pod runs on it, as `NAMESPACE/NAME`.
    Named(&'a str),
    /// Its pods are unknown.
    Unknown,
}

impl WaitingPods {
    /// Returns why the node's mark is delayed, if it is.
    #[must_use]
    pub fn on(&self, node: &NodeName) -> Option<WaitingPod<'_>> {
        match self {
            Self::Known(pods) => pods.get(node).map(|pod| WaitingPod::Named(pod)),
            Self::Unknown => Some(WaitingPod::Unknown),
        }
    }
}

impl Default for WaitingPods {
    fn default() -> Self {
        Self::Known(BTreeMap::new())
    }
}

impl fmt::Display for WaitingPod<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Named(pod) => write!(f, "the pod {pod} waits for the Node"),
            Self::Unknown => f.write_str("the pods that wait for the Node cannot be listed"),
        }
    }
}
