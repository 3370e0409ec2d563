//! `/v1/network`: faults of the pod network, and loss and round-trip time of both networks.

use serde::{Deserialize, Serialize};

/// `/v1/network`: what one aggregator knows about the pod network and the host network.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Network {
    /// The aggregator that responded.
    pub told_by: String,
    /// Whether that aggregator is the leader.
    pub leads: bool,
    /// Null on a standby, and if pod-network monitoring is off.
    pub pod_network: Option<PodNetwork>,
    /// Packets from this aggregator's host to the agents it is connected to. QUIC detects a loss
    /// only when a later packet is acknowledged, so a path that is down shows no loss.
    pub host_network: PathTable,
}

/// The results of the probe pods.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PodNetwork {
    /// Confirmed faults: those of the cluster first, then of nodes, then of pairs.
    pub findings: Vec<Finding>,
    /// Probe pods that are running or fail to start.
    pub pods: u64,
    /// Pods with a recent report.
    pub reporting: u64,
    /// The first 100 nodes whose pod is overdue with its report.
    pub silent: Vec<String>,
    /// The first 100 nodes whose pod reports through the node's agent.
    pub relayed: Vec<String>,
    /// Round trips between probe pods.
    pub paths: PathTable,
}

/// A confirmed fault of the pod network.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Finding {
    /// Unreachable, NoDirectPath or MtuBlackHole.
    pub kind: String,
    /// cluster, node or pair.
    pub scope: String,
    /// The affected node or pair; empty for the cluster.
    pub nodes: Vec<String>,
    /// The age of the finding.
    pub since_ms: u64,
    /// The finding in words.
    pub summary: String,
}

/// Loss and round-trip time over the last 5 to 10 minutes. Worst means by loss, then by round-trip
/// time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PathTable {
    /// From one zone to another. The zone of nodes without one is empty.
    pub zones: Vec<PathQuality>,
    /// The worst 10 nodes, the worst first.
    pub worst_nodes: Vec<NodeQuality>,
    /// The worst 10 paths from one node to another, the worst first.
    pub worst_pairs: Vec<PathQuality>,
}

/// The path from one zone or node to another.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PathQuality {
    /// The sending zone or node.
    pub from: String,
    /// The receiving zone or node.
    pub to: String,
    /// What was measured.
    pub quality: Quality,
}

/// All paths from and to one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NodeQuality {
    /// The Node's name.
    pub node: String,
    /// What was measured.
    pub quality: Quality,
}

/// Loss and round-trip time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Quality {
    /// Packets sent.
    pub sent: u64,
    /// Packets lost.
    pub lost: u64,
    /// The mean round-trip time in milliseconds; null if none was measured.
    pub rtt_ms: Option<f64>,
}

impl Quality {
    /// The share of packets lost, from 0 to 1; `None` if none was sent.
    #[must_use]
    pub fn loss(&self) -> Option<f64> {
        (self.sent > 0).then(|| self.lost.min(self.sent) as f64 / self.sent as f64)
    }

    /// Adds up several measurements. Round-trip times are weighted by the packets that arrived.
    pub fn total(parts: impl IntoIterator<Item = Self>) -> Self {
        let mut total = Self::default();
        let (mut weights, mut weighted_ms) = (0.0, 0.0);
        for part in parts {
            total.sent = total.sent.saturating_add(part.sent);
            total.lost = total.lost.saturating_add(part.lost);
            if let Some(rtt_ms) = part.rtt_ms {
                let weight = part.sent.saturating_sub(part.lost).max(1) as f64;
                weights += weight;
                weighted_ms += weight * rtt_ms;
            }
        }
        total.rtt_ms = (weights > 0.0).then(|| weighted_ms / weights);
        total
    }
}
