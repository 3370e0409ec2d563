//! The policies, workloads and other settings of a scenario.

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use crate::NodeId;
use crate::topology::{Profile, Topology};
use crate::units::Span;

/// Something that an operator has set up for a part of the run. It does not count as a fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Setting {
    /// When it begins, from the start of the run.
    #[serde(default)]
    pub at: Span,
    /// Its duration; `None` lasts until the end of the run.
    #[serde(rename = "for")]
    pub lasts: Option<Span>,
    /// The nodes that it applies to; `None` for all, including those that join.
    pub nodes: Option<Vec<u32>>,
    /// What is set up.
    pub what: Feature,
}

/// What a [`Setting`] sets up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Feature {
    /// A `NodeLivenessPolicy`. A node with several gets the most cautious values, and every limit.
    Pool(Pool),
    /// A database pod on each node. Without `nodes` the pods cannot be listed, so every node waits.
    Database,
    /// A fail-open admission webhook on the nodes' agent pods, which delays heartbeat requests.
    Webhook {
        /// The time that it takes for each request.
        latency: Span,
    },
    /// A further Service, which selects the first replica of each of these nodes.
    Service {
        /// Whether it has `internalTrafficPolicy: Local`.
        #[serde(default)]
        node_local: bool,
    },
    /// The readiness probe of that replica fails on these nodes.
    FailingProbe,
    /// An admission webhook on the statuses of these nodes' workload pods. It applies only to swimlet's patches.
    PodWebhook {
        /// The time that it takes for each patch.
        #[serde(default)]
        latency: Span,
        /// Whether it then denies the patch.
        #[serde(default)]
        denies: bool,
    },
    /// An agent image that cannot be pulled. An agent that stops on these nodes does not start again
    /// until the setting ends, and its pod's status says so. Without it, that status stays running.
    FailingPull {
        /// Whether the pull hangs. The kubelet then echoes nothing through the pod.
        hangs: bool,
    },
    /// An admission policy that denies heartbeat requests through these Nodes, as that of 0.2.0 does.
    NodeRequestsDenied,
    /// The kubelets of these nodes use an API server that is slower than the others.
    SlowApiServer {
        /// How much later they answer a heartbeat request.
        by: Span,
    },
    /// The API server rejects these kubelets' requests at the priority level `system`: pod statuses and the
    /// reviews of the proof check. Leases and Node statuses have the level `node-high`, and pass.
    Throttled,
    /// The kubelets' `nodeStatusUpdateFrequency`. A long one also stands for a hung runtime.
    StatusLoop {
        /// The time between two comparisons of the Node's status with the kubelet's.
        period: Span,
    },
    /// The loop in which the kubelets revert the marks of their pods. Its period is 10 s, like that of the
    /// status loop, and a longer one lets the Node come first.
    PodLoop {
        /// The time between two comparisons of the pods' statuses with the kubelet's.
        period: Span,
    },
    /// A CPU limit for each aggregator on these nodes. Of several, the lowest applies.
    AggregatorCpu {
        /// The limit, where 1,000 is one core.
        millicores: NonZeroU32,
    },
    /// The agents of these nodes share one pool of CPU time, as on an overcommitted hypervisor. Of
    /// several sizes, the lowest applies.
    SharedCpu {
        /// The size of the pool, where 1,000 is one core.
        millicores: NonZeroU32,
    },
    /// Each aggregator's event queue is full whenever a sign of life of these nodes arrives. It drops that
    /// event, and tells the judge whose it was.
    DroppedSignsOfLife,
    /// A fencer that proves machines off. It never cuts their power.
    Fencer {
        /// The time from a power reading until its report reaches the leader.
        latency: Span,
    },
    /// The aggregators' setting `liveness-source=external`, for all nodes. An aggregator keeps it until it
    /// restarts.
    DeclaredExternal,
}

/// The values of a `NodeLivenessPolicy`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Pool {
    /// Whether the pool is in observe mode.
    pub observe: bool,
    /// Replaces the topology's profile.
    pub profile: Option<Profile>,
    /// Replaces the topology's node mark delay.
    pub node_mark_delay: Option<Span>,
    /// How many nodes may be marked before further marks wait for a silent kubelet.
    pub max_marked: Option<u32>,
}

impl Setting {
    /// Creates a setting for all nodes and the whole run.
    #[must_use]
    pub const fn new(what: Feature) -> Self {
        Self {
            at: Span::ZERO,
            lasts: None,
            nodes: None,
            what,
        }
    }

    /// Returns whether it applies to this node.
    #[must_use]
    pub fn selects(&self, node: NodeId) -> bool {
        self.nodes
            .as_ref()
            .is_none_or(|nodes| nodes.contains(&node.0))
    }

    pub(crate) fn error(&self, topology: &Topology, run_ends: Span) -> Option<String> {
        if self.at >= run_ends {
            return Some(format!("at = {}: the run ends at {run_ends}", self.at));
        }
        if let Feature::StatusLoop { period } | Feature::PodLoop { period } = self.what
            && period == Span::ZERO
        {
            return Some("period = 0s: a loop needs a longer period".to_owned());
        }
        let count = topology.nodes;
        let unknown = self.nodes.iter().flatten().find(|node| **node >= count)?;
        Some(format!(
            "node {unknown}: there are {count} nodes at the start, counted from 0"
        ))
    }
}
