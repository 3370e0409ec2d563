//! Heartbeat requests: the types that the judge exchanges with the Kubernetes client (ADR 39).
//!
//! The leader changes one field of a node's agent pod, which raises the pod's generation. A live
//! kubelet echoes that generation in `status.observedGeneration`. Where the pod cannot carry the
//! request and Leases are slow, the leader changes a field of the Node's status, which a live kubelet
//! resets.

use std::sync::Arc;

use swimlet_protocol::{Moment, NodeName};

/// An agent pod that carries the heartbeat toleration, until its kubelet sees its deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentPod {
    /// The pod's UID.
    pub uid: Arc<str>,
    /// `metadata.generation`.
    pub generation: u64,
    /// The generation that the latest request raised the pod to, or 0 before the first request. A
    /// deletion counts as a request.
    pub requested: u64,
    /// The top-level `status.observedGeneration`; `None` if the kubelet does not report it, as
    /// before Kubernetes 1.34.
    pub observed: Option<u64>,
}

/// An instruction to record `generation + 1` in the toleration's `tolerationSeconds`, provided that
/// the pod still has this UID and generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeartbeatRequest {
    /// The node whose kubelet is asked.
    pub node: NodeName,
    /// The UID of the node's agent pod.
    pub pod: Arc<str>,
    /// The pod's generation before the request.
    pub generation: u64,
}

/// The ways in which a node's kubelet can be asked, for [`crate::Judge::set_routes`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Routes {
    /// Whether the container of the [`AgentPod`] runs. If not, an image pull or a mount may keep a
    /// healthy kubelet from echoing.
    pub agent_runs: bool,
    /// The state of requests through the Node.
    pub node: NodeRoute,
    /// The kubelet's minor version, such as 34. `None` stands for a version that answers through the Node.
    pub kubelet_minor: Option<u8>,
}

/// The state of heartbeat requests through a Node's status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeRoute {
    /// A setting or the node's mode forbids them.
    Off,
    /// The Node's status shows no request.
    Idle,
    /// The Node's status shows a request that its kubelet has not reset.
    Requested,
}

/// The state of a node's latest heartbeat request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestStatus {
    /// No request is possible: the node has no [`AgentPod`], or requests are off.
    NoPod,
    /// No request is possible: the kubelet does not report `status.observedGeneration`.
    Unsupported,
    /// A request is possible, and none has been seen.
    NotRequested,
    /// The patch was sent, and the pod watch has not shown it yet.
    Sent {
        /// When the patch was sent.
        at: Moment,
    },
    /// The request could not be made, which is no evidence about the node.
    Failed {
        /// When the patch was sent.
        at: Moment,
    },
    /// The request was made, and the kubelet has not echoed it.
    Unanswered {
        /// When the request was made.
        at: Moment,
        /// Whether the missing echo counts as evidence. It does not during the first seconds,
        /// while control requests go unanswered, or if the kubelet sent another heartbeat.
        counts: bool,
    },
    /// The kubelet echoed the request, so it was alive then.
    Answered {
        /// When the request was made.
        at: Moment,
        /// When the echo was seen.
        echoed: Moment,
    },
}

/// The judge's counters and gauges of heartbeat requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestStats {
    /// Requests sent to nodes whose health is in doubt.
    pub sent: u64,
    /// Control requests sent to reachable nodes.
    pub controls: u64,
    /// Requests of either kind that could not be made.
    pub failed: u64,
    /// Echoes seen, including those of another leader's requests.
    pub echoes: u64,
    /// Times that the rate limit postponed a request.
    pub postponed: u64,
    /// Agent pods not tracked because the limit was reached.
    pub pods_overflow: u64,
    /// The number of Nodes whose kubelet can be asked now.
    pub askable: usize,
}
