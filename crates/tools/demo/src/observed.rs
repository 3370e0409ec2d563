//! The observed state of the cluster during an incident.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_api::v1;
use swimlet_judge::Verdict;

use super::snapshot::Snapshot;

/// The result of the latest poll, and the marks so far.
#[derive(Default)]
pub(super) struct Observed {
    pub(super) snapshot: Snapshot,
    /// The name of the most recent leader.
    pub(super) leader: String,
    /// The leader's verdict for every node. It keeps its last value while there is no leader.
    pub(super) verdicts: v1::Verdicts,
    /// The first step's marks, by node.
    pub(super) marked_replicas: BTreeMap<String, ReplicaMark>,
    /// The second step's marks, by node.
    pub(super) marked: BTreeMap<String, Mark>,
    /// Selected lines from the latest read of the leader's `/metrics`.
    pub(super) metrics: Vec<String>,
}

/// The history of `Ready=Unknown` on one Node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Mark {
    pub(super) reason: String,
    /// The time from the preceding fault to the first mark.
    pub(super) after: Duration,
    /// How often the node was marked.
    pub(super) count: u32,
}

/// The history of NotReady on one node's replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ReplicaMark {
    /// The time from the preceding fault to the first mark.
    pub(super) after: Duration,
    /// How often the replica was marked.
    pub(super) count: u32,
}

impl Observed {
    pub(super) fn has_verdict(&self, node: &str, verdict: Verdict) -> bool {
        let entry = self.verdicts.nodes.iter().find(|entry| entry.name == node);
        entry.is_some_and(|entry| entry.verdict == verdict.as_str())
    }

    /// Whether the node's replica is in its Service.
    pub(super) fn has_ready_replica(&self, node: &str) -> bool {
        self.snapshot.replicas.contains(node)
    }

    /// Whether the node and its replica are Ready.
    pub(super) fn is_serving(&self, node: &str) -> bool {
        self.snapshot.status(node) == "True" && self.has_ready_replica(node)
    }

    /// Whether the node is marked, and its pods are out of their Services.
    pub(super) fn is_marked_with_pods(&self, node: &str) -> bool {
        self.snapshot.status(node) == "Unknown" && !self.snapshot.serving.contains(node)
    }
}
