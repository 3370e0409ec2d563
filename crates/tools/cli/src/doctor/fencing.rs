//! Gathers the data that the fencing checks evaluate.

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Pod, Taint};
use kube::api::{Api, ListParams};
use swimlet_fence::{FENCER_LEASE, is_fencer_taint};
use swimlet_kube_io::Fault;
use swimlet_policy::{NodeFence, NodeLivenessPolicy};
use tokio::time::sleep;

use crate::cluster::{Cluster, LEASE_RECHECK_DELAY};
use crate::fencing::{Listed, Unreadable, list};

const SELECTOR: &str = "app.kubernetes.io/name=swimlet,app.kubernetes.io/component=fencer";

/// The policies, the fences and the fencers.
#[derive(Debug)]
pub(super) struct FencingFacts {
    pub(super) policies: Listed<NodeLivenessPolicy>,
    pub(super) fences: Listed<NodeFence>,
    /// For each fencer pod, whether it is ready.
    pub(super) pods: Listed<bool>,
    /// The holder of the fencers' Lease, if it renewed the Lease during the check.
    pub(super) leader: Result<Option<String>, Unreadable>,
}

impl Default for FencingFacts {
    fn default() -> Self {
        Self {
            policies: Ok(Vec::new()),
            fences: Ok(Vec::new()),
            pods: Ok(Vec::new()),
            leader: Ok(None),
        }
    }
}

impl FencingFacts {
    pub(super) async fn gather(cluster: &Cluster) -> Self {
        let (policies, fences, pods, leader) =
            tokio::join!(list(cluster), list(cluster), pods(cluster), leader(cluster));
        Self {
            policies,
            fences,
            pods,
            leader,
        }
    }
}

/// Whether a taint is the fencer's, and not an operator's or another controller's.
pub(super) fn is_taint_of_fencer(taint: &Taint) -> bool {
    is_fencer_taint(&taint.key, taint.value.as_deref(), &taint.effect)
}

async fn pods(cluster: &Cluster) -> Listed<bool> {
    let pods = Api::<Pod>::namespaced(cluster.client.clone(), &cluster.namespace);
    let selected = ListParams::default()
        .labels(SELECTOR)
        .fields("status.phase!=Failed,status.phase!=Succeeded");
    let is_ready = |pod: Pod| {
        let conditions = pod.status.and_then(|status| status.conditions);
        let mut conditions = conditions.into_iter().flatten();
        conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
    };
    let request = format!("list pods in namespace {}", cluster.namespace);
    let pods = cluster.call(pods.list(&selected)).await;
    let pods = pods.map_err(|fault| Unreadable::new(request, fault))?;
    Ok(pods.into_iter().map(is_ready).collect())
}

/// Reads the Lease twice, because its times come from the holder's clock.
async fn leader(cluster: &Cluster) -> Result<Option<String>, Unreadable> {
    let leases = Api::<Lease>::namespaced(cluster.client.clone(), &cluster.namespace);
    let read = async || {
        let lease = cluster.call(leases.get_opt(FENCER_LEASE)).await?;
        Ok::<_, Fault>(lease.and_then(|lease| lease.spec).unwrap_or_default())
    };
    let later = async {
        sleep(LEASE_RECHECK_DELAY).await;
        read().await
    };
    let request = format!(
        "get leases.coordination.k8s.io {FENCER_LEASE:?} in namespace {}",
        cluster.namespace
    );
    let both = tokio::try_join!(read(), later);
    let (first, later) = both.map_err(|fault| Unreadable::new(request, fault))?;
    let is_renewed = first.renew_time != later.renew_time;
    Ok(later
        .holder_identity
        .filter(|holder| is_renewed && !holder.is_empty()))
}
