//! The faults that scenario files can inject.
//!
//! Most faults have a duration. When it ends, the fault is undone on exactly the nodes that it hit.

use serde::{Deserialize, Serialize};

use crate::units::{Ppm, Span};

/// Which nodes a fault hits.
///
/// `random` and `share` are drawn for each fault from the world's seed, among the nodes that host
/// no aggregator. They prefer nodes that no earlier fault has hit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// Every node.
    #[default]
    All,
    /// The nodes with these indexes.
    Nodes(Vec<u32>),
    /// All nodes except those with these indexes.
    Except(Vec<u32>),
    /// This many random nodes that host no aggregator.
    Random(u32),
    /// This fraction of all nodes, drawn from those that host no aggregator.
    Share(Ppm),
    /// Every node of a zone.
    Zone(u16),
    /// The node that hosts the leading aggregator.
    LeaderHost,
    /// Every node in the leader's zone.
    LeaderZone,
    /// The leader's host and enough other nodes to make up this fraction of the cluster: the
    /// leader's side of a partition.
    LeaderWith(Ppm),
    /// The nodes that host an aggregator.
    AggregatorHosts,
    /// The nodes that host an aggregator that does not lead.
    FollowerHosts,
}

/// Which processes of a node a fault hits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Part {
    /// The whole machine, with all its processes.
    #[default]
    Host,
    /// The agent process.
    Agent,
    /// The aggregator, where there is one.
    Aggregator,
    /// The kubelet process.
    Kubelet,
}

/// The destination port that a network fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Port {
    /// The mesh's UDP ports.
    Mesh,
    /// The kubelet's TCP port.
    Kubelet,
    /// The API server.
    Api,
}

/// How a firewall blocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Block {
    /// Drops packets silently.
    #[default]
    Drop,
    /// Rejects packets with a TCP reset or an ICMP message, which a prober cannot tell from a
    /// refusal by the host.
    Reject,
}

/// The state of a simulated kubelet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KubeletState {
    /// The kubelet works normally.
    Running,
    /// The kubelet was killed. Its ports refuse connections, and it sends no heartbeats.
    Dead,
    /// The kubelet hangs. The kernel accepts connections, but the kubelet neither answers nor sends
    /// heartbeats.
    Hung,
}

/// The identity with which a crashed node comes back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Return {
    /// The node keeps its Node object and address.
    #[default]
    Same,
    /// The node keeps its Node object and gets a new address.
    OtherAddress,
    /// The node registers a new Node object with the same name, a new UID and a new address.
    Replaced,
}

/// A failure, or an operation on the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Fault {
    /// The hosts lose power. They boot when the fault ends.
    Crash {
        /// The nodes that lose power.
        target: Target,
        /// The identity with which the nodes come back.
        #[serde(default)]
        returns: Return,
    },
    /// Processes are suspended until the fault ends. Their packets queue in the sockets.
    Freeze {
        /// The nodes whose processes are frozen.
        target: Target,
        /// The processes to freeze on each node.
        #[serde(default)]
        part: Part,
    },
    /// The host stalls: all packets to and from it are delayed while its timers keep running, and
    /// are then released. This is the anomaly of the Lifeguard paper (arXiv 1707.00788 §V).
    Sick {
        /// The nodes whose packets are delayed.
        target: Target,
        /// How long packets are delayed at a time; zero for the whole fault.
        #[serde(default)]
        held: Span,
        /// How long packets flow normally between two delays.
        #[serde(default)]
        free: Span,
    },
    /// The mesh process needs a fixed CPU time for each packet.
    Slow {
        /// The nodes whose mesh process is slowed.
        target: Target,
        /// CPU time of one packet.
        per_packet: Span,
    },
    /// The mesh process is throttled to a fraction of one CPU, in 100 ms periods as with cgroups.
    Starve {
        /// The nodes whose mesh process is throttled.
        target: Target,
        /// The CPU quota, as a fraction of one CPU.
        quota: Ppm,
    },
    /// The kubelet fails. It restarts when the fault ends.
    Kubelet {
        /// The nodes whose kubelet fails.
        target: Target,
        /// The kubelet's state during the fault.
        state: KubeletState,
        /// Whether the kubelet restarts without its health endpoint on port 10248.
        #[serde(default)]
        drops_healthz: bool,
    },
    /// A swimlet process exits. It starts again when the fault ends.
    Stop {
        /// The nodes on which the process exits.
        target: Target,
        /// The processes that exit: the agent, the aggregator or both.
        part: Part,
        /// Whether the process leaves the mesh gracefully.
        #[serde(default)]
        goodbye: bool,
        /// The period over which the exits are spread; zero stops all at once.
        #[serde(default)]
        over: Span,
    },
    /// The agent is in a crash loop.
    RestartLoop {
        /// The nodes whose agent restarts.
        target: Target,
        /// The time from one start to the next.
        every: Span,
        /// How long it runs each time.
        up: Span,
    },
    /// A rolling restart of all agents, each of which leaves gracefully.
    Roll {
        /// The fraction of agents restarted in each batch.
        at_once: Ppm,
        /// How long each agent is down.
        down: Span,
    },
    /// The wall clock steps, which affects member generations and heartbeat timestamps.
    ClockStep {
        /// The nodes whose wall clock steps.
        target: Target,
        /// The size of the step.
        by: Span,
        /// Whether the clock steps backwards.
        #[serde(default)]
        back: bool,
    },
    /// A firewall blocks packets from some nodes to others.
    Cut {
        /// The source nodes of the blocked packets.
        from: Target,
        /// The destination nodes of the blocked packets; ignored for [`Port::Api`].
        #[serde(default)]
        to: Target,
        /// The ports that are blocked.
        ports: Vec<Port>,
        /// Whether the reverse direction is blocked too.
        #[serde(default)]
        both: bool,
        /// Whether packets are dropped or rejected.
        #[serde(default)]
        block: Block,
    },
    /// A network partition separates the target nodes from all others.
    Partition {
        /// The nodes on one side of the partition.
        target: Target,
        /// The ports that are blocked between the two sides.
        ports: Vec<Port>,
    },
    /// Packets are lost on some paths, in addition to what the network loses.
    Loss {
        /// The source nodes of the lossy paths.
        from: Target,
        /// The destination nodes of the lossy paths.
        #[serde(default)]
        to: Target,
        /// The probability that a packet is lost.
        rate: Ppm,
        /// Whether the reverse direction loses packets too.
        #[serde(default)]
        both: bool,
    },
    /// Any packet on the network may be lost, duplicated or reordered.
    Weather {
        /// The probability that a packet is lost.
        #[serde(default)]
        loss: Ppm,
        /// The probability that a packet is duplicated.
        #[serde(default)]
        duplicate: Ppm,
        /// The probability that a packet is reordered.
        #[serde(default)]
        reorder: Ppm,
    },
    /// Network cards drop large UDP packets in both directions.
    Mtu {
        /// The nodes with the reduced MTU.
        target: Target,
        /// The largest UDP payload that passes, in bytes.
        bytes: u16,
    },
    /// The API server does not answer.
    ApiDown,
    /// The API server responds slowly.
    ApiSlow {
        /// The latency added to each request.
        by: Span,
    },
    /// Watches deliver changes late.
    WatchLag {
        /// The delay added to each watch event.
        by: Span,
    },
    /// New nodes join.
    Join {
        /// The number of nodes that join.
        count: u32,
        /// The period over which the joins are spread.
        #[serde(default)]
        over: Span,
        /// The first new node reuses the address of this node, whose Node object remains.
        #[serde(default)]
        address_of: Option<u32>,
    },
    /// The autoscaler removes nodes. It adds a deletion taint, and later deletes the machine and
    /// its Node object.
    Remove {
        /// The nodes to remove.
        target: Target,
        /// The time from the deletion taint to the removal.
        #[serde(default)]
        grace: Span,
    },
    /// An agent falsely reports every direct probe, indirect probe and verification as failed.
    Liar {
        /// The nodes whose agents send false reports.
        target: Target,
    },
    /// An operator sets `swimlet.dev/pause` on the leader Lease.
    Pause,
    /// An operator sets `swimlet.dev/hold` on Nodes.
    Hold {
        /// The nodes that get the annotation.
        target: Target,
    },
    /// Heartbeat requests are denied, as by an admission webhook that is down.
    RequestsDenied,
    /// Kubelets miss changes of their pods, as with a dead connection or a throttled status client.
    DeafWatch {
        /// The nodes whose kubelets do not echo.
        target: Target,
    },
    /// Kubelets answer 401 to the token of the proof check, as after it expired, its signing key was
    /// rotated or its ServiceAccount was deleted.
    TokenRejected {
        /// The nodes whose proof check fails.
        target: Target,
    },
    /// A graceful node shutdown. The kubelet reports `Ready=False`, ends its pods and rejects new
    /// ones. When the fault ends, the host boots, or the shutdown is cancelled if it still has power.
    Shutdown {
        /// The nodes that shut down. One whose kubelet does not work ignores the fault.
        target: Target,
        /// The time from the announcement until swimlet's pods end.
        grace: Span,
        /// The time from then until the power goes. The kubelet exits halfway through it. Without
        /// it the shutdown is stuck, and the kubelet keeps running.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        halt: Option<Span>,
    },
}

impl Fault {
    /// Returns the nodes that the fault targets (the source nodes for `Cut` and `Loss`), or `None`
    /// if it has no target.
    #[must_use]
    pub const fn target(&self) -> Option<&Target> {
        match self {
            Self::Crash { target, .. }
            | Self::Freeze { target, .. }
            | Self::Sick { target, .. }
            | Self::Slow { target, .. }
            | Self::Starve { target, .. }
            | Self::Kubelet { target, .. }
            | Self::Stop { target, .. }
            | Self::RestartLoop { target, .. }
            | Self::ClockStep { target, .. }
            | Self::Partition { target, .. }
            | Self::Mtu { target, .. }
            | Self::Remove { target, .. }
            | Self::Shutdown { target, .. }
            | Self::Liar { target }
            | Self::DeafWatch { target }
            | Self::TokenRejected { target }
            | Self::Hold { target } => Some(target),
            Self::Cut { from, .. } | Self::Loss { from, .. } => Some(from),
            Self::Roll { .. }
            | Self::Weather { .. }
            | Self::ApiDown
            | Self::ApiSlow { .. }
            | Self::WatchLag { .. }
            | Self::Join { .. }
            | Self::RequestsDenied
            | Self::Pause => None,
        }
    }
}
