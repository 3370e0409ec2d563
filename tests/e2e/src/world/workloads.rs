//! A user's web servers behind a Service.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use anyhow::Result;
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use swimlet_rig::{BUSYBOX_IMAGE, Node, eventually};

use super::{SOON, World};

const SERVICE: &str = "web";
const PORT: u16 = 80;

impl World {
    /// Puts the replica `web-NODE` on each of `nodes`, behind the Service `web`, and waits until all
    /// serve. Returns the Service's address. Once per cluster.
    pub async fn deploy_web_servers(&self, nodes: &[Node]) -> SocketAddr {
        let params = PostParams::default();
        let service = json!({
            "metadata": { "name": SERVICE },
            "spec": { "selector": { "app": SERVICE }, "ports": [{ "port": PORT }] },
        });
        let services = Api::<Service>::namespaced(self.client.clone(), "default");
        services
            .create(&params, &serde_json::from_value(service).unwrap())
            .await
            .unwrap();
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
        self.adopt(SERVICE, &Vec::from_iter(nodes.iter().map(web_pod)))
            .await;
        self.web_service().await
    }

    /// Runs `kubectl apply` on these objects.
    pub async fn apply_all(&self, objects: &[Value]) {
        let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
        self.apply(&list).await.unwrap();
    }

    /// Creates a `ValidatingAdmissionPolicy` with this spec, and a binding that denies what violates it.
    pub async fn deny(&self, name: &str, policy: Value) {
        let binding = json!({"policyName": name, "validationActions": ["Deny"]});
        let objects = [("Policy", policy), ("PolicyBinding", binding)].map(|(kind, spec)| {
            json!({"apiVersion": "admissionregistration.k8s.io/v1",
                "kind": format!("ValidatingAdmission{kind}"), "metadata": {"name": name}, "spec": spec})
        });
        self.apply_all(&objects).await;
    }

    /// The address of the Service `web`.
    pub async fn web_service(&self) -> SocketAddr {
        self.service_address(SERVICE).await
    }

    /// The address of port 80 of a Service.
    pub async fn service_address(&self, name: &str) -> SocketAddr {
        let services = Api::<Service>::namespaced(self.client.clone(), "default");
        let address = services
            .get(name)
            .await
            .unwrap()
            .spec
            .unwrap()
            .cluster_ip
            .unwrap();
        SocketAddr::new(address.parse().unwrap(), PORT)
    }

    /// Makes these Ready pods the replicas of a new ReplicaSet, which adopts them. So they have known names and
    /// nodes. Its own pods are never scheduled.
    pub async fn adopt(&self, replica_set: &str, pods: &[String]) {
        let labels = json!({ "example.test/replica-set": replica_set });
        let label = Patch::Merge(json!({ "metadata": { "labels": labels } }));
        for pod in pods {
            let (api, params) = (self.web_pods(), PatchParams::default());
            api.patch(pod, &params, &label).await.unwrap();
        }
        let spec = json!({ "schedulerName": "none", "containers": [{ "name": "c", "image": BUSYBOX_IMAGE }] });
        let set = json!({
            "metadata": { "name": replica_set },
            "spec": {
                "replicas": pods.len(),
                "selector": { "matchLabels": labels },
                "template": { "metadata": { "labels": labels }, "spec": spec },
            },
        });
        let sets = Api::<ReplicaSet>::namespaced(self.client.clone(), "default");
        let (params, set) = (PostParams::default(), serde_json::from_value(set).unwrap());
        sets.create(&params, &set).await.unwrap();
        let has_adopted = async || {
            let status = json!(sets.get(replica_set).await?.status);
            let counts = [&status["replicas"], &status["readyReplicas"]];
            Ok(counts
                .iter()
                .all(|count| **count == pods.len())
                .then_some(()))
        };
        eventually(SOON, "the ReplicaSet to adopt its pods", has_adopted)
            .await
            .unwrap();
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

    pub(super) async fn has_web_pod(&self, node: &Node) -> bool {
        let exists = async || {
            Ok(Some(
                self.web_pods().get_opt(&web_pod(node)).await?.is_some(),
            ))
        };
        eventually(SOON, "the API server", exists).await.unwrap()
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
