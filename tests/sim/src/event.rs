//! The events that the parts of a simulation send each other. Plain data, without behaviour.

use std::net::SocketAddr;

use swimlet_judge::{
    AgentPod, Decision, HeartbeatRequest, LeaseRead, NodeRef, NodeSeen, PodReport, Routes,
    WriteOutcome,
};
use swimlet_kube_logic::{ElectionAction, LeaseSeen, Look};
use swimlet_protocol::{Moment, NodeName, PortAnswer};

use crate::packet::Packet;
use crate::record::{FaultId, MemberId, NodeId};

/// One run of a member's process. Events for an earlier run are dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pid {
    pub(crate) member: MemberId,
    /// The number of times the member's process has started or stopped.
    pub(crate) epoch: u32,
}

/// An event that the world dispatches.
#[derive(Debug)]
pub(crate) enum Event {
    /// The timers of a member's roles are due.
    Wake(MemberId),
    /// A process that was frozen or busy can run again.
    Resume(MemberId),
    /// An aggregator's pod controller has work to do.
    PollPods(MemberId),
    /// A packet arrives at the host of `to`.
    Packet {
        from: MemberId,
        to: MemberId,
        packet: Packet,
    },
    /// A timer or result for a process.
    Process(Pid, ProcessEvent),
    /// A response or watch event arrives at an aggregator's host.
    FromApi(Pid, ClientEvent),
    /// An aggregator's request arrives at the API server.
    Request(Request),
    /// The SYN of a port check arrives at a host.
    Syn(NodeId, PortCheck),
    /// The SYN of a port check is retransmitted.
    RetransmitSyn(PortCheck),
    /// A kubelet's timer fires.
    KubeletTimer(KubeletJob),
    /// A kubelet's request arrives at the API server.
    KubeletRequest(KubeletJob),
    /// The node lifecycle controller checks every Node.
    MonitorNodes,
    /// A kubelet starts, unless its host has lost power since that boot.
    StartKubelet { node: NodeId, boot: u32 },
    /// A member's process starts, unless its host has lost power since that boot.
    StartProcess { member: MemberId, boot: u32 },
    /// A fault advances.
    Fault(FaultId, FaultEvent),
}

impl Event {
    /// The kind and two IDs that this event adds to the trace hash, if it adds any.
    pub(crate) const fn trace_fields(&self) -> Option<(u8, u32, u32)> {
        Some(match self {
            Self::Wake(member) => (0, member.0, 0),
            Self::Packet { from, to, .. } => (1, from.0, to.0),
            Self::Process(pid, _) => (2, pid.member.0, pid.epoch),
            Self::FromApi(pid, _) => (3, pid.member.0, pid.epoch),
            Self::Syn(host, check) => (4, host.0, check.by.member.0),
            Self::Request(request) => (5, request.from.member.0, request.from.epoch),
            Self::KubeletRequest(job) => (6, job.node.0, job.start),
            Self::StartProcess { member, boot } => (7, member.0, *boot),
            Self::Resume(_)
            | Self::PollPods(_)
            | Self::RetransmitSyn(_)
            | Self::KubeletTimer(_)
            | Self::MonitorNodes
            | Self::StartKubelet { .. }
            | Self::Fault(..) => return None,
        })
    }
}

/// The stages of a fault.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FaultEvent {
    Begin,
    /// The next step of a fault that alternates or has several phases.
    Step,
    /// The fault reaches the node with this index, if it is spread over time.
    ReachNode(usize),
    End,
}

/// An item in a process's inbox, other than a packet.
#[derive(Debug)]
pub(crate) enum ProcessEvent {
    Link(LinkTimer),
    Client(ClientEvent),
    /// DNS returns new seed addresses.
    SeedsChanged,
    /// A port check ended. `host` is the host that answered, if one did.
    PortChecked {
        purpose: CheckPurpose,
        answer: PortAnswer,
        host: Option<NodeId>,
    },
    /// A proof check was rejected or timed out.
    ProofFailed,
    /// The fencer reports that a machine was off at `read_at`, on the world's clock.
    ProvenOff {
        node: Box<NodeRef>,
        read_at: Moment,
    },
    /// A lying agent sends its next false reports.
    SendFalseReports,
}

/// A timer of a member's QUIC endpoint.
#[derive(Debug)]
pub(crate) enum LinkTimer {
    /// A link may have reached its idle timeout.
    Idle,
    /// The first packet of a dial is retransmitted.
    Initial {
        dial: u64,
        connection: u64,
        attempt: u32,
    },
    /// An address did not answer in time.
    DialTimeout { dial: u64, connection: u64 },
    /// A queued dial may begin.
    StartDial { dial: u64 },
    /// The server has computed its side of a handshake.
    Accept {
        to: MemberId,
        connection: u64,
        dial: u64,
        answer_by: Moment,
    },
    /// A packet that must arrive is sent, or sent again.
    Transmit {
        to: MemberId,
        packet: Box<Packet>,
        attempt: u32,
    },
    /// A sync took too long.
    SyncTimeout { stream: u64 },
}

/// An event for an aggregator's Kubernetes client.
#[derive(Debug)]
pub(crate) enum ClientEvent {
    /// A call ended; without a reply, it timed out.
    CallEnded {
        id: u64,
        reply: Option<Box<Reply>>,
    },
    Watch(Box<WatchEvent>),
    /// The pod controller's report reaches the judge's queue.
    PodReport(Box<NodeRef>, PodReport),
    /// The client's timer fires.
    Poll,
}

/// A change that the watch of Nodes and agent pods delivers.
#[derive(Clone, Debug)]
pub(crate) enum WatchEvent {
    Node(NodeId, Box<NodeSeen>, Routes),
    NodeDeleted(NodeId, NodeRef),
    Pod(NodeId, Option<AgentPod>, Routes),
}

/// An aggregator's request to the API server.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) from: Pid,
    pub(crate) id: u64,
    pub(crate) operation: Operation,
}

/// What a [`Request`] asks for.
#[derive(Clone, Debug)]
pub(crate) enum Operation {
    /// A call of the leader election, with the last seen version of its Lease.
    Elect(ElectionAction, u64),
    Heartbeat(HeartbeatRequest),
    /// A heartbeat request through a Node, with the resourceVersion precondition.
    NodeHeartbeat(NodeRef, u64),
    /// Lists Nodes and agent pods, and starts a watch.
    List,
    GetLease(NodeRef),
    /// Reads a node Lease to learn how often it is renewed.
    SampleLease(NodeRef),
    GetNode(NodeRef),
    Patch {
        decision: Box<Decision>,
        /// The resourceVersion precondition.
        version: u64,
        /// When the decision's evidence began, on the world's clock.
        evidence_began: Moment,
    },
}

/// The API server's reply to an [`Operation`].
#[derive(Clone, Debug)]
pub(crate) enum Reply {
    Elect {
        seen: LeaseSeen,
        version: u64,
        paused: bool,
    },
    Heartbeat {
        accepted: bool,
    },
    /// The Nodes, and the agent pods and routes indexed by node.
    List(Vec<(NodeId, NodeSeen)>, Vec<(Option<AgentPod>, Routes)>),
    Lease(LeaseRead),
    LeaseSample(Look),
    /// The Node and its resourceVersion, if it exists.
    Node(Option<(Box<NodeSeen>, u64)>),
    Patch(WriteOutcome),
}

/// A check of a kubelet's port that is in progress.
#[derive(Clone, Debug)]
pub(crate) struct PortCheck {
    pub(crate) by: Pid,
    pub(crate) purpose: CheckPurpose,
    pub(crate) address: SocketAddr,
    /// The name that the certificate should have.
    pub(crate) node: Option<NodeName>,
    pub(crate) deadline: Moment,
    /// The number of SYNs retransmitted so far.
    pub(crate) retransmits: u32,
}

/// The role that gets the result of a port check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckPurpose {
    /// The verifier, with its token.
    Verifier(u64),
    /// The agent's check of its own node.
    SelfCheck,
}

/// A task of one run of a kubelet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KubeletJob {
    pub(crate) node: NodeId,
    /// The number of times the kubelet had started. Jobs of an earlier start are dropped.
    pub(crate) start: u32,
    pub(crate) task: KubeletTask,
}

/// What a kubelet does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KubeletTask {
    RenewLease,
    /// Computes the Node's status, and writes it if it changed or a report is due.
    ReportStatus,
    /// Reverts the marks of the node's workload pods.
    RevertPods,
    /// Checks whether the status of the agent pod is out of date.
    SyncPod,
    /// Reports the status of an agent pod.
    Echo(PodStatus),
}

/// What a kubelet reports of its agent pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PodStatus {
    /// It numbers the node's successive pods.
    pub(crate) pod: u32,
    /// The generation that the kubelet has observed.
    pub(crate) generation: u64,
    pub(crate) is_stopped: bool,
}
