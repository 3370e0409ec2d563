//! What the pod controller asks of its driver, and the driver's answers.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use swimlet_judge::{LeaseRead, Mode, NodeRef, NodeSeen, PodOrder, PodReport};

use super::rule::{MarkReason, PodFacts};
use crate::fault::Fault;
use crate::limits::SLOW_PATCH_TIMEOUT;
use crate::writer::deadlines::CALL_TIMEOUT;

/// Identifies a call in its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallId(pub(super) u64);

/// What the driver is to do. Every call must be answered.
#[derive(Clone, Debug)]
pub enum Action {
    /// List the node's pods: [`Answer::Listed`].
    List {
        /// The call.
        id: CallId,
        /// The node that runs them.
        node: NodeRef,
        /// The list must be no older than this resourceVersion. With 0, any list will do.
        not_older_than: u64,
    },
    /// Read what other objects say about these pods: [`Answer::Contexts`].
    ReadContexts {
        /// The call.
        id: CallId,
        /// Pods of one node.
        pods: Vec<Pod>,
    },
    /// Read the Node live: [`Answer::Checked`].
    Check {
        /// The call.
        id: CallId,
        /// The Node to read.
        node: NodeRef,
        /// What to read with it.
        also: AlsoRead,
    },
    /// Patch a pod's Ready condition, on condition that the pod is unchanged: [`Answer::Patched`].
    Patch {
        /// The call.
        id: CallId,
        /// The pod's node.
        node: NodeRef,
        /// The pod as it was listed.
        pod: Box<Pod>,
        /// What to make of it.
        change: Change,
    },
    /// Give up a patch, and read its pod to learn whether it was stored.
    Cancel(CallId),
    /// Pass this report to the judge.
    Report(NodeRef, PodReport),
    /// Tell operators that a pod of this node cannot be marked.
    Refused(NodeRef, Refusal),
    /// A pass over a node's pods has ended.
    Ended(PassEnd),
}

/// What a live check reads besides the Node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlsoRead {
    /// Only the Node.
    Nothing,
    /// The node's Lease.
    Lease,
    /// The node's `NodeFence`.
    Fence,
}

/// The result of a call.
#[derive(Clone, Debug)]
pub enum Answer {
    /// The node's pods without their contexts, and the list's resourceVersion.
    Listed(Result<(Vec<Pod>, u64), Fault>),
    /// The same pods, and the fault that has left some without their context.
    Contexts(Vec<Pod>, Option<Fault>),
    /// `None` if the Node is gone.
    Checked(Result<Option<Box<LiveNode>>, Fault>),
    /// The pod's resourceVersion, if the patch is known to be stored.
    Patched(Result<u64, Fault>),
}

/// A pod of a failed node.
#[derive(Clone, Debug)]
pub struct Pod {
    /// Its namespace and name.
    pub name: PodName,
    /// What [`decide`](super::decide) reads.
    pub facts: PodFacts,
    /// What the driver needs for its calls.
    pub source: PodSource,
}

/// The parts of a pod's object that only the driver reads.
#[derive(Clone, Debug, Default)]
pub struct PodSource {
    /// Its UID, which is a patch's precondition.
    pub uid: String,
    /// Its resourceVersion, which is the other.
    pub version: String,
    /// Its labels, by which Services select it.
    pub labels: BTreeMap<String, String>,
    /// The name of its controller.
    pub owner: String,
    /// When its kubelet last found it to become ready, in RFC 3339. `minReadySeconds` counts from then.
    pub ready_since: Option<String>,
    /// Whether its kubelet last found it ready, even if it has been marked since.
    pub was_serving: bool,
    /// When its kubelet began to end it, as in a graceful node shutdown. Unix time in seconds, by the node's clock.
    pub ended_at: Option<i64>,
}

/// A pod's namespace and name. It displays as `NAMESPACE/NAME`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PodName {
    /// The pod's namespace.
    pub namespace: String,
    /// Its name there.
    pub name: String,
}

/// A write of a pod's Ready condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// To False.
    Mark(MarkReason),
    /// Back to True.
    Restore,
}

/// The results of a live check.
#[derive(Clone, Debug)]
pub struct LiveNode {
    /// The Node as it is now.
    pub seen: NodeSeen,
    /// The mode that its labels give it.
    pub mode: Mode,
    /// The boot ID that it shows.
    pub boot_id: String,
    /// Its Lease; [`LeaseRead::None`] if that was not read.
    pub lease: LeaseRead,
    /// Whether it is out of service, or a fence that was read has acted on it.
    pub is_fenced: bool,
}

/// A pod whose mark was refused or hangs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The pod that is still Ready.
    pub pod: PodName,
    /// What became of its patch.
    pub fault: Fault,
}

/// How a pass over a node's pods ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PassEnd {
    /// The node that runs them.
    pub node: NodeRef,
    /// The order that it carried out.
    pub order: PodOrder,
    /// Whether an earlier pass had done all that this order allowed at the time.
    pub is_repeat: bool,
    /// How many pods it marked, or restored if that was the order.
    pub changed: usize,
    /// Why it ended.
    pub outcome: PassOutcome,
}

/// Why a pass ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PassOutcome {
    /// Every pod is as it should be.
    Done,
    /// The order has changed, or a pod has since it was listed.
    Interrupted,
    /// This aggregator may not write the pods.
    Blocked,
    /// A live read of the Node or its Lease forbids the writes.
    Overtaken,
    /// A call has failed or still hangs, so the pass will be repeated.
    Failed(Fault),
}

impl Change {
    /// Returns the timeout to ask of the API server. It ends a patch that a frozen leader cannot cancel.
    #[must_use]
    pub const fn timeout(self) -> Duration {
        match self {
            Self::Mark(MarkReason::NodeFailed) => SLOW_PATCH_TIMEOUT,
            _ => CALL_TIMEOUT.saturating_add(Duration::from_secs(1)),
        }
    }
}

impl fmt::Display for PodName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}
