//! The fields of an agent pod that heartbeat requests use, and the cache of those pods.

use std::collections::BTreeMap;

use serde::Deserialize;
use swimlet_judge::{AgentPod, HeartbeatRequest};
use swimlet_protocol::NodeName;

use super::status::Status;
use super::toleration::{Carrier, Toleration};
use crate::watches::list_watch::Watched;
use swimlet_kube_logic::NODES_MAX;

/// The maximum number of cached pods. A node has two only briefly, during a replacement.
const PODS_MAX: usize = 2 * NODES_MAX;

/// A pod, decoded only as far as needed.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct PodView {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    name: String,
    resource_version: String,
    uid: String,
    generation: i64,
    creation_timestamp: Option<String>,
    deletion_timestamp: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    node_name: String,
    tolerations: Vec<Toleration>,
}

/// A pod that can carry a request.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub(super) name: String,
    pub(super) toleration: Carrier,
    pub(super) pod: AgentPod,
    /// Whether its containers run. Otherwise a healthy kubelet may not echo.
    pub(super) runs: bool,
    /// `creationTimestamp`. The API server writes it in UTC, so the text sorts by time.
    created: Option<String>,
}

impl Target {
    /// Whether the latest change of the pod's spec is `request`.
    pub(super) fn carries(&self, request: &HeartbeatRequest) -> bool {
        let raised = request.generation.saturating_add(1);
        self.pod.uid == request.pod && self.pod.generation == raised && self.pod.requested == raised
    }
}

impl Watched for PodView {
    fn resource_version(&self) -> &str {
        &self.metadata.resource_version
    }
}

impl PodView {
    /// Returns the node that the pod is bound to.
    pub(super) fn node(&self) -> Option<NodeName> {
        self.spec.node_name.parse().ok()
    }

    /// Returns the pod's node and its state, or `None` if the pod cannot carry a request.
    ///
    /// A deletion raises the generation too, and is the pod's last request: the kubelet echoes it
    /// before it stops the containers, and may echo nothing while it does.
    pub(super) fn target(&self) -> Option<(NodeName, Target)> {
        let Self {
            metadata,
            spec,
            status,
        } = self;
        let is_deleted = metadata.deletion_timestamp.is_some();
        let is_stopping = is_deleted && status.observed_generation >= metadata.generation;
        if !["Pending", "Running"].contains(&status.phase.as_str()) || is_stopping {
            return None;
        }
        let toleration = Carrier::find(&spec.tolerations)?;
        let unsigned = |number: i64| u64::try_from(number).unwrap_or_default();
        let deletion = is_deleted.then_some(metadata.generation);
        let target = Target {
            name: metadata.name.clone(),
            toleration,
            pod: AgentPod {
                uid: metadata.uid.as_str().into(),
                generation: unsigned(metadata.generation),
                requested: deletion.map_or(toleration.requested(), unsigned),
                observed: Some(unsigned(status.observed_generation)).filter(|seen| *seen > 0),
            },
            runs: status.runs(),
            created: metadata.creation_timestamp.clone(),
        };
        Some((self.node()?, target))
    }
}

/// The agent pods that can carry a request.
#[derive(Debug, Default)]
pub(super) struct PodCache {
    by_node: BTreeMap<NodeName, Vec<Target>>,
    len: usize,
}

/// The cache already holds [`PODS_MAX`] pods.
pub(super) struct Full;

impl PodCache {
    /// Returns the node's newest pod, and prefers one that runs.
    pub(super) fn newest(&self, node: &NodeName) -> Option<&Target> {
        let pods = self.by_node.get(node)?.iter();
        pods.max_by_key(|pod| (pod.runs, &pod.created, &pod.name))
    }

    /// Returns the nodes that have a pod.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &NodeName> {
        self.by_node.keys()
    }

    /// Stores the pod if it can carry a request, and otherwise removes it.
    pub(super) fn update(&mut self, view: &PodView) -> Result<(), Full> {
        self.remove(view);
        if let Some((node, target)) = view.target() {
            if self.len >= PODS_MAX {
                return Err(Full);
            }
            self.by_node.entry(node).or_default().push(target);
            self.len += 1;
        }
        Ok(())
    }

    /// Removes the pod. A bound pod never moves, so only its own node is searched.
    pub(super) fn remove(&mut self, view: &PodView) {
        let Some(node) = view.node() else { return };
        let Some(pods) = self.by_node.get_mut(&node) else {
            return;
        };
        let before = pods.len();
        pods.retain(|pod| pod.name != view.metadata.name);
        self.len -= before - pods.len();
        if pods.is_empty() {
            self.by_node.remove(&node);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::heartbeats::HEARTBEAT_TOLERATION;

    fn pod(name: &str, created: &str, change: impl FnOnce(&mut Value)) -> PodView {
        let mut pod = json!({
            "metadata": {"name": name, "uid": name, "generation": 3, "creationTimestamp": created},
            "spec": {"nodeName": "a", "tolerations": [
                {"operator": "Exists"},
                {"key": HEARTBEAT_TOLERATION, "tolerationSeconds": 3},
            ]},
            "status": {"phase": "Running", "observedGeneration": 2},
        });
        change(&mut pod);
        serde_json::from_value(pod).unwrap()
    }

    /// PodGC writes `observedGeneration` on pods that it fails, which would look like an echo.
    #[test]
    fn only_an_unfinished_pod_with_the_toleration_can_carry_a_request() {
        let (_, target) = pod("p", "", |_| {}).target().unwrap();
        assert_eq!((target.pod.requested, target.pod.observed), (3, Some(2)));
        let changes: [fn(&mut Value); 4] = [
            |pod| pod["status"]["phase"] = json!("Failed"),
            |pod| pod["status"]["phase"] = json!("Succeeded"),
            |pod| pod["spec"]["tolerations"] = json!([{"operator": "Exists"}]),
            |pod| pod["spec"]["nodeName"] = json!(""),
        ];
        for change in changes {
            assert!(pod("p", "", change).target().is_none());
        }
    }

    #[test]
    fn a_pod_carries_requests_in_any_state_and_runs_only_with_all_its_containers() {
        for (phase, states, runs) in [
            ("Running", ["running", "running"], true),
            ("Running", ["running", "terminated"], false),
            ("Running", ["waiting", "running"], false),
            ("Pending", ["running", "running"], false),
        ] {
            let containers = states.map(|state| json!({"state": {state: {}}}));
            let status = json!({"phase": phase, "containerStatuses": containers});
            let (_, target) = pod("p", "", |pod| pod["status"] = status).target().unwrap();
            assert_eq!(target.runs, runs, "{phase} {states:?}");
        }
    }

    /// The kubelet may have failed before a rollout deletes its agent pod.
    #[test]
    fn a_deletion_is_an_open_request_until_the_kubelet_has_seen_it() {
        let deleted = |observed: i64| {
            pod("p", "", |pod| {
                pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
                pod["metadata"]["generation"] = json!(4);
                pod["status"]["observedGeneration"] = json!(observed);
            })
        };
        let (_, target) = deleted(3).target().unwrap();
        assert_eq!((target.pod.requested, target.pod.observed), (4, Some(3)));
        assert!(deleted(4).target().is_none());
    }

    #[test]
    fn a_generation_observed_only_by_a_condition_is_no_echo() {
        let status = json!({"phase": "Running", "conditions": [{"observedGeneration": 3}]});
        let (_, target) = pod("p", "", |pod| pod["status"] = status).target().unwrap();
        assert_eq!(target.pod.observed, None);
    }

    #[test]
    fn the_newest_usable_pod_of_a_node_is_chosen() {
        let node = "a".parse().unwrap();
        let mut cache = PodCache::default();
        let old = pod("z", "2026-01-01T00:00:00Z", |_| {});
        let new = pod("b", "2026-01-02T00:00:00Z", |_| {});
        assert!(cache.update(&new).is_ok() && cache.update(&old).is_ok());
        assert_eq!(cache.newest(&node).unwrap().name, "b");
        let failed = pod("b", "", |pod| pod["status"]["phase"] = json!("Failed"));
        assert!(cache.update(&failed).is_ok());
        assert_eq!(cache.newest(&node).unwrap().name, "z");
        cache.remove(&old);
        assert_eq!((cache.len, cache.nodes().count()), (0, 0));
    }
}
