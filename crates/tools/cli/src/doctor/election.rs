//! Why no aggregator leads, and the fix for the errors that have a known one.

use std::collections::BTreeSet;

use swimlet_api::v1::election::Election;

use crate::aggregators::{AggregatorPod, Discovery};
use crate::cluster::Cluster;

/// An error of the API server that has a known fix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ApiError {
    Unauthorized,
    /// A webhook or an admission policy denied the request, or failed.
    Admission,
    /// RBAC denied it.
    Denied,
    EtcdFull,
}

impl ApiError {
    /// Recognizes the error in an aggregator's report. `/v1` has it only as text, and the API
    /// server's status code would not tell RBAC from admission either.
    pub(super) fn quoted_in(report: &str) -> Option<Self> {
        let signs = [
            // The message of `Fault::Unauthorized`.
            (
                "the API server rejected the credentials",
                Self::Unauthorized,
            ),
            ("webhook", Self::Admission),
            ("AdmissionPolicy", Self::Admission),
            ("is forbidden: User", Self::Denied),
            ("database space exceeded", Self::EtcdFull),
        ];
        let found = signs.into_iter().find(|(sign, _)| report.contains(*sign));
        found.map(|(_, error)| error)
    }
}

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
        .filter_map(AggregatorPod::own_error);
    let refusals =
        reviews.filter(|error| ApiError::quoted_in(error) == Some(ApiError::Unauthorized));
    errors.chain(refusals.map(str::to_owned)).collect()
}

/// Returns the step that fixes `error`, if it is known. `apply` reapplies the manifests.
pub(super) fn fix_for(error: &str, namespace: &str, apply: &str) -> Option<String> {
    Some(match ApiError::quoted_in(error)? {
        ApiError::Unauthorized => renew_tokens(namespace),
        ApiError::Admission => {
            format!("exempt the Leases of namespace {namespace} from that webhook or policy")
        }
        ApiError::Denied => apply.to_owned(),
        ApiError::EtcdFull => {
            "compact and defragment etcd, and then run: etcdctl alarm disarm".to_owned()
        }
    })
}

pub(super) fn renew_tokens(namespace: &str) -> String {
    format!(
        "kubectl -n {namespace} rollout restart deployment,daemonset -l \
         app.kubernetes.io/part-of=swimlet   # the pods need new tokens if their ServiceAccounts \
         or the signing key were replaced"
    )
}
