//! The drill's Service and pods, which are all that it writes.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use axum::http::Request;
use futures::future::join_all;
use k8s_openapi::api::core::v1::PodSpec;
use serde_json::{Value, json};
use swimlet_cluster::Fault;
use tokio::time::{sleep, timeout};

use crate::cluster::{API_TIMEOUT, Cluster};

/// Not among the ports that the connection cleaner spares.
const PORT: u16 = 8080;
const NAME: &str = "app.kubernetes.io/name";
const INSTANCE: &str = "app.kubernetes.io/instance";
/// Short, because any pooled connection may lead to the dead node. The next request takes another.
pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// With a second between them, these outlast the move of a floating address.
const DELETE_ATTEMPTS: usize = 20;
/// The pods outlive the drill's timeouts by this much.
const MARGIN_S: u64 = 30;

pub(super) struct Workload<'a> {
    pub(super) cluster: &'a Cluster,
    /// The Service's name. It is random, so that drills leave each other's objects alone.
    pub(super) name: String,
    agents: Vec<PodSpec>,
}

impl<'a> Workload<'a> {
    /// Each pod takes its node, image and resources from one of `agents`. Pod 0 is the target.
    pub(super) fn new(cluster: &'a Cluster, agents: Vec<PodSpec>) -> Self {
        let name = format!("swimlet-drill-{:08x}", swimlet_process::random_seed() >> 32);
        Self {
            cluster,
            name,
            agents,
        }
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = &str> {
        (self.agents.iter()).map(|agent| agent.node_name.as_deref().unwrap_or_default())
    }

    pub(super) fn pod_path(&self, index: usize) -> String {
        format!("{}/{}-{index}", self.path("pods"), self.name)
    }

    fn path(&self, resource: &str) -> String {
        format!("/api/v1/namespaces/{}/{resource}", self.cluster.namespace)
    }

    pub(super) async fn create(&self, lifetime: Duration) -> Result<()> {
        let labels = json!({ NAME: "swimlet-drill", INSTANCE: self.name });
        let service = json!({ "metadata": { "name": self.name, "labels": labels },
            "spec": { "selector": labels, "ports": [{ "port": PORT }] } });
        let service = self.post("services", &service).await;
        let service = service.context("cannot create the drill's Service")?;
        let ip = service["spec"]["clusterIP"].as_str().unwrap_or_default();
        let address = SocketAddr::new(ip.parse().context("the Service has no cluster IP")?, PORT);
        let owner = json!({ "apiVersion": "v1", "kind": "Service", "name": self.name,
            "uid": service["metadata"]["uid"] });
        // No service mesh, as for the network probe: its proxy would retry or accept a failed request.
        let mut metadata = json!({
            "labels": { NAME: labels[NAME], INSTANCE: self.name, "sidecar.istio.io/inject": "false",
                "istio.io/dataplane-mode": "none", "kuma.io/sidecar-injection": "disabled" },
            "annotations": { "linkerd.io/inject": "disabled", "consul.hashicorp.com/connect-inject": "false" },
            "ownerReferences": [owner],
        });
        for (index, agent) in self.agents.iter().enumerate() {
            metadata["name"] = json!(format!("{}-{index}", self.name));
            let pod = json!({
                "metadata": metadata,
                "spec": pod_spec(agent, address, lifetime.as_secs() + MARGIN_S, index == 0)?,
            });
            let created = self.post("pods", &pod).await;
            created.context("cannot create the drill's pods")?;
        }
        Ok(())
    }

    async fn post(&self, resource: &str, object: &Value) -> Result<Value> {
        let request = Request::post(self.path(resource)).header("content-type", "application/json");
        let request = request.body(object.to_string().into_bytes())?;
        Ok(self
            .cluster
            .call(self.cluster.client.request(request))
            .await?)
    }

    /// Describes a pod that does not run yet, and fails if one cannot.
    pub(super) async fn pending(&self) -> Result<Option<String>> {
        let mut pending = None;
        for (index, node) in self.nodes().enumerate() {
            let pod = crate::pages::get(self.cluster, &self.pod_path(index), API_TIMEOUT).await;
            let pod = pod.with_context(|| format!("cannot read the pod on {node}"))?;
            let status = &pod["status"];
            let state = &status["containerStatuses"][0]["state"];
            let text = |field: &str| {
                let sources = [status, &state["terminated"], &state["waiting"]];
                sources
                    .iter()
                    .find_map(|source| source[field].as_str())
                    .unwrap_or_default()
            };
            match (text("phase"), text("reason")) {
                ("Running", _) => {}
                ("Pending", "" | "ContainerCreating" | "PodInitializing" | "ErrImagePull") => {
                    pending = Some(format!(
                        "the pod on {node} is still Pending; see `kubectl -n {} get events`",
                        self.cluster.namespace
                    ));
                }
                // A usage error.
                _ if state["terminated"]["exitCode"] == 64 => {
                    bail!("the agent's image on {node} is too old for this drill; upgrade swimlet")
                }
                (_, reason) => bail!(
                    "the pod on {node} cannot start: {reason}: {}",
                    text("message")
                ),
            }
        }
        Ok(pending)
    }

    /// Deletes the pods too, because the garbage collector may have run on the dead node.
    pub(super) async fn remove(&self) -> Result<()> {
        let pods = (0..self.agents.len()).map(|index| self.pod_path(index));
        let paths = pods.chain([format!("{}/{}", self.path("services"), self.name)]);
        join_all(paths.map(|path| self.delete(path)))
            .await
            .into_iter()
            .collect()
    }

    async fn delete(&self, path: String) -> Result<()> {
        let mut fault = Fault::Timeout(ATTEMPT_TIMEOUT);
        for _ in 0..DELETE_ATTEMPTS {
            let request = Request::delete(&path).body(Vec::new())?;
            let deleted = self.cluster.call(self.cluster.client.request_text(request));
            match timeout(ATTEMPT_TIMEOUT, deleted).await {
                Ok(Ok(_) | Err(Fault::NotFound)) => return Ok(()),
                Ok(Err(refusal)) => fault = refusal,
                Err(_) => continue,
            }
            sleep(Duration::from_secs(1)).await;
        }
        Err(fault.into())
    }

    pub(super) fn removal_command(&self) -> String {
        let (namespace, name) = (&self.cluster.namespace, &self.name);
        format!("kubectl -n {namespace} delete services,pods -l {INSTANCE}={name}")
    }
}

/// The namespace has admitted the agent's resources and tolerations, so they fit its limit ranges and
/// its quotas' required fields. With the agent's priority, a full node would evict a workload.
fn pod_spec(agent: &PodSpec, service: SocketAddr, seconds: u64, is_target: bool) -> Result<Value> {
    let container = agent
        .containers
        .iter()
        .find(|container| container.name == "swimlet");
    let container = container.context("an agent's pod has no container named swimlet")?;
    let resources = container.resources.clone().unwrap_or_default();
    Ok(json!({
        "nodeName": agent.node_name,
        "tolerations": agent.tolerations,
        "imagePullSecrets": agent.image_pull_secrets,
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "restartPolicy": "Never",
        // The program exits by itself. This also ends a pod that never started, or has a sidecar.
        "activeDeadlineSeconds": seconds + MARGIN_S,
        // Otherwise a deletion would wait for the dead node's kubelet.
        "terminationGracePeriodSeconds": 0,
        "securityContext": { "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" } },
        "containers": [{
            "name": "drill",
            "image": container.image,
            "imagePullPolicy": container.image_pull_policy,
            "args": ["drill-pod", service, seconds.to_string(), is_target.to_string()],
            "terminationMessagePolicy": "FallbackToLogsOnError",
            "resources": { "requests": resources.requests, "limits": resources.limits },
            "securityContext": { "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true,
                "capabilities": { "drop": ["ALL"] } },
        }],
    }))
}
