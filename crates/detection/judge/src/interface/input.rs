//! The judge's inputs.

use std::sync::Arc;
use std::time::Duration;

use swimlet_protocol::{AgentAnswer, Check, MemberKey, NodeName, PortAnswer};

use crate::interface::node::{NodeRef, NodeSeen};
use crate::interface::pods::PodReport;
use crate::interface::policy::Policy;
use crate::interface::regime::RegimeSeen;
use crate::interface::request::{AgentPod, Routes};
use crate::interface::waiting_pods::WaitingPods;

/// An input to the judge. Inputs carry ages instead of timestamps; the judge converts them to its
/// own clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The Node watch saw a Node.
    Node(NodeSeen),
    /// The Node watch or a relist showed that a Node was deleted.
    NodeGone(NodeRef),
    /// A Node's policy. One for an unknown Node is ignored, and a re-created Node starts without one.
    ///
    /// An open suspicion continues under the new policy. A decision that is still queued at the writer is
    /// withdrawn, and one that observe mode only reported is made again if the mode changes. A mark
    /// that was written stays.
    Policy {
        /// The Node that the policy applies to.
        node: NodeRef,
        /// `None` restores the installation's default.
        policy: Option<Policy>,
    },
    /// How a node's kubelet can be asked. Until then its agent pod counts as running, and its Node is not asked.
    Routes {
        /// The node whose kubelet is meant.
        node: NodeName,
        /// The routes as of the latest [`Input::Node`] or [`Input::AgentPod`].
        routes: Routes,
    },
    /// The pods that delay their Node's mark; there are none until then. It also applies to delays that have begun.
    WaitingPods(Arc<WaitingPods>),
    /// A machine was off, which ends its node mark delay. That counts only if this judge leads and the
    /// reading falls into the node's current silence; [`crate::Judge::is_proven_off`] tells.
    ProvenOff {
        /// The machine's Node.
        node: NodeRef,
        /// The age of the reading.
        age: Duration,
    },
    /// A list or relist finished: every existing Node has been sent.
    NodesListed,
    /// The health of the Node watch. The judge makes no decision while it is stale.
    NodeWatch(WatchHealth),
    /// An observer's report of its probes of a member.
    FailureReport {
        /// The observer that made the report.
        accuser: MemberKey,
        /// The member that was probed.
        subject: MemberKey,
        /// The result of the observer's probes.
        finding: Finding,
        /// The age of the finding, including the time queued at each hop.
        age: Duration,
        /// The accuser's local health multiplier, from 0 (healthy) to 8 (degraded).
        health: u8,
    },
    /// The results of an agent's self-checks on its own node.
    Report {
        /// The agent that ran the checks.
        node: MemberKey,
        /// The age of the report, including the time queued at each hop.
        age: Duration,
        /// The result of checking `:10248/healthz` on the node's loopback address.
        kubelet_healthz: Check,
        /// The result of checking the kubelet's serving port.
        kubelet_port: Check,
        /// The result of a TCP connect to the API server.
        api: Check,
    },
    /// An agent's answer to [`crate::Output::RequestProof`], or a change of its result.
    Proof {
        /// The agent that ran the check.
        node: MemberKey,
        /// The time since the check last passed; `None` if it never has.
        passed: Option<Duration>,
        /// The time since the first of the failed checks that followed; `None` while it passes.
        failing: Option<Duration>,
    },
    /// Whether Kubernetes notices within a minute that any kubelet stopped renewing its Lease. If
    /// not, aggregators request the agents' proof checks. Sent on each change; true until then.
    LeasesSuffice(bool),
    /// A member was heard from directly, by any kind of message.
    Heard {
        /// The member that was heard: an agent or another aggregator.
        node: MemberKey,
        /// The time since the member was heard.
        age: Duration,
    },
    /// The mesh's membership changed. This is also sent for aggregators, including this one.
    Member {
        /// The member whose membership changed.
        key: MemberKey,
        /// The kind of change.
        change: MemberChange,
        /// Whether the member is an aggregator.
        aggregator: bool,
        /// The Node that an aggregator runs on; `None` for agents or if unknown. All aggregators
        /// with an unknown host count as one host. The value replaces the previous one, even if it
        /// is `None`, because the caller derives it again from the Nodes.
        host: Option<NodeName>,
        /// The time since any member heard this one, according to state sync, if within 24 h.
        ///
        /// It is `None` for an agent that is in the member table with no known age. Such an input
        /// neither makes the Node monitored nor keeps it so: a Node that had no agent stays
        /// [`crate::Verdict::Unmonitored`], and is not marked, until its agent is heard or an age
        /// is reported. A `Joined` without an age counts as a restart, and after a graceful leave as a
        /// return at this moment. Ignored for aggregators.
        heard_age: Option<Duration>,
    },
    /// The mesh knows a process of this agent that it did not know before.
    AgentStarted(MemberKey),
    /// The response to [`crate::Output::Observe`]: the observers of a member.
    Observers {
        /// The member whose observers were requested.
        subject: MemberKey,
        /// The member's observers; at most [`crate::constants::OBSERVERS_MAX`] are kept.
        observers: Vec<MemberKey>,
    },
    /// A verifier's answers to one [`crate::Output::Verify`].
    Verified {
        /// The verifier that answered.
        verifier: MemberKey,
        /// The round number of the request.
        round: u32,
        /// The verifier's local health multiplier, from 0 (healthy) to 8 (degraded).
        health: u8,
        /// The verifier's result for each subject.
        answers: Vec<AnswerSeen>,
    },
    /// A node's Lease was read live.
    Lease {
        /// The node whose Lease was read.
        node: NodeRef,
        /// The result of the read.
        read: LeaseRead,
    },
    /// The pod watch saw a change in a node's agent pod. Every aggregator watches, so that the age
    /// of an unanswered request survives a change of leader.
    AgentPod {
        /// The node that the pod is bound to, whose Node need not have been listed yet.
        node: NodeName,
        /// The pod; `None` if the node no longer has one that can carry a request.
        pod: Option<AgentPod>,
    },
    /// A [`crate::Output::RequestHeartbeat`] was denied, timed out or did not raise the pod's
    /// generation. Success needs no input: the pod watch shows it.
    RequestFailed(NodeName),
    /// Whether heartbeat requests wait to be sent. The judge then asks further suspects only as fast as
    /// the API server accepts them.
    RequestBacklog(bool),
    /// The end of each [`crate::Output::RequestThroughNode`]. Success also shows in [`Input::Routes`].
    NodeRequestEnded {
        /// The Node that was to carry the request.
        node: NodeRef,
        /// Whether the request is known to be stored.
        is_stored: bool,
    },
    /// This Node is labelled as a control plane node, so an API server may fail with it. Sent after
    /// its [`Input::Node`].
    ControlPlaneNode(NodeRef),
    /// An established watch broke or went silent, so kubelets may have lost their API server too.
    ApiServerLost,
    /// Whether this aggregator's API server calls succeed. Sent on each change.
    ///
    /// Failing means an outage, not one lost call: the judge makes no decision during it, and
    /// restarts every heartbeat silence after it. The Kubernetes client therefore reports it after
    /// two consecutive failures, or after one that comes more than 4 s after the last response.
    Api(ApiHealth),
    /// Whether this aggregator holds the election's Lease.
    Leadership(bool),
    /// The host of the aggregator that holds the election's Lease, or `None` if it is unknown. A follower
    /// then checks its quorum only while that host is silent.
    LeaderHost(Option<NodeName>),
    /// The controller manager's `--node-monitor-grace-period`; `None` if it is unknown. A marked node
    /// counts towards its shared cause for that long, and the last resort waits it out.
    InTreeGrace(Option<Duration>),
    /// Whether writes are paused by the `swimlet.dev/pause` annotation.
    Paused(bool),
    /// The cluster's heartbeat regime. Sent on each change; unknown until then.
    Regime(RegimeSeen),
    /// The writer reports the outcome of a decision.
    Written {
        /// The node that the decision was about.
        node: NodeRef,
        /// The decision's [`crate::Decision::decision_id`].
        decision_id: u64,
        /// The outcome of the write.
        outcome: WriteOutcome,
    },
    /// The pod controller reports on an [order](crate::Output::Pods).
    Pods {
        /// The node that runs the pods.
        node: NodeRef,
        /// What it has found or done.
        report: PodReport,
    },
    /// What share of the nodes another aggregator sees alive.
    PeerView {
        /// The aggregator that sent its view.
        aggregator: MemberKey,
        /// The share of nodes that it sees alive.
        seen: SeenShare,
    },
    /// This process was paused: it was stopped, its machine was suspended, or it was starved of CPU. Answers may have
    /// been lost to full socket buffers, so the pause must not count towards earlier evidence. The judge verifies each
    /// suspected node again, and no node is marked for its [settling time](crate::Timing::settling).
    ///
    /// Send this before any other input after a late wake-up; sending it twice for one pause is
    /// harmless. The judge also detects a pause itself when it is called more than
    /// [`crate::constants::LATE_MAX`] after [`crate::Judge::next_wake`].
    Suspended {
        /// The length of the pause.
        missed: Duration,
    },
    /// A full queue dropped a sign of life of this agent, so the evidence against its node restarts.
    SignOfLifeDropped(MemberKey),
    /// This process runs that late. For a while, the judge then verifies fewer suspicions in a second, evaluates
    /// them less often, and begins fewer API calls at once.
    Late(Duration),
    /// The CPU time that this process spent on the last input and its outputs.
    ///
    /// The judge has no clock, so its own work would otherwise look like a pause: evaluating thousands of
    /// dead nodes on a slow machine would invalidate the evidence against all of them, every time.
    Worked(Duration),
    /// Time passed; call at [`crate::Judge::next_wake`].
    Wake,
}

/// The result of an observer's probes of a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The subject does not answer probes.
    Missed {
        /// The age of the earliest unanswered probe since the last answer, at the time of the
        /// finding.
        silent: Duration,
    },
    /// The subject answered, possibly after earlier failures.
    Answered,
}

/// Whether the Node watch is live.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchHealth {
    /// Events or bookmarks arrived recently.
    Fresh,
    /// Nothing arrived for longer than a watch may idle.
    Stale,
}

/// Whether this aggregator's calls to the API server succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApiHealth {
    /// Calls to the API server succeed.
    Working,
    /// Calls to the API server fail.
    Failing,
}

/// A change in a member's membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// The member joined or rejoined.
    Joined,
    /// The member left gracefully.
    Left,
    /// The mesh declared the member down, or removed it from the table.
    Gone,
}

/// One verifier's answer about one [`swimlet_protocol::VerifySubject`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AnswerSeen {
    /// The agent that was asked about.
    pub subject: MemberKey,
    /// The subject's position in the [`crate::Ask`], which identifies the address that was checked.
    pub index: u8,
    /// Whether its agent answered a probe.
    pub agent: AgentAnswer,
    /// How long before the request the verifier had last reached the agent; `None` if it had not
    /// within the baseline window.
    pub agent_reached: Option<Duration>,
    /// The result of checking the subject's kubelet port.
    pub port: PortAnswer,
    /// Whether the verifier had reached that kubelet port within the baseline window.
    pub port_baseline: bool,
}

/// The result of a live read of a node's Lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseRead {
    /// The node has a Lease that is in use.
    Renewed {
        /// Changes with each renewal, and with nothing else.
        fingerprint: u64,
        /// `spec.leaseDurationSeconds`: a kubelet renews every quarter of it. `None`
        /// if unset: the kubelet's default of 40 s is assumed.
        duration: Option<Duration>,
        /// Whether the kubelet may have been configured to stop renewing. That is possible where
        /// Leases are being turned off, if it has reported its status since the last renewal. Only
        /// its next status report can then show that it is alive.
        may_have_ended: bool,
    },
    /// The node has no Lease (404), or an abandoned one: a kubelet with `enableNodeLease: false`
    /// leaves its old Lease behind. Its `renewTime` then precedes the Node's `lastHeartbeatTime` by
    /// more than its duration. Both come from the node's clock, so the Kubernetes client can
    /// compare them.
    None,
    /// The read failed, which is no evidence about the node.
    Failed,
}

/// The outcome of the attempt to write a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The node was marked `Ready=Unknown`.
    Written,
    /// The node would have been marked, but the aggregator is in observe mode.
    WouldWrite,
    /// The writer's live read showed a different Ready condition than the judge saw.
    Superseded,
    /// The decision was withdrawn before its patch was sent: by the judge, a pause or a stall of this process.
    Withdrawn,
    /// The decision grew too old in the queue or during the live reads.
    Late,
    /// The Node changed between read and write.
    Conflict,
    /// The Node was deleted, or re-created with a new UID.
    Gone,
    /// The write failed, or its outcome is unknown.
    Failed,
    /// The first step has passed the live checks, and the Node was left unchanged.
    PodsOnly,
    /// Only the replicas would have been marked, but the aggregator is in observe mode.
    WouldMarkPods,
}

/// The share of the cluster's nodes that an aggregator sees alive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SeenShare {
    /// The number of nodes seen alive.
    pub alive: u32,
    /// The number of listed Nodes that had an agent within 24 h and did not leave gracefully.
    pub of: u32,
}

impl SeenShare {
    /// Whether this is more than half; exactly half is not.
    #[must_use]
    pub fn is_majority(self) -> bool {
        u64::from(self.alive) * 2 > u64::from(self.of)
    }

    /// Whether this is a larger share than `other`.
    #[must_use]
    pub fn exceeds(self, other: Self) -> bool {
        u64::from(self.alive) * u64::from(other.of) > u64::from(other.alive) * u64::from(self.of)
    }
}
