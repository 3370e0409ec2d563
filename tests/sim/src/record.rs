//! The output of a run: event records in order, each node's ground truth, and counters.

use std::time::Duration;

use serde::Serialize;
use swimlet_judge::{Decision, Notice, ReadyStatus, StepDownReason, Verdict, WriteOutcome};
use swimlet_protocol::{Frame, MemberState, Moment, NodeName};

use swimlet_scenario::{Fault, KubeletState};

pub use swimlet_scenario::NodeId;

/// The index of an agent or aggregator in the world. It stays the same across restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct MemberId(pub u32);

/// A fault that was scheduled or injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct FaultId(pub u32);

/// A timestamped event in a simulation run.
#[derive(Clone, Debug)]
pub struct Record {
    /// The simulated time of the event.
    pub at: Moment,
    /// The event's kind and details.
    pub what: What,
}

/// The kind and details of a recorded event.
#[derive(Clone, Debug)]
pub enum What {
    /// A fault began.
    FaultBegan {
        /// The ID of the fault that began.
        id: FaultId,
        /// The fault's definition.
        fault: Fault,
        /// The nodes that the fault affects.
        nodes: Vec<NodeId>,
    },
    /// A fault ended.
    FaultEnded {
        /// The ID of the fault that ended.
        id: FaultId,
    },
    /// A host lost its power.
    Crashed {
        /// The node that lost power.
        node: NodeId,
    },
    /// A host booted.
    Booted {
        /// The node that booted.
        node: NodeId,
    },
    /// A node joined the cluster.
    Added {
        /// The node that joined.
        node: NodeId,
    },
    /// A Node object was deleted.
    Removed {
        /// The node whose Node object was deleted.
        node: NodeId,
    },
    /// A member's process started.
    Started {
        /// The member that started.
        member: MemberId,
    },
    /// A member's process ended.
    Stopped {
        /// The member that stopped.
        member: MemberId,
        /// Whether the member left gracefully.
        goodbye: bool,
    },
    /// A member's state changed in another member's table.
    Held {
        /// The member whose table changed.
        by: MemberId,
        /// The member whose state changed.
        about: MemberId,
        /// The previous state.
        from: MemberState,
        /// The new state.
        to: MemberState,
    },
    /// An aggregator received a failure report.
    Accused {
        /// The aggregator that received the report.
        at: MemberId,
        /// The member whose probes failed.
        by: MemberId,
        /// The member that did not answer.
        about: MemberId,
    },
    /// A member refuted a suspicion.
    Refuted {
        /// The member that refuted the suspicion.
        member: MemberId,
    },
    /// A member detected that its process had been paused.
    Suspended {
        /// The member that was paused.
        member: MemberId,
        /// How late the member woke up.
        late: Duration,
    },
    /// An aggregator's judge made a decision about a node.
    Decided {
        /// The aggregator that made the decision.
        by: MemberId,
        /// The node that the decision is about.
        node: NodeId,
        /// The decision, with its verdict and evidence.
        decision: Box<Decision>,
    },
    /// The API server accepted a patch that marks a node `Ready=Unknown`.
    Written {
        /// The aggregator that marked the node.
        by: MemberId,
        /// The node that was marked.
        node: NodeId,
        /// The verdict for which the node was marked.
        verdict: Verdict,
        /// The decision's episode number in that aggregator's judge.
        episode: u64,
        /// When the evidence began, on the world's clock.
        evidence_began: Moment,
        /// When the kubelet last wrote the Node's status.
        kubelet_wrote: Option<Moment>,
    },
    /// An aggregator began to mark a node's replicas, and left its Node unchanged.
    PodsMarked {
        /// The aggregator that marked the pods.
        by: MemberId,
        /// The node whose pods were marked.
        node: NodeId,
        /// Whether its Node was due too, and only waited for its pods.
        is_node_due: bool,
        /// Whether the rule was that for a hung host.
        is_for_hang: bool,
        /// When the evidence began, on the world's clock.
        evidence_began: Moment,
        /// When the kubelet had last written the Node's status, as of the aggregator's read.
        kubelet_wrote: Option<Moment>,
    },
    /// The last of a node's replicas became NotReady. Only the run of a scenario shows this.
    ReplicasLeft {
        /// The node of the replicas.
        node: NodeId,
        /// Who marked that replica.
        by: Writer,
    },
    /// All replicas of a node are Ready again. Only the run of a scenario shows this.
    ReplicasReturned {
        /// The node of the replicas.
        node: NodeId,
        /// Who restored the last one.
        by: Writer,
    },
    /// A decision did not result in a mark.
    NotWritten {
        /// The aggregator that made the decision.
        by: MemberId,
        /// The node that the decision is about.
        node: NodeId,
        /// The outcome of the write attempt.
        outcome: WriteOutcome,
    },
    /// The node lifecycle controller set `Ready=Unknown`.
    InTree {
        /// The node that the controller manager marked.
        node: NodeId,
    },
    /// A kubelet reverted `Ready=Unknown` to `Ready=True`.
    TakenBack {
        /// The node whose condition was reverted.
        node: NodeId,
        /// Whether swimlet had set the reverted condition.
        ours: bool,
    },
    /// An aggregator became the leader.
    Leads {
        /// The aggregator that became the leader.
        member: MemberId,
    },
    /// An aggregator stopped leading.
    Follows {
        /// The aggregator that is no longer the leader.
        member: MemberId,
    },
    /// The leader steps down.
    StepsDown {
        /// The aggregator that steps down.
        member: MemberId,
        /// The reason for stepping down.
        reason: StepDownReason,
    },
    /// A judge emitted a notice for operators.
    Noticed {
        /// The aggregator that emitted the notice.
        by: MemberId,
        /// The notice that was emitted.
        notice: Notice,
    },
}

impl What {
    /// Returns the node, if this is swimlet's mark of its replicas or of its Node.
    #[must_use]
    pub const fn marked_node(&self) -> Option<NodeId> {
        match self {
            Self::Written { node, .. } | Self::PodsMarked { node, .. } => Some(*node),
            _ => None,
        }
    }
}

/// A change of a workload pod's readiness.
#[derive(Clone, Copy, Debug)]
pub struct PodChange {
    /// The simulated time of the change.
    pub at: Moment,
    /// The pod's node.
    pub node: NodeId,
    /// The pod's index on its node.
    pub pod: usize,
    /// Whether the pod may be marked before its Node.
    pub is_replica: bool,
    /// Who changed it, and how.
    pub write: PodWrite,
    /// The Node's Ready condition at that time.
    pub node_status: ReadyStatus,
    /// Whether it is a mark of the first step that leaves the clients of a Service without an endpoint.
    pub empties_service: bool,
}

/// A write of a pod's Ready condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PodWrite {
    /// An aggregator sets it to False.
    Mark,
    /// An aggregator undoes its mark.
    Restore,
    /// The node lifecycle controller sets it to False.
    InTreeMark,
    /// The kubelet undoes a mark, or finds that the pod's probe passes again.
    Revert,
    /// The kubelet finds that the pod's probe fails.
    ProbeFails,
    /// An aggregator sets it to False, after the kubelet has left that out of such a report.
    Correct,
}

/// Who changed a pod's readiness.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Writer {
    /// An aggregator.
    Swimlet,
    /// The node lifecycle controller.
    Kubernetes,
    /// The pod's kubelet.
    Kubelet,
}

impl Writer {
    /// Returns its name in a sentence.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Swimlet => "swimlet",
            Self::Kubernetes => "Kubernetes",
            Self::Kubelet => "the kubelet",
        }
    }
}

impl PodWrite {
    pub(crate) const fn writer(self) -> Writer {
        match self {
            Self::Mark | Self::Restore | Self::Correct => Writer::Swimlet,
            Self::InTreeMark => Writer::Kubernetes,
            Self::Revert | Self::ProbeFails => Writer::Kubelet,
        }
    }

    /// Returns whether the pod is Ready afterwards.
    #[must_use]
    pub const fn makes_ready(self) -> bool {
        matches!(self, Self::Restore | Self::Revert)
    }
}

/// The ground truth about a node, regardless of what any member believes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Truth {
    /// Whether the Node object exists.
    pub exists: bool,
    /// Whether the host has power.
    pub power: bool,
    /// Whether the whole host is suspended.
    pub frozen: bool,
    /// Whether the host's packets are being delayed by [`Fault::Sick`].
    pub sick: bool,
    /// The kubelet's state, regardless of whether it is frozen.
    pub kubelet: KubeletState,
    /// Whether the kubelet process is frozen.
    pub kubelet_frozen: bool,
    /// Whether the agent process is up.
    pub agent: bool,
    /// Whether the agent process is frozen.
    pub agent_frozen: bool,
    /// Whether the agent is starved of CPU, or a fault that targets this node, or half of its peers,
    /// makes it lose packets.
    pub impaired: bool,
    /// The share of other powered nodes with which the node exchanges mesh packets.
    pub mesh: Reach,
    /// The share of other powered nodes that can connect to the node's kubelet port.
    pub kubelet_port: Reach,
    /// Whether the kubelet reaches the API server.
    pub api: bool,
}

/// The share of other nodes with which a node has two-way connectivity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    /// No other node.
    Nobody,
    /// Half of the other nodes or fewer.
    Few,
    /// More than half of the other nodes.
    Most,
    /// Every other node.
    All,
}

/// The simulator's counters, over all members since the start of the run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Counters {
    /// Events handled: packets, timers and calls.
    pub events: u64,
    /// Packets and events that member processes read.
    pub inputs: u64,
    /// Mesh datagrams sent.
    pub frames_sent: u64,
    /// Mesh datagrams sent, by frame type.
    pub frames: Frames,
    /// Bytes sent, including QUIC, UDP and IP headers, handshakes, streams and acknowledgements.
    pub bytes_sent: u64,
    /// Datagrams on the wire: frames, handshakes, stream packets and acks.
    pub datagrams_sent: u64,
    /// Frames lost to the network, a fault or a powered-off host.
    pub frames_lost: u64,
    /// Frames that a full socket buffer dropped.
    pub frames_overflow: u64,
    /// Frames above the path's MTU.
    pub frames_too_large: u64,
    /// Handshakes that were completed.
    pub handshakes: u64,
    /// Dials that failed.
    pub dials_failed: u64,
    /// Streams opened.
    pub streams: u64,
    /// Checks of kubelet ports.
    pub port_checks: u64,
    /// The number of API read requests by aggregators.
    pub api_reads: u64,
    /// Node patches by aggregators that the API server accepted.
    pub api_patches: u64,
    /// Heartbeat requests that the API server accepted.
    pub heartbeat_requests: u64,
    /// Pod status updates that echoed a heartbeat request.
    pub heartbeat_echoes: u64,
    /// Update requests for the leader Lease.
    pub api_elections: u64,
    /// The number of times any member declared another down.
    pub downs: u64,
    /// The peak length of the event queue.
    pub queue_max: u64,
    /// The most packets that were queued at one process.
    pub inbox_max: u64,
    /// The most bytes sent by any one member; [`crate::World::traffic`] has the figure per member.
    pub bytes_sent_max: u64,
}

/// Counts of mesh datagrams by frame type, and of the updates that they carried.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Frames {
    /// The number of probes sent.
    pub probes: u64,
    /// The number of probe acknowledgements sent.
    pub acks: u64,
    /// Requests for indirect probes.
    pub probe_requests: u64,
    /// The number of replies to indirect probe requests.
    pub probe_reports: u64,
    /// The number of dedicated gossip frames.
    pub gossip: u64,
    /// The number of frames that carry failure reports to aggregators.
    pub claims: u64,
    /// The number of frames that carry self-check reports to aggregators, or ask for them.
    pub reports: u64,
    /// Requests for active verification.
    pub verify: u64,
    /// The number of replies to verification requests.
    pub verified: u64,
    /// The number of graceful leave messages.
    pub leaves: u64,
    /// The number of frames in which aggregators share how many nodes they see.
    pub views: u64,
    /// The number of membership updates carried in frames of any type.
    pub news: u64,
}

impl Frames {
    /// Returns the counts accumulated since the snapshot `then`.
    #[must_use]
    pub const fn since(self, then: Self) -> Self {
        Self {
            probes: self.probes - then.probes,
            acks: self.acks - then.acks,
            probe_requests: self.probe_requests - then.probe_requests,
            probe_reports: self.probe_reports - then.probe_reports,
            gossip: self.gossip - then.gossip,
            claims: self.claims - then.claims,
            reports: self.reports - then.reports,
            verify: self.verify - then.verify,
            verified: self.verified - then.verified,
            leaves: self.leaves - then.leaves,
            views: self.views - then.views,
            news: self.news - then.news,
        }
    }

    pub(crate) fn count(&mut self, frame: &Frame) {
        let (kind, news) = match frame {
            Frame::Probe(probe) => (&mut self.probes, probe.news.len()),
            Frame::Ack(ack) => (&mut self.acks, ack.news.len()),
            Frame::ProbeRequest(_) => (&mut self.probe_requests, 0),
            Frame::ProbeReport(_) => (&mut self.probe_reports, 0),
            Frame::Gossip(news) => (&mut self.gossip, news.len()),
            Frame::Claims(_) => (&mut self.claims, 0),
            Frame::Reports(_) | Frame::ProofRequest | Frame::Proof(_) | Frame::Proofs(_) => {
                (&mut self.reports, 0)
            }
            Frame::Verify(_) => (&mut self.verify, 0),
            Frame::Verified(_) => (&mut self.verified, 0),
            Frame::Leave(_) => (&mut self.leaves, 0),
            Frame::View(_) => (&mut self.views, 0),
        };
        *kind += 1;
        self.news += news as u64;
    }
}

/// The traffic that one member has sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Traffic {
    /// Datagrams on the wire.
    pub datagrams: u64,
    /// Bytes, including QUIC, UDP and IP headers.
    pub bytes: u64,
}

/// A snapshot of one member's state and its view of the mesh.
#[derive(Clone, Debug)]
pub struct MemberView {
    /// Whether the member's process is up and not frozen.
    pub running: bool,
    /// The node that the member runs on.
    pub host: NodeId,
    /// Whether it is an aggregator.
    pub aggregator: bool,
    /// The member's name in the mesh.
    pub name: NodeName,
    /// The number of other members in its table.
    pub members: usize,
    /// The number of known members that it considers alive or suspect.
    pub alive: usize,
    /// The number of links that the member has.
    pub links: usize,
    /// The member's local health multiplier, from 0 (healthy) to 8 (degraded).
    pub health: u8,
    /// The mesh's counters.
    pub stats: swimlet_mesh::Stats,
}
