//! The ReplicaSet `web` of a loopback cluster, which has a pod on every node, and its Service.

use std::net::Ipv4Addr;

use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, PostParams};
use kube::{Client, Resource};
use serde_json::{Value, json};

/// The EndpointSlice controller's default.
const ENDPOINTS_PER_SLICE: usize = 100;

/// Returns the node of a pod of the ReplicaSet, and `None` for any other pod.
pub(crate) fn node_of(pod: &str) -> Option<&str> {
    pod.strip_prefix("web-")
}

/// Creates a ReplicaSet in the namespace `default`, with a pod on each of `nodes`, and a Service for
/// them. Call it before their kubelets start.
pub async fn create_replicas(client: Client, nodes: &[String]) -> anyhow::Result<()> {
    let (labels, params) = (json!({"app": "web"}), PostParams::default());
    let set: ReplicaSet = serde_json::from_value(json!({
        "metadata": {"name": "web"},
        "spec": {"replicas": nodes.len(), "selector": {"matchLabels": labels}},
    }))?;
    let sets = Api::default_namespaced(client.clone());
    let owner = sets.create(&params, &set).await?.controller_owner_ref(&());
    let pods = Api::<Pod>::default_namespaced(client.clone());
    for node in nodes {
        let pod = serde_json::from_value(json!({
            "metadata": {"name": format!("web-{node}"), "labels": labels, "ownerReferences": [owner]},
            "spec": {"nodeName": node, "containers": [{"name": "web", "image": "web"}]},
        }))?;
        pods.create(&params, &pod).await?;
    }
    create_service(client, "web", &labels, nodes).await
}

/// Creates a headless Service in the namespace `default`, with a ready endpoint on each of `nodes`.
/// No controller keeps its slices, so a marked pod's endpoint stays ready.
pub async fn create_service(
    client: Client,
    name: &str,
    selector: &Value,
    nodes: &[String],
) -> anyhow::Result<()> {
    let params = PostParams::default();
    let service: Service = serde_json::from_value(json!({
        "metadata": {"name": name},
        "spec": {"clusterIP": "None", "selector": selector, "ports": [{"name": "http", "port": 80}]},
    }))?;
    let services = Api::default_namespaced(client.clone());
    services.create(&params, &service).await?;
    let slices = Api::<EndpointSlice>::default_namespaced(client);
    let mut addresses = Ipv4Addr::new(10, 128, 0, 1)..;
    for (index, nodes) in nodes.chunks(ENDPOINTS_PER_SLICE).enumerate() {
        let endpoints = nodes.iter().zip(&mut addresses).map(|(node, address)| {
            json!({"addresses": [address], "conditions": {"ready": true}, "nodeName": node})
        });
        let slice = serde_json::from_value(json!({
            "metadata": {"name": format!("{name}-{index}"), "labels": {"kubernetes.io/service-name": name}},
            "addressType": "IPv4",
            "ports": [{"name": "http", "port": 80}],
            "endpoints": Value::from_iter(endpoints),
        }))?;
        slices.create(&params, &slice).await?;
    }
    Ok(())
}
