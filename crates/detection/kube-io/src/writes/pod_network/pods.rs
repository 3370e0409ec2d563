//! The watch of probe pods.

use std::collections::BTreeMap;
use std::net::IpAddr;

use futures::StreamExt;
use serde::Deserialize;
use serde::de::IgnoredAny;
use swimlet_protocol::{NodeName, lock};

use super::PodNetwork;
use crate::tasks::context::Context;
use crate::watches::list_watch::{Collection, Event, ListWatch, Watched};
use swimlet_kube_logic::NODES_MAX;

/// The selector of the probe DaemonSet.
const PROBES: &str = "app.kubernetes.io/name=swimlet,app.kubernetes.io/component=network-probe";
/// A node has two pods only during a replacement. Further pods are ignored.
const PODS_MAX: usize = 2 * NODES_MAX;

/// A probe pod that is bound to a node.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Probe {
    pub(super) node: NodeName,
    pub(super) address: Option<IpAddr>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PodView {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    name: String,
    resource_version: String,
    deletion_timestamp: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    node_name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    #[serde(rename = "podIP")]
    pod_ip: String,
    container_statuses: Vec<Container>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Container {
    state: BTreeMap<String, IgnoredAny>,
}

impl Watched for PodView {
    fn resource_version(&self) -> &str {
        &self.metadata.resource_version
    }
}

impl PodView {
    fn probe(&self) -> Option<Probe> {
        let containers = &self.status.container_statuses;
        let mut states = containers.iter().map(|container| &container.state);
        let runs = !containers.is_empty()
            && states.all(|state| state.contains_key("running"))
            && self.metadata.deletion_timestamp.is_none();
        Some(Probe {
            node: self.spec.node_name.parse().ok()?,
            address: self.status.pod_ip.parse().ok().filter(|_| runs),
        })
    }

    fn store(self, pods: &mut BTreeMap<String, Probe>) {
        pods.remove(&self.metadata.name);
        if let Some(probe) = self.probe().filter(|_| pods.len() < PODS_MAX) {
            pods.insert(self.metadata.name, probe);
        }
    }
}

/// Keeps the pods of `shared` current. Never returns.
pub(super) async fn watch(context: &Context, shared: &PodNetwork) {
    let namespace = &context.config.election.namespace;
    let path = format!("/api/v1/namespaces/{namespace}/pods");
    let pods = Collection::new(&context.clients.main, &path, Some(PROBES));
    let mut events = ListWatch::new(pods, context.seed(9)).events::<PodView>();
    let mut known = BTreeMap::new();
    let mut is_alive = false;
    while let Some(event) = events.next().await {
        // The pods are shared only while a watch is open: a stale address would look unreachable.
        let mut state = lock(&shared.0);
        if let Some(pods) = state.pods.take() {
            known = pods;
        }
        match event {
            Event::ListStarted => (known, is_alive) = (BTreeMap::new(), false),
            Event::Page(pods) => pods.into_iter().for_each(|pod| pod.store(&mut known)),
            Event::Applied(pod) => pod.store(&mut known),
            Event::Deleted(pod) => drop(known.remove(&pod.metadata.name)),
            Event::Alive => is_alive = true,
            Event::Failed(failure) => {
                let (error, retry_s) = (failure.fault, failure.retry_in.as_secs());
                tracing::warn!(%error, retry_s, "cannot watch the network probe pods; retrying");
                is_alive = false;
            }
            Event::Listed | Event::Expired | Event::RolledBack => {}
        }
        state.pods = is_alive.then(|| std::mem::take(&mut known));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_running_pod_that_is_not_terminating_has_an_address() {
        let address = |state: &str, deleted: Option<&str>| {
            let pod = json!({
                "metadata": { "deletionTimestamp": deleted },
                "spec": { "nodeName": "a" },
                "status": { "podIP": "10.0.0.1", "containerStatuses": [{ "state": { state: {} } }] },
            });
            let pod: PodView = serde_json::from_value(pod).unwrap();
            pod.probe().unwrap().address
        };
        assert_eq!(address("running", None), Some([10, 0, 0, 1].into()));
        assert_eq!(address("waiting", None), None);
        assert_eq!(address("running", Some("2026-01-02T03:04:05Z")), None);
    }
}
