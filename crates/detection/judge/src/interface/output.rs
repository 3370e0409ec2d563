//! The judge's outputs: decisions, requests and notices.

use std::collections::BTreeSet;
use std::time::Duration;

use swimlet_protocol::{MemberKey, NodeName, VerifySubject};

use crate::interface::evidence::Evidence;
use crate::interface::input::SeenShare;
use crate::interface::node::NodeRef;
use crate::interface::pods::{OrderBasis, PodOrder};
use crate::interface::policy::Policy;
use crate::interface::request::HeartbeatRequest;
use crate::interface::verdict::{Rule, Verdict};

/// An output of the judge. Only [`Output::Decide`] and [`Output::Pods`] are conclusions; the others
/// request evidence or report something.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// A verdict about a node changed. Boxed: evidence is large, and rare.
    Decide(Box<Decision>),
    /// What is to become of a node's pods has changed. It is [`PodOrder::Leave`] until then.
    Pods {
        /// The node that runs the pods.
        node: NodeRef,
        /// The order, which replaces the previous one.
        order: PodOrder,
        /// What the order rests on.
        basis: Box<OrderBasis>,
    },
    /// The nodes whose endpoints no Service can count on: those with an open suspicion, and those that have failed.
    /// Sent on every tick while pods under a Ready Node may be written, so its absence shows that the judge has stalled.
    SuspectedNodes(BTreeSet<NodeName>),
    /// Requests a member's observers. Answer with [`crate::Input::Observers`].
    Observe {
        /// The member whose observers are requested.
        subject: MemberKey,
    },
    /// Send these verification requests, and pass the answers back as [`crate::Input::Verified`].
    Verify {
        /// The round number, echoed in each answer.
        round: u32,
        /// The request for each verifier; each is one datagram.
        asks: Vec<Ask>,
    },
    /// Read this node's Lease live: [`crate::Input::Lease`].
    ReadLease(NodeRef),
    /// Patch this agent pod. Report a failure with [`crate::Input::RequestFailed`].
    RequestHeartbeat(HeartbeatRequest),
    /// Put a heartbeat request into this Node's status, and report the end with
    /// [`crate::Input::NodeRequestEnded`]. At most [`crate::NODE_REQUESTS_AT_ONCE`] are open.
    RequestThroughNode(NodeRef),
    /// This control-plane node is suspected, or two hosts now find it silent. Leave its API server.
    ApiHostSilent(NodeName),
    /// Ask this agent for the state of its proof check, if there is a link to it:
    /// [`crate::Input::Proof`].
    RequestProof(MemberKey),
    /// Release the leader Lease, and stay out of the election while [`crate::Judge::may_stand`]
    /// returns false.
    StepDown {
        /// The reason for stepping down.
        reason: StepDownReason,
    },
    /// The hosts of other aggregators that a quorum finds silent; it replaces the previous list. If
    /// the leader runs on one, the election may take over early.
    SilentHosts(Vec<NodeName>),
    /// A notice for operators.
    Notice(Notice),
}

/// A verdict about one node, with its evidence.
///
/// If [`Verdict::reason`] is `Some`, the decision requests that the node be marked `Ready=Unknown`.
/// Its evidence carries the Ready condition that the judge saw; a live read that shows a different
/// status or heartbeat invalidates the decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The Node that the decision is about.
    pub node: NodeRef,
    /// The sequence number of a decision to mark a node. A decision repeated after a withdrawal or
    /// rejection gets a new number, and a withdrawal carries the number of the decision it
    /// withdraws. Echoed in [`crate::Input::Written`].
    pub decision_id: u64,
    /// The verdict about the node.
    pub verdict: Verdict,
    /// The evidence for the verdict.
    pub evidence: Evidence,
    /// The rule that produced the verdict.
    pub rule: Rule,
    /// What remains of the node mark delay, which is zero if the Node waits only for its pods. If it is set,
    /// this is the first step, and the Node needs a later decision.
    pub node_mark_in: Option<Duration>,
    /// The policy under which it was made; `None` stands for the installation's settings.
    pub policy: Option<Policy>,
    /// Whether it follows a decision or a mark of pods that was not applied, for a node that has lacked proof of
    /// life for the grace period. The writer then tolerates a slow API server. The evidence itself may be younger,
    /// because a kubelet can fail long before its host falls silent.
    pub is_overdue: bool,
}

impl Decision {
    /// Returns the message for the Node's condition and Event.
    #[must_use]
    pub fn summary(&self) -> String {
        self.evidence.describe(self.rule)
    }
}

/// A verification request to one verifier in one round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ask {
    /// The member to send the request to, which may be this aggregator.
    pub verifier: MemberKey,
    /// The nodes and addresses to check, at most [`swimlet_protocol::SUBJECTS_MAX`].
    pub subjects: Vec<VerifySubject>,
}

/// Why a leader releases its Lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepDownReason {
    /// It sees half of the nodes or fewer, and another aggregator sees a majority.
    AnotherSeesMore {
        /// The share of nodes that this aggregator sees alive.
        mine: SeenShare,
        /// The share of nodes that the other aggregator sees alive.
        other: SeenShare,
    },
    /// It sees half of the nodes or fewer, and no other aggregator.
    Isolated {
        /// The share of nodes that this aggregator sees alive.
        mine: SeenShare,
    },
}

/// A notice for operators. It is emitted when a situation begins or ends, and is not repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// A circuit breaker tripped.
    BrakeOn {
        /// The circuit breaker that tripped.
        breaker: Breaker,
    },
    /// A circuit breaker reset.
    BrakeOff {
        /// The circuit breaker that reset.
        breaker: Breaker,
    },
    /// An operator paused or resumed all marking, and the leader has applied the change.
    Pause {
        /// Whether marking is now paused.
        on: bool,
    },
    /// A node's kubelet port answers, its agent does not.
    AgentMissing {
        /// The node whose agent does not answer.
        node: NodeName,
    },
    /// No peer reaches a node whose kubelet reaches the API server.
    MeshCutOff {
        /// The node that is cut off from its peers.
        node: NodeName,
    },
    /// Too few verifiers have a path to a silent node.
    Unverifiable {
        /// The node that cannot be verified.
        node: NodeName,
        /// The number of hosts that found the node silent over a path that had worked.
        witnesses: usize,
        /// The number of hosts required.
        need: usize,
    },
    /// Marking a node was suppressed.
    Withheld {
        /// The node that would have been marked.
        node: NodeName,
        /// The rule that suppressed the mark.
        rule: Rule,
    },
    /// Most agents left gracefully within minutes, as in an uninstall, so the mesh no longer covers
    /// their nodes.
    CoveredByNone {
        /// The number of agents that left.
        left: usize,
    },
    /// A kubelet reverted a mark, and no peer has reached its node in the minute since.
    TakenBack {
        /// The node whose mark was reverted.
        node: NodeName,
    },
    /// A Node was deleted but its host is still running. Its kubelet does not register again until
    /// it is restarted.
    NodeDeleted {
        /// The name of the deleted Node.
        node: NodeName,
    },
    /// Many nodes lack proof of life together, which points to a shared cause such as the control
    /// plane. Those whose pods may still serve are not marked for it.
    ApiCutOffMany {
        /// The number of those nodes.
        nodes: usize,
    },
    /// Live nodes flap, or will: their Leases are slower than the in-tree controller expects.
    UnsafeLeases,
}

/// A circuit breaker: it restricts which nodes are marked. A node with an agent is still marked once
/// its kubelet is silent: it has missed two heartbeat periods, or leaves a request unanswered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Breaker {
    /// The quorum breaker: half or fewer of the nodes with an agent are seen alive.
    Quorum,
    /// A pool's limit: more of it would be marked than its [`crate::Pool::max_marked`].
    PoolLimit,
    /// The zone-confirmation breaker: many nodes failed within a minute, so every other
    /// zone must confirm.
    ZoneConfirmation,
    /// Most agents left gracefully within minutes, as in an uninstall. This is only a warning, and
    /// holds back no mark.
    AgentsLeft,
}

/// The state of the circuit breakers, and the counts that they are based on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BreakerStatus {
    /// Whether the quorum breaker has tripped.
    pub quorum: bool,
    /// Whether a pool's limit holds back a mark.
    pub pool_limit: bool,
    /// Whether the zone-confirmation breaker has tripped.
    pub zone_confirmation: bool,
    /// Whether most agents have left gracefully within minutes.
    pub agents_left: bool,
    /// Whether an operator has paused marking.
    pub paused: bool,
    /// The share of nodes that this aggregator sees alive.
    pub seen: SeenShare,
    /// The number of nodes that swimlet has marked `Ready=Unknown`.
    pub unknown: usize,
    /// The number of nodes with an agent: the denominator for the zone-confirmation breaker.
    pub monitored: usize,
    /// The number of nodes that failed within the last minute.
    pub failed_recently: usize,
}

impl Breaker {
    /// Returns the circuit breaker's name in metrics and messages.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Quorum => "minority",
            Self::PoolLimit => "share",
            Self::ZoneConfirmation => "graded",
            Self::AgentsLeft => "covered-by-none",
        }
    }
}
