//! Gathers the data that the checks evaluate.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Event, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{Api, ListParams};
use serde::Deserialize;
use swimlet_cluster::connection::access::Access;
use swimlet_cluster::objects::node_facts::DRAIN_CONDITIONS;
use swimlet_cluster::{Fault, Hold, readable_time};
use tokio::time::sleep;

use super::accounts::Accounts;
use super::admission::Admission;
use super::brief_outages::BriefOutages;
use super::cleaners::Cleaners;
use super::fencing::{FencingFacts, is_taint_of_fencer};
use super::node_leases::{FieldManager, LeaseFacts, written_by_kubelet};
use super::rollouts::{self, BlockedRollout};
use super::workloads::{Workloads, last_seen};
use crate::aggregators::Discovery;
use crate::cluster::{Cluster, LEASE_RECHECK_DELAY};
use crate::down::Down;
use crate::mark_pods;
use crate::objects::ZONE_LABEL;
use crate::overload::Overload;
use crate::pagination;
use swimlet_api::v1;

/// The maximum number of Warning Events shown when no aggregator responds.
const WARNINGS_MAX: usize = 5;
/// The end of a kubelet's `FailedMount` Event while the CA is not published.
const AWAITS_CA: &str = "non-existent config key: ca.crt";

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

/// The input of all checks.
#[derive(Debug, Default)]
pub(super) struct Facts {
    pub(super) namespace: String,
    pub(super) lease_name: String,
    pub(super) server: String,
    pub(super) server_version: String,
    /// The API server's time.
    pub(super) now: Timestamp,
    /// How far its clock is ahead of this machine's.
    pub(super) ahead_s: Option<i64>,
    pub(super) discovery: Discovery,
    /// Whether the leader's Lease changed between two reads; `None` if a read failed.
    pub(super) renewed: Option<bool>,
    /// What keeps the aggregators from leading, if none does.
    pub(super) election_errors: BTreeSet<String>,
    pub(super) overload: Option<Overload>,
    pub(super) nodes: Option<Vec<NodeFacts>>,
    pub(super) verdicts: Option<v1::Verdicts>,
    /// The leader's reports on the nodes that may lack proof of life.
    pub(super) node_reports: Vec<v1::NodeReport>,
    /// `None` if no aggregator returned its view of the nodes.
    pub(super) down: Option<Down>,
    /// The failed nodes that still have Ready pods, from the leader or else from the API server.
    pub(super) pods_pending: Option<Result<Vec<String>, Fault>>,
    /// One response for each aggregator. Older releases return an error.
    pub(super) reverts: Vec<Result<v1::reverts::Reverts, String>>,
    /// The record of incidents. It is empty if it cannot be read, and the error says why.
    pub(super) history: v1::history::History,
    pub(super) history_error: Option<String>,
    pub(super) fencing: FencingFacts,
    /// The DaemonSet's desired and ready agent pods.
    pub(super) agents: Option<(i32, i32)>,
    pub(super) workloads: Workloads,
    pub(super) accounts: Accounts,
    /// The rollouts that wait for nodes which are down; empty if they cannot be read.
    pub(super) blocked_rollouts: Vec<BlockedRollout>,
    /// The Warning Events in swimlet's namespace, newest first. Read only if no aggregator
    /// responds.
    pub(super) warnings: Vec<String>,
    /// The leader's results, or why there are none; `None` if pod-network monitoring is off.
    pub(super) pod_network: Option<Result<v1::network::PodNetwork, String>>,
    /// `None` if the connection cleaners are off.
    pub(super) cleaners: Option<Result<Cleaners, String>>,
    /// `None` if the aggregators do not mark endpoints.
    pub(super) endpoints: Option<Result<v1::endpoints::Endpoints, String>>,
    /// What a mark would hurt; `None` if the pods were not read.
    pub(super) brief_outages: Option<BriefOutages>,
    /// What admission does to heartbeat requests; `None` if no agent pod runs.
    pub(super) admission: Option<Result<Admission, Fault>>,
    /// The webhooks that see swimlet's marks; empty if they cannot be listed.
    pub(super) node_webhooks: Vec<String>,
    pub(super) leases: LeaseFacts,
}

/// The fields of a Node that the checks use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NodeFacts {
    pub(super) name: String,
    pub(super) uid: String,
    pub(super) zone: String,
    pub(super) is_spot: bool,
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

impl Facts {
    /// Gathers all facts. A failed request leaves its fact empty or records the error.
    pub(super) async fn gather(cluster: &Cluster) -> Self {
        let leases: Api<Lease> = Api::namespaced(cluster.client.clone(), &cluster.namespace);
        let sets: Api<DaemonSet> = Api::namespaced(cluster.client.clone(), &cluster.namespace);
        let later = async {
            sleep(LEASE_RECHECK_DELAY).await;
            cluster.call(leases.get(&cluster.lease)).await
        };
        let (node_leases, discovered, admission, fencing, later, nodes, agents, workloads) = tokio::join!(
            LeaseFacts::gather(cluster),
            discover(cluster),
            Admission::gather(cluster),
            FencingFacts::gather(cluster),
            later,
            nodes(cluster),
            cluster.call(sets.get("swimlet-agent")),
            Workloads::gather(cluster),
        );
        let (mut discovery, verdicts, down, brief_outages) = discovered;
        let first = discovery.lease.as_ref().map(|lease| lease.version.clone());
        let later = later.ok().and_then(|lease| lease.metadata.resource_version);
        let renewed = first.zip(later).map(|(first, later)| first != later);
        let is_forbidden = |fault: &Fault| matches!(fault, Fault::Forbidden { .. });
        if nodes.as_ref().is_err_and(is_forbidden) || agents.as_ref().is_err_and(is_forbidden) {
            let missing = cluster.missing_permissions(required_access(cluster)).await;
            discovery.missing_permissions.extend(missing);
        }
        let pods_pending = pods_pending(cluster, verdicts.as_ref()).await;
        let rollouts = rollouts::blocked(cluster, not_ready(nodes.as_deref().ok())).await;
        let history = crate::history::read(cluster, &discovery).await;
        let agents = agents.ok().and_then(|set| set.status);
        let mut facts = Self {
            namespace: cluster.namespace.clone(),
            lease_name: cluster.lease.clone(),
            server: cluster.server.clone(),
            server_version: cluster.version.clone(),
            now: cluster.now(),
            ahead_s: cluster.ahead_s,
            election_errors: super::election::errors(cluster, &discovery).await,
            accounts: Accounts::gather(cluster).await,
            node_reports: super::proof_checks::gather(cluster, &discovery, verdicts.as_ref()).await,
            overload: Overload::of_leader(cluster, &discovery).await,
            pod_network: crate::network::pod_network(cluster, &discovery).await,
            node_webhooks: super::node_webhooks::gather(cluster).await,
            reverts: discovery.query_all(cluster, "reverts").await,
            cleaners: Cleaners::gather(cluster, &discovery).await,
            endpoints: super::endpoints::gather(cluster, &discovery).await,
            leases: node_leases,
            warnings: match discovery.best_status() {
                Some(_) => Vec::new(),
                None => warnings(cluster).await,
            },
            discovery,
            renewed,
            nodes: nodes.ok(),
            verdicts,
            down,
            pods_pending: Some(pods_pending),
            history_error: history.as_ref().err().cloned(),
            history: history.unwrap_or_default().0,
            fencing,
            agents: agents.map(|status| (status.desired_number_scheduled, status.number_ready)),
            blocked_rollouts: rollouts.unwrap_or_default(),
            workloads,
            brief_outages,
            admission: admission.transpose(),
        };
        let down = facts.down_nodes().cloned().collect();
        facts.discovery.attribute_errors_to_down_nodes(&down);
        facts
    }

    /// The nodes that are `Ready=Unknown`, or that the aggregators count as down. Names can repeat.
    pub(super) fn down_nodes(&self) -> impl Iterator<Item = &String> {
        let unknown = self.nodes.iter().flatten().filter(|node| node.unknown);
        let down = self.down.iter().flat_map(|down| &down.all);
        unknown.map(|node| &node.name).chain(down)
    }

    pub(super) fn explain_command(&self, node: &str) -> String {
        format!("swimlet explain {node} -n {}", self.namespace)
    }

    /// Whether the aggregators count the node as down.
    pub(super) fn is_down(&self, node: &str) -> bool {
        self.down
            .as_ref()
            .is_some_and(|down| down.all.contains(node))
    }
}

/// Finds the aggregators, and gathers what depends only on them.
async fn discover(
    cluster: &Cluster,
) -> (
    Discovery,
    Option<v1::Verdicts>,
    Option<Down>,
    Option<BriefOutages>,
) {
    let discovery = Discovery::run(cluster).await;
    let (verdicts, live, brief_outages) = tokio::join!(
        discovery.query_best::<v1::Verdicts>(cluster, "verdicts"),
        discovery.query_best::<v1::live::Update>(cluster, "live"),
        BriefOutages::gather(cluster, &discovery),
    );
    (
        discovery,
        verdicts.ok(),
        live.ok().map(Down::from),
        brief_outages,
    )
}

async fn pods_pending(
    cluster: &Cluster,
    verdicts: Option<&v1::Verdicts>,
) -> Result<Vec<String>, Fault> {
    match verdicts.and_then(|verdicts| verdicts.pods_pending.clone()) {
        Some(nodes) => Ok(nodes),
        None => mark_pods::pending(cluster).await,
    }
}

/// Returns the permissions that `doctor` needs besides those for querying the aggregators.
fn required_access(cluster: &Cluster) -> Vec<Access> {
    vec![
        Access {
            verb: "list",
            group: "",
            resource: "nodes",
            subresource: "",
            namespace: None,
            name: None,
        },
        Access {
            verb: "get",
            group: "apps",
            resource: "daemonsets",
            subresource: "",
            namespace: Some(cluster.namespace.clone()),
            name: None,
        },
    ]
}

/// Lists the Nodes in pages, so that the image lists of thousands of Nodes are never in memory at
/// once.
pub(super) async fn nodes(cluster: &Cluster) -> Result<Vec<NodeFacts>, Fault> {
    let mut nodes = Vec::new();
    let add = |node: NodeObject| nodes.push(node.into());
    pagination::for_each(cluster, "/api/v1/nodes", None, add).await?;
    Ok(nodes)
}

pub(super) async fn warnings(cluster: &Cluster) -> Vec<String> {
    let events: Api<Event> = Api::namespaced(cluster.client.clone(), &cluster.namespace);
    let params = ListParams::default().fields("type=Warning").limit(500);
    let mut events = match cluster.call(events.list(&params)).await {
        Ok(events) => events.items,
        Err(_) => return Vec::new(),
    };
    // Every agent reports this until an aggregator has run, which would hide why none does.
    events.retain(|event| {
        !event
            .message
            .as_ref()
            .is_some_and(|text| text.ends_with(AWAITS_CA))
    });
    events.sort_by_key(|event| std::cmp::Reverse(last_seen(event)));
    let text = |event: Event| {
        let object = event.involved_object.name.unwrap_or_default();
        let reason = event.reason.unwrap_or_default();
        format!("{object}: {reason}: {}", event.message.unwrap_or_default())
    };
    let mut texts: Vec<_> = events.into_iter().map(text).collect();
    texts.dedup();
    texts.truncate(WARNINGS_MAX);
    texts
}

fn not_ready(nodes: Option<&[NodeFacts]>) -> BTreeSet<&str> {
    let down = nodes.into_iter().flatten().filter(|node| !node.ready);
    down.map(|node| node.name.as_str()).collect()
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
        Self {
            has_stale_drain: !node.spec.unschedulable
                && node.status.conditions.iter().any(is_drain),
            is_spot: SPOT_LABELS.iter().any(has_label),
            hold: Hold::among(&node.metadata.annotations),
            ready: ready.is_some_and(|ready| ready.status == "True"),
            unknown: ready.is_some_and(|ready| ready.status == "Unknown"),
            fenced: node.spec.taints.iter().any(is_taint_of_fencer),
            heartbeat: ready.and_then(|ready| ready.last_heartbeat_time.as_ref().map(|at| at.0)),
            reported_at: written_by_kubelet(&node.metadata.managed_fields),
            zone: node.metadata.labels.remove(ZONE_LABEL).unwrap_or_default(),
            name: node.metadata.name,
            uid: node.metadata.uid,
        }
    }
}
