//! Helpers for the cases that test the API server itself, without swimlet's client.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, NodeCondition};
use kube::ResourceExt;
use kube::api::{Api, PostParams};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::server::Server;
use swimlet_fixtures::kube_client::PATIENCE;

pub(crate) fn object<T: DeserializeOwned>(json: Value) -> T {
    serde_json::from_value(json).expect("fits its type")
}

pub(crate) async fn within<T>(what: &str, waiting: impl Future<Output = T>) -> T {
    let patience: Duration = PATIENCE;
    tokio::time::timeout(patience, waiting)
        .await
        .unwrap_or_else(|_| panic!("never happened: {what}"))
}

pub(crate) fn nodes(server: &Server) -> Api<Node> {
    Api::all(server.client_named("test").expect("client"))
}
/// A Node with two conditions, as a kubelet would have written it an hour ago.
pub(crate) async fn create_node(nodes: &Api<Node>, name: &str) -> Node {
    let node = object(json!({
        "metadata": {"name": name, "labels": {"kept": "yes"}},
        "status": {"conditions": [
            {"type": "MemoryPressure", "status": "False", "reason": "KubeletHasSufficientMemory"},
            {"type": "Ready", "status": "True", "reason": "KubeletReady",
             "lastHeartbeatTime": "2026-01-01T00:00:00Z", "lastTransitionTime": "2026-01-01T00:00:00Z"},
        ]},
    }));
    nodes
        .create(&PostParams::default(), &node)
        .await
        .expect("creates")
}

pub(crate) fn ready(node: &Node) -> NodeCondition {
    let conditions = node
        .status
        .as_ref()
        .and_then(|status| status.conditions.as_ref());
    conditions
        .into_iter()
        .flatten()
        .find(|c| c.type_ == "Ready")
        .cloned()
        .expect("a Ready condition")
}

/// The writer's patch of one condition, with the resourceVersion and UID of `guard` as
/// preconditions.
pub(crate) fn unknown(guard: Option<&Node>) -> Value {
    let mut patch = json!({"status": {"conditions": [
        {"type": "Ready", "status": "Unknown", "reason": "NodeUnreachableFromPeers",
         "lastTransitionTime": "2026-01-01T01:00:00Z"},
    ]}});
    if let Some(node) = guard {
        patch["metadata"] =
            json!({"resourceVersion": node.metadata.resource_version, "uid": node.metadata.uid});
    }
    patch
}

/// Returns the code and reason of a request that must have been rejected.
pub(crate) fn refusal<T: std::fmt::Debug>(result: Result<T, kube::Error>) -> (u16, String) {
    match result {
        Err(kube::Error::Api(status)) => (status.code, status.reason),
        other => panic!("expected a refusal, got {other:?}"),
    }
}

pub(crate) fn refused(code: u16, reason: &str) -> (u16, String) {
    (code, reason.to_owned())
}

pub(crate) fn version<K: ResourceExt>(object: &K) -> u64 {
    object
        .resource_version()
        .and_then(|version| version.parse().ok())
        .expect("a resource version")
}
