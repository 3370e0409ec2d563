//! The demo's ReplicaSet `web`, which has a pod on every node.

use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, PostParams};
use kube::{Client, Resource};
use serde_json::json;

/// Creates the ReplicaSet and its pods. Call it before the kubelets of `nodes` start.
pub(crate) async fn create(client: Client, nodes: &[String]) -> anyhow::Result<()> {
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
