//! Finds the pods that a mark would hurt even in a brief outage.

use std::collections::{BTreeMap, BTreeSet};

use indicatif::ProgressBar;
use swimlet_api::v1;
use swimlet_judge::DEFAULT_NODE_MARK_DELAY;
use swimlet_kube_io::{Fault, PodSelectors, WAIT_FOR_NODE_ANNOTATION, waits_for_node};
use swimlet_policy::NodeLivenessPolicy;
use swimlet_policy::resolve;

use super::kueue::Kueue;
use crate::aggregators::{Discovery, QUERY_TIMEOUT, node_mark_delay, pod_selectors};
use crate::cluster::Cluster;
use crate::enforcement::{all_are_enforced, shortest_delay};
use crate::fencing::list;
use crate::objects::{Metadata, Node, Pod, TOLERATION_MIN_S};
use crate::pagination;

/// The recommended delay. Kubernetes alone never marks a Node sooner.
pub(super) const DELAY_S: u64 = DEFAULT_NODE_MARK_DELAY.as_secs();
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
    /// CloudNativePG's instances that neither a delay nor a selector covers, unless they are exempt.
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
    All,
    None,
    ByPolicy(BTreeSet<String>),
}

impl Delays {
    /// Without a status, the default applies.
    pub(super) async fn gather(cluster: &Cluster, status: Option<&v1::Status>) -> Self {
        let Some(status) = status.filter(|status| has_short_delay(status)) else {
            return Self::All;
        };
        let by_policy = delayed_nodes(cluster, status).await;
        by_policy.map_or(Self::None, Self::ByPolicy)
    }

    /// A pod that is not scheduled has no node, and no policy counts against it.
    pub(super) fn cover(&self, node: &str) -> bool {
        match self {
            Self::All => true,
            Self::None => false,
            Self::ByPolicy(nodes) => node.is_empty() || nodes.contains(node),
        }
    }

    fn cover_any(&self) -> bool {
        match self {
            Self::All => true,
            Self::None => false,
            Self::ByPolicy(nodes) => !nodes.is_empty(),
        }
    }
}

impl BriefOutages {
    /// Returns `None` if there is nothing to report, and reads no pod unless some delay is short.
    ///
    /// Reading all pods is worth its cost only while nodes are still observed. Afterwards it reads only
    /// those of CloudNativePG, and only if the selectors may miss them.
    pub(super) async fn gather(cluster: &Cluster, discovery: &Discovery) -> Option<Self> {
        let status = (discovery.best_status()).filter(|status| has_short_delay(status))?;
        let (needs_all, selectors) = (!all_are_enforced(status), pod_selectors(status));
        let mut uncovered = Vec::from(POSTGRES_ROLES);
        uncovered.retain(|&role| {
            let instance = [(role.to_owned(), POSTGRES_INSTANCE.to_owned())].into();
            !selectors.delays_node(&instance, &BTreeMap::new())
        });
        if !needs_all && uncovered.is_empty() {
            return None;
        }
        let delays = Delays::gather(cluster, Some(status)).await;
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
        if is_delayed || selectors.delays_node(&metadata.labels, annotations) {
            return;
        }
        // `false` is the user's decision, and any other value takes effect only with a delay.
        let is_exempt =
            annotations.contains_key(WAIT_FOR_NODE_ANNOTATION) && !waits_for_node(annotations);
        let is_instance = |role| metadata.label(role) == POSTGRES_INSTANCE;
        if POSTGRES_ROLES.into_iter().any(is_instance) && !is_exempt {
            self.postgres.add(metadata);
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

/// Whether the setting or a policy has less than the recommended delay.
fn has_short_delay(status: &v1::Status) -> bool {
    shortest_delay(status).as_secs() < DELAY_S
}
