//! Reads the connection cleaners' pods, and what the cleaners have reported.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use swimlet_api::v1::connections::{Cleaner, Connections};

use crate::aggregators::Discovery;
use crate::cluster::Cluster;
use crate::pages;

#[derive(Debug, Default)]
pub(super) struct Cleaners {
    pub(super) connected: Vec<Cleaner>,
    /// The node of each pod, and why the pod does not run, if it does not.
    pub(super) pods: Vec<(String, Option<String>)>,
}

impl Cleaners {
    /// Returns `None` if the cleaners are off.
    pub(super) async fn gather(
        cluster: &Cluster,
        discovery: &Discovery,
    ) -> Option<Result<Self, String>> {
        if !crate::connections::is_enabled(discovery) {
            return None;
        }
        let (mut pods, path) = (
            Vec::new(),
            format!("/api/v1/namespaces/{}/pods", cluster.namespace),
        );
        let listed = pages::each(cluster, &path, None, |pod| pods.extend(describe(pod))).await;
        if let Err(fault) = listed {
            return Some(Err(format!("cannot list the cleaners' pods: {fault}")));
        }
        let view = discovery.query_best::<Connections>(cluster, "connections");
        Some(view.await.map(|it| Self {
            connected: it.cleaners,
            pods,
        }))
    }
}

fn describe(pod: Pod) -> Option<(String, Option<String>)> {
    if pod.labels().get("app.kubernetes.io/component")? != "connection-cleaner" {
        return None;
    }
    let spec = pod.spec?;
    // The DaemonSet controller names the node of an unscheduled pod in its affinity.
    let node = spec.node_name.or_else(|| {
        let affinity = spec.affinity?.node_affinity?;
        let mut selector = affinity.required_during_scheduling_ignored_during_execution?;
        let mut fields = selector.node_selector_terms.pop()?.match_fields?;
        fields.pop()?.values?.pop()
    })?;
    let status = pod.status.unwrap_or_default();
    let mut containers = status.container_statuses.into_iter().flatten();
    let waiting = containers.find_map(|it| it.state?.waiting);
    let cause = waiting.and_then(|it| it.message.or(it.reason));
    Some((node, cause.or(status.phase.filter(|it| it != "Running"))))
}
