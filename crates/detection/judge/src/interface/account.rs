//! The judge's account of one node. Commands, pages and metrics format it, and derive no rule again.

use std::time::Duration;

use swimlet_protocol::Moment;

use crate::interface::node::Plan;
use crate::interface::verdict::{Rule, Verdict};
use crate::interface::wait::Wait;

/// What is wrong with a node, what has been done about it, and what comes next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Account {
    /// How the node is.
    pub health: Health,
    /// The verdict that applies now. The reported one stays until the next is due, and hides a suppressed failure.
    pub verdict: Verdict,
    /// What the evidence shows of a failure.
    pub cause: Option<Cause>,
    /// When the evidence of a failure began.
    pub began: Option<Moment>,
    /// Why the problem is planned. That needs the node to have been so when it began, and still to be.
    pub plan: Option<Plan>,
    /// The furthest step so far.
    pub done: Done,
    /// What the next step waits for.
    pub awaits: Awaits,
    /// The earliest end of that wait, if a time is part of it.
    pub until: Option<Moment>,
}

/// How a node is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// Nothing speaks against it.
    Up,
    /// Nothing shows a failure, but its agent is gone, or peers cannot check it.
    Impaired,
    /// A failure is being verified.
    Suspect,
    /// It has failed, witnesses get no packet from it, or it is `Ready=Unknown`.
    Down,
}

/// What the evidence shows of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The host fell silent without notice: a crash, a pause or a lost network.
    Silent,
    /// Its kernel accepts connections, and neither the kubelet nor the agent responds.
    Hang,
    /// The host fell silent after its kubelet announced a shutdown, or just after its agent left.
    Shutdown,
    /// The host runs, and its kubelet does not.
    Kubelet,
    /// The kubelet cannot reach the API server.
    Api,
}

/// The furthest step that was taken against a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Done {
    /// The node and its pods are as their kubelet left them.
    Nothing,
    /// Observe mode: the replicas would have been marked.
    WouldMarkReplicas,
    /// Observe mode: the Node would have been marked.
    WouldMarkNode,
    /// The replicas, if it has any, are being marked.
    Replicas,
    /// swimlet has marked the Node.
    Node,
    /// Kubernetes or another writer has marked the Node.
    NodeByAnother,
}

/// What the next step waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaits {
    /// No step is to come.
    Nothing,
    /// The evidence is not complete.
    Evidence,
    /// This aggregator does not lead, has only just begun to, or has no current view of the Nodes.
    Leader,
    /// The kubelet has had no chance to object.
    Objection,
    /// The end of the hold, pause, circuit breaker or shared cause that this rule names.
    Release(Rule),
    /// The end of the node mark delay.
    Delay,
    /// The API server, for the last reads and the patches.
    Write,
    /// The node's return.
    Return,
    /// The node is back, and its kubelet has yet to revert the mark.
    Revert,
}

/// Evidence that a verdict still needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    /// More verification rounds with enough witnesses.
    Rounds,
    /// A silent host must stay so for this failure threshold.
    Threshold(Duration),
    /// A host that answers must fail for this grace period.
    Grace(Duration),
    /// The kubelet must be silent for this wait, unless a longer one replaces it.
    Silence(Wait),
    /// The kubelet's heartbeat must expire.
    Expiry,
    /// A live read of the node's Lease.
    LeaseRead,
}

impl Cause {
    /// Returns the name in metrics, `/v1` and the history.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Silent => "silent",
            Self::Hang => "hang",
            Self::Shutdown => "shutdown",
            Self::Kubelet => "kubelet",
            Self::Api => "api",
        }
    }

    /// Returns the verdict that this cause leads to.
    #[must_use]
    pub const fn verdict(self) -> Verdict {
        match self {
            Self::Silent | Self::Shutdown => Verdict::Unreachable,
            Self::Hang | Self::Kubelet => Verdict::KubeletDown,
            Self::Api => Verdict::ApiCutOff,
        }
    }

    /// Every cause.
    pub const ALL: [Self; 5] = [
        Self::Silent,
        Self::Hang,
        Self::Shutdown,
        Self::Kubelet,
        Self::Api,
    ];
}
