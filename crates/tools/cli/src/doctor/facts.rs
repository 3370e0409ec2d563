//! Gathers the data that the checks evaluate.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::Api;
use swimlet_kube_io::{Access, Fault};
use tokio::time::sleep;

use super::accounts::Accounts;
use super::admission::Admission;
use super::brief_outages::BriefOutages;
use super::cleaners::Cleaners;
use super::fencing::FencingFacts;
use super::installer::Installer;
use super::node_leases::LeaseFacts;
use super::nodes::{self, NodeFacts};
use super::pod_admission::PodAdmission;
use super::proof_checks::failing_check;
use super::rollouts::{self, BlockedRollout};
use super::status_loops::StatusLoops;
use super::workloads::Workloads;
use super::{agent_errors, events};
use crate::aggregators::Discovery;
use crate::backstop::{self, Backstop};
use crate::cluster::{Cluster, LEASE_RECHECK_DELAY};
use crate::down::{Down, is_cut_off};
use crate::mark_pods;
use crate::overload::Overload;
use swimlet_api::v1;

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
    /// One response for each aggregator.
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
    /// What a few of the agents that do not work have logged, by their node.
    pub(super) agent_errors: BTreeMap<String, String>,
    /// The leader's results, or why there are none; `None` if pod-network monitoring is off.
    pub(super) pod_network: Option<Result<v1::network::PodNetwork, String>>,
    /// `None` if the connection cleaners are off.
    pub(super) cleaners: Option<Result<Cleaners, String>>,
    /// `None` if the aggregators do not mark endpoints.
    pub(super) endpoints: Option<Result<v1::endpoints::Endpoints, String>>,
    /// `None` if no aggregator returned it, as in older releases.
    pub(super) workload_access: Option<v1::workloads::Workloads>,
    /// What a mark would hurt; `None` if the pods were not read.
    pub(super) brief_outages: Option<BriefOutages>,
    pub(super) status_loops: StatusLoops,
    /// What admission does to heartbeat requests; `None` if no agent pod runs.
    pub(super) admission: Option<Result<Admission, Fault>>,
    /// The webhooks that see swimlet's marks; empty if they cannot be listed.
    pub(super) node_webhooks: Vec<String>,
    pub(super) pod_admission: PodAdmission,
    pub(super) leases: LeaseFacts,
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
            nodes::list(cluster),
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
            pod_admission: PodAdmission::gather(cluster).await,
            reverts: discovery.query_all(cluster, "reverts").await,
            cleaners: Cleaners::gather(cluster, &discovery).await,
            endpoints: super::endpoints::gather(cluster, &discovery).await,
            workload_access: discovery.query_best(cluster, "workloads").await.ok(),
            leases: node_leases,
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
            ..Self::default()
        };
        facts.gather_causes(cluster).await;
        facts.status_loops = facts.gather_status_loops(cluster).await;
        facts
    }

    async fn gather_status_loops(&self, cluster: &Cluster) -> StatusLoops {
        // The kubelet of a node that is down would only let the request time out.
        let nodes = self.nodes.iter().flatten();
        let nodes = nodes.filter(|node| node.ready && !self.is_down(&node.name));
        let nodes = Vec::from_iter(nodes.map(|node| node.name.as_str()));
        StatusLoops::gather(cluster, &self.discovery, nodes).await
    }

    /// Adds what is known about the aggregators and the agents that do not work.
    pub(super) async fn gather_causes(&mut self, cluster: &Cluster) {
        let down = self.down_nodes().cloned().collect();
        self.discovery.attribute_errors_to_down_nodes(&down);
        let status = self.discovery.best_status();
        if status.is_none() {
            self.warnings = events::warnings(cluster, None).await;
        }
        let reports = self.node_reports.iter();
        let failing = reports.filter(|report| failing_check(report).is_some());
        let failing = failing.filter_map(|report| report.standing.as_ref());
        let watched = self.verdicts.iter().flat_map(|verdicts| &verdicts.nodes);
        let cut_off = watched.filter(|node| is_cut_off(node));
        let silent = status
            .iter()
            .flat_map(|status| &status.nodes.without_agent_names);
        let nodes = silent
            .chain(cut_off.chain(failing).map(|node| &node.name))
            .chain(&self.workloads.unready_agents)
            .filter(|node| !down.contains(*node));
        let errors = agent_errors::gather(cluster, &self.workloads.agent_pods, nodes).await;
        self.agent_errors = errors;
    }

    /// The nodes that are `Ready=Unknown`, or that the aggregators count as down. Names can repeat.
    pub(super) fn down_nodes(&self) -> impl Iterator<Item = &String> {
        let unknown = self.nodes.iter().flatten().filter(|node| node.unknown);
        let down = self.down.iter().flat_map(|down| &down.all);
        unknown.map(|node| &node.name).chain(down)
    }

    pub(super) fn installer(&self) -> Installer {
        Installer::of(self.nodes.as_deref(), &self.leases)
    }

    pub(super) fn backstop(&self) -> Backstop {
        let flags = self.leases.controller.unwrap_or_default();
        backstop::with_flags(
            self.discovery.best_status(),
            flags,
            self.leases.are_managers_mixed,
        )
    }

    /// Says what becomes of a failure that swimlet does not mark.
    pub(super) fn fallback(&self) -> String {
        backstop::describe(self.backstop())
    }

    /// The command that restores swimlet's objects. The shipped manifests would reset the user's image
    /// and cluster ID.
    pub(super) fn apply_command(&self) -> String {
        let kustomize = "kubectl apply -k my-cluster   # your kustomization, or helm upgrade";
        (self.workloads.helm.reapply()).unwrap_or_else(|| kustomize.to_owned())
    }

    pub(super) fn explain_command(&self, node: &str) -> String {
        format!("swimlet explain {node} -n {}", self.namespace)
    }

    /// Returns `pause` or `resume` with its arguments, for this installation's Lease.
    pub(super) fn lease_command(&self, command: &str) -> String {
        let lease = match self.lease_name.as_str() {
            "swimlet-aggregator" => String::new(),
            other => format!(" --lease {other}"),
        };
        format!("swimlet {command} -n {}{lease}", self.namespace)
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
        live.and_then(Down::try_from).ok(),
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

fn not_ready(nodes: Option<&[NodeFacts]>) -> BTreeSet<&str> {
    let down = nodes.into_iter().flatten().filter(|node| !node.ready);
    down.map(|node| node.name.as_str()).collect()
}
