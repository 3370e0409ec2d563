//! Lists the Nodes, and keeps only the fields that the checks use.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{NodeAddress, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::Deserialize;
use swimlet_kube_io::{AGENTLESS_LABELS, DRAIN_CONDITIONS, Fault, Hold, readable_time};

use super::fencing::is_taint_of_fencer;
use super::node_leases::{FieldManager, written_at};
use crate::cluster::Cluster;
use crate::objects::ZONE_LABEL;
use crate::pagination;

const CLUSTER_API_ANNOTATION: &str = "cluster.x-k8s.io/machine";
const HEARTBEAT_FIELD: &str = r#"/f:status/f:conditions/k:{"type":"Ready"}/f:lastHeartbeatTime"#;

/// The labels of nodes that a cloud can reclaim. The aggregators' node affinity has the same list.
pub(super) const SPOT_LABELS: [(&str, &str); 7] = [
    ("karpenter.sh/capacity-type", "spot"),
    ("eks.amazonaws.com/capacityType", "SPOT"),
    ("cloud.google.com/gke-spot", "true"),
    ("cloud.google.com/gke-preemptible", "true"),
    ("kubernetes.azure.com/priority", "spot"),
    ("kubernetes.azure.com/scalesetpriority", "spot"),
    ("node.kubernetes.io/lifecycle", "spot"),
];

/// The fields of a Node that the checks use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NodeFacts {
    pub(super) name: String,
    pub(super) uid: String,
    pub(super) zone: String,
    /// Its first InternalIP, which its agent uses; `None` if a label excludes it from running one.
    pub(super) agent_address: Option<String>,
    pub(super) is_spot: bool,
    pub(super) is_of_cluster_api: bool,
    pub(super) hold: Option<Hold>,
    pub(super) ready: bool,
    /// Whether its Ready condition is Unknown.
    pub(super) unknown: bool,
    /// Whether it has the fencer's taint.
    pub(super) fenced: bool,
    /// Whether it has a drain condition although it is not cordoned.
    pub(super) has_stale_drain: bool,
    /// `lastHeartbeatTime` of its Ready condition, by the node's clock.
    pub(super) heartbeat: Option<Timestamp>,
    /// When its kubelet last reported, by the API server's clock, where that has recorded it.
    pub(super) reported_at: Option<Timestamp>,
}

impl NodeFacts {
    pub(super) fn is_held(&self, now: Timestamp) -> bool {
        self.hold.as_ref().is_some_and(|hold| hold.stands(now))
    }
}

/// Lists the Nodes in pages, so that the image lists of thousands of Nodes are never in memory at
/// once.
pub(super) async fn list(cluster: &Cluster) -> Result<Vec<NodeFacts>, Fault> {
    let mut nodes = Vec::new();
    let add = |node: NodeObject| nodes.push(node.into());
    pagination::for_each(cluster, "/api/v1/nodes", None, add).await?;
    Ok(nodes)
}

#[derive(Deserialize)]
struct NodeObject {
    metadata: Metadata,
    #[serde(default)]
    spec: NodeSpec,
    #[serde(default)]
    status: NodeStatus,
}

#[derive(Default, Deserialize)]
struct NodeSpec {
    #[serde(default)]
    taints: Vec<Taint>,
    #[serde(default)]
    unschedulable: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    name: String,
    #[serde(default)]
    uid: String,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
    #[serde(default)]
    managed_fields: Vec<FieldManager>,
}

#[derive(Default, Deserialize)]
struct NodeStatus {
    #[serde(default)]
    conditions: Vec<Condition>,
    #[serde(default)]
    addresses: Vec<NodeAddress>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Condition {
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    status: String,
    #[serde(default, deserialize_with = "readable_time")]
    last_heartbeat_time: Option<Time>,
}

impl From<NodeObject> for NodeFacts {
    fn from(mut node: NodeObject) -> Self {
        let ready = node
            .status
            .conditions
            .iter()
            .find(|condition| condition.kind == "Ready");
        let has_label = |(key, value): &(&str, &str)| {
            node.metadata
                .labels
                .get(*key)
                .is_some_and(|set| set == value)
        };
        let is_drain = |condition: &Condition| {
            let mut kinds = DRAIN_CONDITIONS.iter();
            condition.status == "True" && kinds.any(|kind| condition.kind == kind.as_str())
        };
        let mut addresses = node.status.addresses.iter();
        let internal = addresses.find(|entry| entry.type_ == "InternalIP");
        let is_agentless = AGENTLESS_LABELS.iter().any(has_label);
        Self {
            agent_address: (internal.filter(|_| !is_agentless)).map(|entry| entry.address.clone()),
            has_stale_drain: !node.spec.unschedulable
                && node.status.conditions.iter().any(is_drain),
            is_spot: SPOT_LABELS.iter().any(has_label),
            is_of_cluster_api: node
                .metadata
                .annotations
                .contains_key(CLUSTER_API_ANNOTATION),
            hold: Hold::among(&node.metadata.annotations),
            ready: ready.is_some_and(|ready| ready.status == "True"),
            unknown: ready.is_some_and(|ready| ready.status == "Unknown"),
            fenced: node.spec.taints.iter().any(is_taint_of_fencer),
            heartbeat: ready.and_then(|ready| ready.last_heartbeat_time.as_ref().map(|at| at.0)),
            reported_at: written_at(&node.metadata.managed_fields, HEARTBEAT_FIELD),
            zone: node.metadata.labels.remove(ZONE_LABEL).unwrap_or_default(),
            name: node.metadata.name,
            uid: node.metadata.uid,
        }
    }
}
