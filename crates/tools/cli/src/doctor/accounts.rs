//! Reads the ages of the ServiceAccounts, and which of the aggregators' bindings are missing.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ServiceAccount;
use kube::ResourceExt;

use super::workloads::AGGREGATORS;
use crate::cluster::{API_TIMEOUT, Cluster};
use crate::pagination;

#[derive(Debug, Default)]
pub(super) struct Accounts {
    /// When each ServiceAccount was created; `None` if they cannot be listed.
    pub(super) created: Option<BTreeMap<String, Timestamp>>,
    /// The aggregators' bindings that are known to be missing.
    pub(super) missing_bindings: Vec<String>,
}

impl Accounts {
    pub(super) async fn gather(cluster: &Cluster) -> Self {
        let mut created = BTreeMap::new();
        let add = |account: ServiceAccount| {
            let at = account.creation_timestamp();
            created.extend(at.map(|at| (account.name_any(), at.0)));
        };
        let path = format!("/api/v1/namespaces/{}/serviceaccounts", cluster.namespace);
        let listed = pagination::for_each(cluster, &path, None, add).await;
        let mut missing_bindings = Vec::new();
        for namespace in [None, Some(&*cluster.namespace)] {
            let (path, name) = match namespace {
                None => (
                    "clusterrolebindings".to_owned(),
                    format!("ClusterRoleBinding {AGGREGATORS}"),
                ),
                Some(namespace) => (
                    format!("namespaces/{namespace}/rolebindings"),
                    format!("RoleBinding {namespace}/{AGGREGATORS}"),
                ),
            };
            let path = format!("/apis/rbac.authorization.k8s.io/v1/{path}/{AGGREGATORS}");
            let response = cluster.send(&path, None, API_TIMEOUT).await;
            if response.is_ok_and(|response| response.code == 404) {
                missing_bindings.push(name);
            }
        }
        Self {
            created: listed.ok().map(|()| created),
            missing_bindings,
        }
    }
}
