//! The ReplicaSet `web` of a loopback cluster, which has a pod on every node.

use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, PostParams};
use kube::{Client, Resource};
use serde_json::json;

/// Returns the node of a pod of the ReplicaSet, and `None` for any other pod.
pub(crate) fn node_of(pod: &str) -> Option<&str> {
    pod.strip_prefix("web-")
}

/// Creates a ReplicaSet in the namespace `default`, with a pod on each of `nodes`. Call it before
/// their kubelets start.
pub async fn create_replicas(client: Client, nodes: &[String]) -> anyhow::Result<()> {
    let (labels, params) = (json!({"app": "web"}), PostParams::default());
    let set: ReplicaSet = serde_json::from_value(json!({
        "metadata": {"name": "web"},
        "spec": {"replicas": nodes.len(), "selector": {"matchLabels": labels}},
    }))?;
    let sets = Api::default_namespaced(client.clone());
    let owner = sets.create(&params, &set).await?.controller_owner_ref(&());
    let pods = Api::<Pod>::default_namespaced(client);
    for node in nodes {
        let pod = serde_json::from_value(json!({
            "metadata": {"name": format!("web-{node}"), "labels": labels, "ownerReferences": [owner]},
            "spec": {"nodeName": node, "containers": [{"name": "web", "image": "web"}]},
        }))?;
        pods.create(&params, &pod).await?;
    }
    Ok(())
}
