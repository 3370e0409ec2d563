//! Finds the pods that a Node's `Ready=Unknown` would hurt even in a brief outage.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Toleration;
use serde::Deserialize;
use swimlet_api::v1;
use swimlet_cluster::Fault;

use super::enforcement::all_are_enforced;
use super::pages;
use crate::aggregators::{Discovery, node_mark_delay};
use crate::cluster::Cluster;

/// The shortest toleration that is safe: the taint can outlast a 30 s outage by 25 s.
pub(super) const TOLERATION_MIN_S: i64 = 60;
/// The recommended delay. Kubernetes alone never marks a Node sooner.
pub(super) const DELAY_S: u64 = 40;
/// Pods that a finding names.
const NAMED_MAX: usize = 10;
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
const UNFINISHED: &str = "status.phase!=Succeeded,status.phase!=Failed";

/// The result of reading all pods. Its size does not depend on their number.
#[derive(Debug, Default)]
pub(super) struct Impact {
    /// How many pods were read.
    pub(super) pods: u64,
    /// The pods that the `unreachable` taint evicts in less than [`TOLERATION_MIN_S`].
    pub(super) evicted: Sample,
    /// Longhorn's managers, and its servers of shared volumes.
    pub(super) longhorn: Sample,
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

#[derive(Deserialize)]
struct Pod {
    metadata: Metadata,
    spec: Spec,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    namespace: String,
    name: String,
    generate_name: Option<String>,
    labels: Labels,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Labels {
    app: String,
    #[serde(rename = "longhorn.io/component")]
    longhorn_component: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    tolerations: Vec<Toleration>,
}

impl Impact {
    pub(super) async fn gather(cluster: &Cluster) -> Self {
        let mut impact = Self::default();
        let add = |pod| impact.add(&pod);
        let listed = pages::each(cluster, "/api/v1/pods", Some(UNFINISHED), add).await;
        impact.fault = listed.err();
        impact
    }

    fn add(&mut self, Pod { metadata, spec }: &Pod) {
        self.pods += 1;
        if evicted_after_s(&spec.tolerations).is_some_and(|it| it < TOLERATION_MIN_S) {
            self.evicted.add(metadata);
        }
        let labels = &metadata.labels;
        if labels.app == "longhorn-manager" || labels.longhorn_component == "share-manager" {
            self.longhorn.add(metadata);
        }
    }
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
pub(super) fn needs_impact(discovery: &Discovery) -> bool {
    match discovery.best() {
        Some(status) => !all_are_enforced(status) && !is_delayed(status),
        None => discovery.aggregators.is_empty(),
    }
}

/// Whether the aggregator's setting has the recommended delay, or a longer one.
fn is_delayed(status: &v1::Status) -> bool {
    node_mark_delay(status).is_some_and(|(_, delay)| delay.as_secs() >= DELAY_S)
}

/// How long after the taint `unreachable:NoExecute` the pod is evicted; `None` if never. As in the
/// taint eviction controller, the first matching toleration decides, and none means at once.
fn evicted_after_s(tolerations: &[Toleration]) -> Option<i64> {
    let allows = |field: &Option<String>, value: &str| {
        field.as_ref().is_none_or(|it| it.is_empty() || it == value)
    };
    let first = tolerations.iter().find(|it| {
        let value_matches = it.operator.as_deref() == Some("Exists")
            || (allows(&it.operator, "Equal") && allows(&it.value, ""));
        allows(&it.key, UNREACHABLE) && allows(&it.effect, "NoExecute") && value_matches
    });
    first.map_or(Some(0), |it| it.toleration_seconds)
}
