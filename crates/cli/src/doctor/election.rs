//! Why no aggregator leads, and the fix for the errors that have a known one.

use std::collections::BTreeSet;

use swimlet_api::v1::election::Election;

use crate::aggregators::{AggregatorPod, Discovery};
use crate::cluster::Cluster;

/// The start of the message of [`swimlet_cluster::Fault::Unauthorized`].
pub(super) const UNAUTHORIZED: &str = "the API server rejected the credentials";
/// A part of the API server's message when RBAC denies a request.
pub(super) const DENIED: &str = "is forbidden: User";

/// Returns the aggregators' distinct errors; none while one of them leads.
pub(super) async fn errors(cluster: &Cluster, discovery: &Discovery) -> BTreeSet<String> {
    if discovery.best_status().is_some_and(|status| status.leads) {
        return BTreeSet::new();
    }
    let elections = discovery.query_all::<Election>(cluster, "election").await;
    let errors = elections
        .into_iter()
        .filter_map(|election| election.ok()?.error);
    let reviews = discovery
        .aggregators
        .iter()
        .filter_map(AggregatorPod::review_error);
    let refusals = reviews.filter(|error| error.starts_with(UNAUTHORIZED));
    errors.chain(refusals.map(str::to_owned)).collect()
}

/// Returns the step that fixes `error`, if it is known. `apply` reapplies the manifests.
pub(super) fn fix_for(error: &str, namespace: &str, apply: &str) -> Option<String> {
    if error.contains(UNAUTHORIZED) {
        Some(renew_tokens(namespace))
    } else if error.contains("webhook") || error.contains("AdmissionPolicy") {
        Some(format!(
            "exempt the Leases of namespace {namespace} from that webhook or policy"
        ))
    } else if error.contains(DENIED) {
        Some(apply.to_owned())
    } else if error.contains("database space exceeded") {
        Some("compact and defragment etcd, and then run: etcdctl alarm disarm".to_owned())
    } else {
        None
    }
}

pub(super) fn renew_tokens(namespace: &str) -> String {
    format!(
        "kubectl -n {namespace} rollout restart deployment,daemonset -l \
         app.kubernetes.io/part-of=swimlet   # the pods need new tokens if their ServiceAccounts \
         or the signing key were replaced"
    )
}
