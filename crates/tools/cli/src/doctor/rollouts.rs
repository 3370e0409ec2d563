//! Finds DaemonSet rollouts that wait for nodes which are down. Kubernetes counts such a node against
//! `maxUnavailable` for as long as its Node exists.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;
use swimlet_kube_io::Fault;

use crate::cluster::Cluster;
use crate::pagination;

/// A rollout whose whole `maxUnavailable` is taken by nodes that are not Ready.
#[derive(Debug)]
pub(super) struct BlockedRollout {
    pub(super) daemon_set: String,
    /// The nodes that block it.
    pub(super) nodes: Vec<String>,
    /// The number of other nodes that still run an old pod.
    pub(super) waiting: usize,
    /// `maxUnavailable` as it is configured.
    pub(super) limit: String,
    /// The `maxUnavailable` that lets the rollout continue at its usual pace.
    pub(super) needed: usize,
}

/// Reads DaemonSets only while a node is `down` (not Ready), and pods only during a rollout.
pub(super) async fn blocked(
    cluster: &Cluster,
    down: BTreeSet<&str>,
) -> Result<Vec<BlockedRollout>, Fault> {
    let (namespace, mut sets, mut pods) = (&cluster.namespace, Vec::new(), Vec::new());
    if !down.is_empty() {
        let path = format!("/apis/apps/v1/namespaces/{namespace}/daemonsets");
        pagination::for_each(cluster, &path, None, |set: DaemonSet| sets.push(set)).await?;
        sets.retain(|set| set.name_any().starts_with("swimlet-") && outdated(set) > Some(0));
    }
    if !sets.is_empty() {
        let is_down = |pod: &Pod| node_of(pod).is_some_and(|node| down.contains(node));
        let add = |pod| {
            if is_down(&pod) {
                pods.push(pod);
            }
        };
        let path = format!("/api/v1/namespaces/{namespace}/pods");
        pagination::for_each(cluster, &path, None, add).await?;
    }
    let blocked = sets.iter().filter_map(|set| BlockedRollout::of(set, &pods));
    Ok(blocked.collect())
}

impl BlockedRollout {
    /// Returns `None` unless the nodes of `stranded`, the pods on nodes that are not Ready, block `set`.
    pub(super) fn of(set: &DaemonSet, stranded: &[Pod]) -> Option<Self> {
        let daemon_set = set.name_any();
        let is_own = |pod: &&Pod| {
            let mut owners = pod.owner_references().iter();
            owners.any(|owner| owner.name == daemon_set)
        };
        // The controller deletes an unavailable old pod at once, and it then stays Terminating.
        let is_old_by_node: BTreeMap<_, _> = stranded
            .iter()
            .filter(is_own)
            .filter_map(|pod| Some((node_of(pod)?, pod.metadata.deletion_timestamp.is_some())))
            .collect();
        let old = is_old_by_node.values().filter(|is_old| **is_old).count();
        let waiting = outdated(set)?.saturating_sub(old);
        let (limit, pace) = max_unavailable(set)?;
        (waiting > 0 && is_old_by_node.len() >= pace).then(|| Self {
            needed: is_old_by_node.len() + pace,
            nodes: is_old_by_node.into_keys().map(str::to_owned).collect(),
            daemon_set,
            waiting,
            limit,
        })
    }
}

fn node_of(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

/// Returns the number of nodes that lack the current pod.
fn outdated(set: &DaemonSet) -> Option<usize> {
    let status = set.status.as_ref()?;
    let updated = status.updated_number_scheduled.unwrap_or(0);
    usize::try_from(status.desired_number_scheduled.checked_sub(updated)?).ok()
}

/// Returns the setting and the number of pods that it means, or `None` if it does not pace the rollout.
fn max_unavailable(set: &DaemonSet) -> Option<(String, usize)> {
    let strategy = set.spec.as_ref()?.update_strategy.as_ref();
    let strategy = strategy.filter(|strategy| strategy.type_.as_deref() != Some("OnDelete"))?;
    let (text, pods) = match strategy.rolling_update.as_ref()?.max_unavailable.as_ref()? {
        IntOrString::Int(pods) => (pods.to_string(), usize::try_from(*pods).ok()?),
        IntOrString::String(text) => {
            let percent: usize = text.strip_suffix('%')?.parse().ok()?;
            let desired = usize::try_from(set.status.as_ref()?.desired_number_scheduled).ok()?;
            (text.clone(), desired.checked_mul(percent)?.div_ceil(100))
        }
    };
    (pods > 0).then_some((text, pods))
}
