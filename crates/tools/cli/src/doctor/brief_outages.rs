//! Finds the pods that a mark would hurt even in a brief outage.

use std::collections::{BTreeMap, BTreeSet};

use indicatif::ProgressBar;
use swimlet_api::v1;
use swimlet_cluster::Fault;
use swimlet_cluster::writes::pods::{PodSelectors, WAIT_FOR_NODE_ANNOTATION, waits_for_node};
use swimlet_policy::{NodeLivenessPolicy, resolve};

use super::kueue::Kueue;
use crate::aggregators::{Discovery, QUERY_TIMEOUT, node_mark_delay, pod_selectors};
use crate::cluster::Cluster;
use crate::enforcement::all_are_enforced;
use crate::fencing::list;
use crate::objects::{Metadata, Node, Pod, TOLERATION_MIN_S};
use crate::pagination;

/// The recommended delay. Kubernetes alone never marks a Node sooner.
pub(super) const DELAY_S: u64 = 40;
/// Pods that a finding names.
const NAMED_MAX: usize = 10;
/// The role labels of CloudNativePG, and of EDB's edition of it.
const POSTGRES_ROLES: [&str; 2] = ["cnpg.io/podRole", "k8s.enterprisedb.io/podRole"];
const POSTGRES_INSTANCE: &str = "instance";
const PODS: &str = "/api/v1/pods";
const UNFINISHED: &str = "status.phase!=Succeeded,status.phase!=Failed";

/// The result of reading all pods. Its size does not depend on their number.
#[derive(Debug, Default)]
pub(super) struct BriefOutages {
    /// How many pods were read.
    pub(super) pods: u64,
    /// The pods that the `unreachable` taint evicts in less than [`TOLERATION_MIN_S`].
    pub(super) evicted: Sample,
    /// Longhorn's managers, and its servers of shared volumes.
    pub(super) longhorn: Sample,
    /// CloudNativePG's instances that no selector covers, unless their annotation decides the matter.
    pub(super) postgres: Sample,
    /// Kueue's controller, if it may replace nodes that lack the delay.
    pub(super) kueue: Option<String>,
    /// Why the remaining pods were not read.
    pub(super) fault: Option<Fault>,
}

/// A count of pods, with the names of the first few.
#[derive(Debug, Default)]
pub(super) struct Sample {
    pub(super) count: u64,
    /// `namespace/name` of one pod per workload, so that replicas do not hide other workloads.
    pub(super) names: BTreeMap<String, String>,
}

/// Which nodes have the recommended delay.
pub(super) enum Delays {
    /// All or none, by the aggregator's setting.
    BySetting(bool),
    ByPolicy(BTreeSet<String>),
}

impl Delays {
    pub(super) async fn gather(cluster: &Cluster, status: Option<&v1::Status>) -> Self {
        let Some(status) = status else {
            return Self::BySetting(false);
        };
        let by_policy = delayed_nodes(cluster, status).await;
        by_policy.map_or(Self::BySetting(is_delayed(status)), Self::ByPolicy)
    }

    /// A pod that is not scheduled has no node, and no policy counts against it.
    pub(super) fn cover(&self, node: &str) -> bool {
        match self {
            Self::BySetting(is_delayed) => *is_delayed,
            Self::ByPolicy(nodes) => node.is_empty() || nodes.contains(node),
        }
    }

    fn cover_any(&self) -> bool {
        match self {
            Self::BySetting(is_delayed) => *is_delayed,
            Self::ByPolicy(nodes) => !nodes.is_empty(),
        }
    }
}

impl BriefOutages {
    /// Returns `None` if there is nothing to report. Unless all pods are needed, it reads only those
    /// of CloudNativePG, and only if the selectors may miss them.
    pub(super) async fn gather(cluster: &Cluster, discovery: &Discovery) -> Option<Self> {
        let (needs_all, status) = (needs_all_pods(discovery), discovery.best_status());
        let selectors = status.map_or_else(PodSelectors::shipped, pod_selectors);
        let mut uncovered = Vec::from(POSTGRES_ROLES);
        uncovered.retain(|&role| {
            let instance = [(role.to_owned(), POSTGRES_INSTANCE.to_owned())].into();
            !selectors.delays_node(&instance, &BTreeMap::new())
        });
        if !needs_all && uncovered.is_empty() {
            return None;
        }
        let delays = Delays::gather(cluster, status).await;
        let (mut outages, mut kueue) = (Self::default(), Kueue::default());
        let mut add = |pod: Pod| {
            let is_delayed = delays.cover(&pod.spec.node_name);
            kueue.add(&pod.metadata, is_delayed);
            outages.add(&pod, &selectors, is_delayed);
        };
        let listed = if needs_all {
            pagination::for_each(cluster, PODS, Some(UNFINISHED), add).await
        } else {
            let (mut listed, bar) = (Ok(()), ProgressBar::hidden());
            for role in uncovered {
                let selector = Some(("labelSelector", role));
                let list = pagination::for_each_within(
                    cluster,
                    PODS,
                    selector,
                    QUERY_TIMEOUT,
                    &bar,
                    &mut add,
                );
                listed = listed.and(list.await);
            }
            listed
        };
        outages.fault = listed.err();
        outages.kueue = kueue.affected(cluster, delays.cover_any()).await;
        (needs_all || outages.postgres.count > 0).then_some(outages)
    }

    fn add(
        &mut self,
        Pod { metadata, spec, .. }: &Pod,
        selectors: &PodSelectors,
        is_delayed: bool,
    ) {
        self.pods += 1;
        let annotations = &metadata.annotations;
        if selectors.delays_node(&metadata.labels, annotations) {
            return;
        }
        // `false` is the user's decision, and any other value takes effect only with a delay.
        let is_decided_by_annotation = annotations.contains_key(WAIT_FOR_NODE_ANNOTATION)
            && (is_delayed || !waits_for_node(annotations));
        let is_instance = |role| metadata.label(role) == POSTGRES_INSTANCE;
        if POSTGRES_ROLES.into_iter().any(is_instance) && !is_decided_by_annotation {
            self.postgres.add(metadata);
        }
        if is_delayed {
            return;
        }
        let is_evicted = spec
            .evicted_after_s()
            .is_some_and(|seconds| seconds < TOLERATION_MIN_S);
        if is_evicted {
            self.evicted.add(metadata);
        }
        let is_longhorn = metadata.label("app") == "longhorn-manager"
            || metadata.label("longhorn.io/component") == "share-manager";
        if is_longhorn {
            self.longhorn.add(metadata);
        }
    }
}

/// Returns the nodes that have the recommended delay; `None` if no policy is known to set a delay.
async fn delayed_nodes(cluster: &Cluster, status: &v1::Status) -> Option<BTreeSet<String>> {
    if status.policies.is_empty() {
        return None;
    }
    let policies = list::<NodeLivenessPolicy>(cluster).await.ok()?;
    let sets_delay = |policy: &NodeLivenessPolicy| policy.spec.node_mark_delay_seconds.is_some();
    if !policies.iter().any(sets_delay) {
        return None;
    }
    let (_, default) = node_mark_delay(status).unwrap_or_default();
    let mut nodes = BTreeSet::new();
    let add = |Node { metadata, .. }| {
        let delay = resolve(&policies, &metadata.labels).node_mark_delay(default);
        nodes.extend((delay.as_secs() >= DELAY_S).then_some(metadata.name));
    };
    pagination::for_each(cluster, "/api/v1/nodes", None, add)
        .await
        .ok()?;
    Some(nodes)
}

impl Sample {
    fn add(&mut self, pod: &Metadata) {
        self.count += 1;
        if self.names.len() < NAMED_MAX {
            let qualified = |name| format!("{}/{name}", pod.namespace);
            let workload = qualified(pod.generate_name.as_ref().unwrap_or(&pod.name));
            let entry = self.names.entry(workload);
            entry.or_insert_with(|| qualified(&pod.name));
        }
    }
}

/// Whether reading all pods is worth its cost: before the installation, and while nodes are still
/// observed without the delay. Aggregators that do not respond are more urgent.
pub(super) fn needs_all_pods(discovery: &Discovery) -> bool {
    match discovery.best_status() {
        Some(status) => !all_are_enforced(status) && !is_delayed(status),
        None => discovery.aggregators.is_empty(),
    }
}

/// Whether the aggregator's setting has the recommended delay, or a longer one.
fn is_delayed(status: &v1::Status) -> bool {
    node_mark_delay(status).is_some_and(|(_, delay)| delay.as_secs() >= DELAY_S)
}
