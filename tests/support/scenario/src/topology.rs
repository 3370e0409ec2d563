//! The cluster and network settings of a scenario.

use serde::{Deserialize, Serialize};

use crate::units::{Ppm, Span};

/// The cluster: nodes, zones, aggregators, and how they are set up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Topology {
    /// The number of nodes at the start.
    pub nodes: u32,
    /// The number of zones. Nodes are assigned round-robin, so node `i` is in zone `i % zones`.
    pub zones: u16,
    /// The number of aggregators. The `i`th runs on node `i` next to its agent, so with as many
    /// zones each zone has one.
    pub aggregators: u16,
    /// The judges' profile, which sets the failure threshold.
    pub profile: Profile,
    /// How long after a failure began its Node is marked; 40 s by default. Its replicas do not wait
    /// for that.
    pub node_mark_delay: Span,
    /// The aggregators' setting `heartbeat-requests`.
    pub heartbeat_requests: HeartbeatRequests,
    /// The kubelets' `nodeLeaseDurationSeconds`; zero disables node Leases.
    pub lease: Span,
    /// The kubelets' `nodeStatusReportFrequency`; at least 10 s.
    pub status_report: Span,
    /// The node lifecycle controller's `--node-monitor-grace-period`; zero disables the controller.
    pub in_tree_grace: Span,
    /// Whether the cluster starts already formed or cold.
    pub start: Start,
    /// The number of nodes without an agent. They have the highest indexes.
    pub agentless: u32,
    /// Whether kubelets serve `127.0.0.1:10248/healthz`; `healthzPort: 0` turns it off.
    pub healthz: bool,
    /// Whether kubelets report `status.observedGeneration`, as they do from Kubernetes 1.34.
    pub kubelets_echo: bool,
    /// The number of API servers that run on the first nodes; 0 for a managed control plane. With
    /// `n` of them, the kubelet of node `i` watches through server `i % n`, and each connection of an
    /// aggregator leads to a random one.
    pub api_servers: u16,
    /// The safeguards to disable, for tests that show that each is needed.
    pub without: Vec<Guard>,
}

/// An invalid topology setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TopologyError {
    /// `nodes` is 0 or above [`NODES_MAX`].
    #[error("nodes = {0}: a cluster has 1 to {NODES_MAX} nodes")]
    Nodes(u32),
    /// `zones` is 0 or above the number of nodes.
    #[error("zones = {zones}: there are {nodes} nodes, so it must be 1 to {nodes}")]
    Zones {
        /// The configured number of zones.
        zones: u16,
        /// The configured number of nodes.
        nodes: u32,
    },
    /// `aggregators` is above the number of nodes or [`AGGREGATORS_MAX`].
    #[error(
        "aggregators = {aggregators}: it must be at most {AGGREGATORS_MAX} and at most one per node, and there are {nodes} nodes"
    )]
    Aggregators {
        /// The configured number of aggregators.
        aggregators: u16,
        /// The configured number of nodes.
        nodes: u32,
    },
    /// `agentless` would leave an aggregator's node without an agent.
    #[error(
        "agentless = {agentless}: there are {nodes} nodes, and those that host an aggregator need an agent"
    )]
    Agentless {
        /// The configured number of nodes without an agent.
        agentless: u32,
        /// The configured number of nodes.
        nodes: u32,
    },
    /// `lease` is neither zero nor at least 4 s.
    #[error("lease = {0}: kubelets renew every quarter of it; use at least 4s, or 0s for no Lease")]
    Lease(Span),
    /// `status_report` is shorter than 10 s.
    #[error("status_report = {0}: use at least 10s")]
    StatusReport(Span),
}

/// The maximum number of nodes. The member table has room for this many, plus aggregators and
/// replaced nodes.
pub(crate) const NODES_MAX: u32 = 15_000;
/// The maximum number of aggregators in a topology.
pub(crate) const AGGREGATORS_MAX: u16 = 8;

/// The initial state of a simulated cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Start {
    /// The mesh has converged, every member has its links and baselines, and an aggregator leads.
    #[default]
    Formed,
    /// All processes start at once, and the mesh forms during the run.
    Cold,
}

/// The judge's profile.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Profile {
    /// A failure threshold of 1 s for replicas, and of 4 s for the Node.
    #[default]
    Default,
    /// A failure threshold of 1 s.
    Fast,
    /// A failure threshold of 15 s.
    Cautious,
}

/// Which nodes get heartbeat requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HeartbeatRequests {
    /// All nodes.
    Always,
    /// Only those in enforce mode.
    Auto,
}

/// A safeguard or judge rule that a topology can disable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Guard {
    /// Lifeguard's local health in the mesh.
    LocalHealth,
    /// Indirect probes by other observers before a member reports a failure.
    IndirectProbes,
    /// Reports from several distinct members before a Down state and before a decision.
    DistinctAccusers,
    /// Active verification before a decision.
    Verification,
    /// A failed check counts only on a path that has worked before.
    Baseline,
    /// The quorum circuit breaker, for a leader that sees half of the nodes or fewer.
    BrakeMinority,
    /// A pool's limit on marked nodes.
    BrakeShare,
    /// The zone-confirmation circuit breaker: every zone must confirm when many nodes fail at once.
    BrakeGraded,
    /// Witnesses mark a silent host after the failure threshold.
    Unreachable,
    /// A node without proof of life is marked after the grace period.
    NoProof,
    /// A silent host without witnesses is marked before the grace period ends.
    NoWitness,
    /// A host that is silent for the grace period is marked although requests fail.
    SilentHost,
    /// A kubelet that is dead or hung for the grace period is marked although requests fail.
    DeadPort,
    /// Nodes that peers cannot check are marked by their heartbeats alone.
    HeartbeatsExpired,
    /// Evidence from only one path is weak.
    OnePath,
    /// Evidence is weak while other suspects are alive.
    OthersLive,
    /// Evidence is weak just after the kubelet reverted a mark.
    CameBack,
    /// Evidence is weak if several nodes fail at once and this one cannot be asked.
    ManyAtOnce,
    /// Many nodes that lack proof of life together are not marked.
    SharedCause,
    /// A hold or a pause stops marks.
    Operator,
    /// A host that falls silent after it announced a shutdown is marked without a silent kubelet.
    Shutdown,
}

/// The network between hosts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Network {
    /// The one-way latency between two hosts in the same zone.
    pub within: Latency,
    /// The one-way latency between two zones.
    pub between: Latency,
    /// The probability that a packet is lost, in each direction.
    pub loss: Ppm,
    /// The probability that a packet is duplicated.
    pub duplicate: Ppm,
    /// The probability that a packet is reordered, by a delay of up to 20 ms.
    pub reorder: Ppm,
    /// Largest UDP payload that arrives, in bytes.
    pub mtu: u16,
    /// The one-way latency between an aggregator or kubelet and the API server.
    pub api: Latency,
    /// The delay until a Node change reaches a watch, in addition to network latency.
    pub watch_lag: Span,
}

/// A one-way latency distribution: uniform between `min` and `max`, with stragglers up to `tail`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Latency {
    /// The minimum latency.
    pub min: Span,
    /// The maximum latency of packets that are not stragglers.
    pub max: Span,
    /// The maximum latency of stragglers.
    #[serde(default)]
    pub tail: Span,
    /// The probability that a packet is a straggler.
    #[serde(default)]
    pub straggle: Ppm,
}

impl Default for Topology {
    fn default() -> Self {
        Self {
            nodes: 20,
            zones: 3,
            aggregators: 3,
            profile: Profile::Default,
            node_mark_delay: Span::from_secs(swimlet_judge::DEFAULT_NODE_MARK_DELAY.as_secs()),
            heartbeat_requests: HeartbeatRequests::Always,
            lease: Span::from_secs(40),
            status_report: Span::from_secs(300),
            in_tree_grace: Span::ZERO,
            start: Start::Formed,
            agentless: 0,
            healthz: true,
            kubelets_echo: true,
            api_servers: 0,
            without: Vec::new(),
        }
    }
}

impl Default for Network {
    fn default() -> Self {
        Self {
            within: Latency::even(Span::from_micros(100), Span::from_micros(400)),
            between: Latency {
                min: Span::from_micros(400),
                max: Span::from_millis(2),
                tail: Span::from_millis(60),
                straggle: Ppm::percent(1),
            },
            loss: Ppm::ZERO,
            duplicate: Ppm::ZERO,
            reorder: Ppm::ZERO,
            mtu: 1_452,
            api: Latency {
                min: Span::from_millis(1),
                max: Span::from_millis(4),
                tail: Span::from_millis(100),
                straggle: Ppm::percent(1),
            },
            watch_lag: Span::from_millis(5),
        }
    }
}

impl Topology {
    /// Validates the topology.
    ///
    /// # Errors
    /// The first invalid setting.
    pub fn check(&self) -> Result<(), TopologyError> {
        let Self {
            nodes,
            zones,
            aggregators,
            agentless,
            lease,
            status_report,
            ..
        } = *self;
        if !(1..=NODES_MAX).contains(&nodes) {
            return Err(TopologyError::Nodes(nodes));
        }
        if zones == 0 || u32::from(zones) > nodes {
            return Err(TopologyError::Zones { zones, nodes });
        }
        if aggregators > AGGREGATORS_MAX || u32::from(aggregators) > nodes {
            return Err(TopologyError::Aggregators { aggregators, nodes });
        }
        if agentless > nodes - u32::from(aggregators) {
            return Err(TopologyError::Agentless { agentless, nodes });
        }
        if lease != Span::ZERO && lease < Span::from_secs(4) {
            return Err(TopologyError::Lease(lease));
        }
        if status_report < Span::from_secs(10) {
            return Err(TopologyError::StatusReport(status_report));
        }
        Ok(())
    }
}

impl Latency {
    /// Creates a uniform distribution between `min` and `max`, without stragglers.
    #[must_use]
    pub const fn even(min: Span, max: Span) -> Self {
        Self {
            min,
            max,
            tail: Span::ZERO,
            straggle: Ppm::ZERO,
        }
    }
}
