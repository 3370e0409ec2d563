//! Finds the nodes whose kubelets renew a Lease at the default rate.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt;
use swimlet_cluster::Fault;
use swimlet_verdict::constants::LEASE_DURATION_DEFAULT;

use crate::cluster::Cluster;
use crate::pages;

/// Returns the names of those nodes.
pub(super) async fn with_default_lease(cluster: &Cluster) -> Result<BTreeSet<String>, Fault> {
    let path = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
    // All pages show the state at the time of the first.
    let now = cluster.now();
    let mut nodes = BTreeSet::new();
    let add = |lease: Lease| nodes.extend(is_default(&lease, now).then(|| lease.name_any()));
    pages::each(cluster, path, None, add).await?;
    Ok(nodes)
}

/// The duration alone does not tell: a kubelet that has switched to slow Leases can leave its old
/// Lease unchanged for hours.
fn is_default(lease: &Lease, now: Timestamp) -> bool {
    let is_short = |seconds: i64| seconds.unsigned_abs() <= LEASE_DURATION_DEFAULT.as_secs();
    lease.spec.as_ref().is_some_and(|spec| {
        let duration = spec.lease_duration_seconds.map(i64::from);
        let age = spec.renew_time.as_ref();
        let age = age.map(|at| now.duration_since(at.0).as_secs());
        duration.is_some_and(is_short) && age.is_some_and(is_short)
    })
}
