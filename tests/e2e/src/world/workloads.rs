//! A user's web servers behind a Service.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use anyhow::Result;
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, ListParams, PostParams};
use serde_json::json;
use swimlet_rig::{BUSYBOX_IMAGE, Node, eventually};

use super::{SOON, World};

const SERVICE: &str = "web";
const PORT: u16 = 80;

impl World {
    /// Puts the pod `web-NODE` on each of `nodes`, behind the Service `web`, and waits until all
    /// serve. Returns the Service's address. Once per cluster.
    pub async fn deploy_web_servers(&self, nodes: &[Node]) -> SocketAddr {
        let params = PostParams::default();
        let service = json!({
            "metadata": { "name": SERVICE },
            "spec": { "selector": { "app": SERVICE }, "ports": [{ "port": PORT }] },
        });
        let services = Api::<Service>::namespaced(self.client.clone(), "default");
        let service = services
            .create(&params, &serde_json::from_value(service).unwrap())
            .await;
        for node in nodes {
            let pod = json!({
                "metadata": { "name": web_pod(node), "labels": { "app": SERVICE } },
                "spec": {
                    "nodeName": node.name(),
                    "containers": [{ "name": "web", "image": BUSYBOX_IMAGE, "command": ["/bin/busybox", "httpd", "-f"] }],
                    "automountServiceAccountToken": false,
                    "terminationGracePeriodSeconds": 1,
                },
            });
            self.web_pods()
                .create(&params, &serde_json::from_value(pod).unwrap())
                .await
                .unwrap();
        }
        for node in nodes {
            self.wait_endpoint(node, true).await;
        }
        let address = service.unwrap().spec.unwrap().cluster_ip.unwrap();
        SocketAddr::new(address.parse().unwrap(), PORT)
    }

    /// Waits until the Service has a ready endpoint on that node, or has none there.
    pub async fn wait_endpoint(&self, node: &Node, ready: bool) {
        let what = format!("the endpoint on {} to be ready: {ready}", node.name());
        eventually(SOON, &what, async || {
            Ok((self
                .nodes_with_ready_endpoints()
                .await?
                .contains(node.name())
                == ready)
                .then_some(()))
        })
        .await
        .unwrap();
    }

    /// The nodes of the Service's ready endpoints.
    pub async fn nodes_with_ready_endpoints(&self) -> Result<BTreeSet<String>> {
        let slices = Api::<EndpointSlice>::namespaced(self.client.clone(), "default");
        let params = ListParams::default().labels(&format!("kubernetes.io/service-name={SERVICE}"));
        let endpoints = slices
            .list(&params)
            .await?
            .into_iter()
            .flat_map(|slice| slice.endpoints);
        let ready = endpoints.filter(|endpoint| {
            endpoint
                .conditions
                .as_ref()
                .is_some_and(|conditions| conditions.ready == Some(true))
        });
        Ok(ready.filter_map(|endpoint| endpoint.node_name).collect())
    }

    /// Whether the web server on that node is Ready.
    pub async fn is_web_pod_ready(&self, node: &Node) -> Result<bool> {
        Ok(is_ready(&self.web_pods().get(&web_pod(node)).await?))
    }

    fn web_pods(&self) -> Api<Pod> {
        Api::namespaced(self.client.clone(), "default")
    }
}

fn web_pod(node: &Node) -> String {
    format!("{SERVICE}-{}", node.name())
}

/// Whether the pod's Ready condition is True.
#[must_use]
pub fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}
