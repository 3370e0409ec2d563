use std::future::Future;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, NodeCondition};
use kube::api::{Api, PostParams};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use swimlet_fake_api::{FakeApi, Options};

/// Far beyond what anything here takes, so that only a hang reaches it.
pub(crate) const DEADLINE: Duration = Duration::from_secs(60);

pub(crate) async fn fake_api() -> FakeApi {
    FakeApi::start(Options::default()).await.expect("starts")
}

pub(crate) fn object<T: DeserializeOwned>(json: Value) -> T {
    serde_json::from_value(json).expect("fits its type")
}

pub(crate) async fn within<T>(what: &str, waiting: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, waiting)
        .await
        .unwrap_or_else(|_| panic!("never happened: {what}"))
}

pub(crate) fn nodes(fake_api: &FakeApi) -> Api<Node> {
    Api::all(fake_api.client_named("test").expect("client"))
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

/// The patch of the condition writer, without its preconditions.
pub(crate) fn unknown() -> Value {
    json!({"status": {"conditions": [
        {"type": "Ready", "status": "Unknown", "reason": "NodeUnreachableFromPeers",
         "lastTransitionTime": "2026-01-01T01:00:00Z"},
    ]}})
}
