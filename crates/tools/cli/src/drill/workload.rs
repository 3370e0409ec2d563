//! The drill's Service and pods, which are all that it writes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use axum::http::Request;
use futures::future::join_all;
use k8s_openapi::api::core::v1::PodSpec;
use serde::Serialize;
use serde_json::{Value, json};
use swimlet_kube_io::{Fault, WAIT_FOR_NODE_ANNOTATION};
use tokio::time::{Instant, sleep, timeout};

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
/// A client that is still Pending by then is left out. Its node may have run out of pod addresses.
const CLIENT_START_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Workload<'a> {
    pub(super) cluster: &'a Cluster,
    /// The Service's name. It is random, so that drills leave each other's objects alone.
    pub(super) name: String,
    agents: Vec<PodSpec>,
    /// By the index of their pod.
    pub(super) left_out: BTreeMap<usize, LeftOut>,
}

/// A node whose client cannot run.
#[derive(Serialize)]
pub(super) struct LeftOut {
    pub(super) node: String,
    pub(super) reason: String,
}

impl<'a> Workload<'a> {
    /// Each pod takes its node, image and resources from one of `agents`. Pod 0 is the target.
    pub(super) fn new(cluster: &'a Cluster, agents: Vec<PodSpec>) -> Self {
        let name = format!("swimlet-drill-{:08x}", swimlet_process::random_seed() >> 32);
        Self {
            cluster,
            name,
            agents,
            left_out: BTreeMap::new(),
        }
    }

    /// The pod index and the node of each client that takes part.
    pub(super) fn clients(&self) -> impl Iterator<Item = (usize, &str)> {
        let indexes = (1..self.agents.len()).filter(|index| !self.left_out.contains_key(index));
        indexes.map(|index| (index, self.node(index)))
    }

    fn node(&self, index: usize) -> &str {
        self.agents[index].node_name.as_deref().unwrap_or_default()
    }

    /// Continues without a pod. Fails if that is the target, or the last client.
    pub(super) fn leave_out(&mut self, index: usize, reason: String) -> Result<()> {
        let node = self.node(index).to_owned();
        ensure!(index > 0, "the pod on {node} cannot start: {reason}");
        self.left_out.insert(index, LeftOut { node, reason });
        let reasons = self.left_out.values();
        let reasons =
            Vec::from_iter(reasons.map(|client| format!("on {}: {}", client.node, client.reason)));
        ensure!(
            self.clients().next().is_some(),
            "no client can run; {}",
            reasons.join("; ")
        );
        Ok(())
    }

    pub(super) fn pod_path(&self, index: usize) -> String {
        format!("{}/{}-{index}", self.path("pods"), self.name)
    }

    fn path(&self, resource: &str) -> String {
        format!("/api/v1/namespaces/{}/{resource}", self.cluster.namespace)
    }

    pub(super) async fn create(&mut self, lifetime: Duration) -> Result<()> {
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
        // The pods have no controller, and would otherwise not count as replicas.
        metadata["annotations"][WAIT_FOR_NODE_ANNOTATION] = json!("false");
        for index in 0..self.agents.len() {
            let agent = &self.agents[index];
            metadata["name"] = json!(format!("{}-{index}", self.name));
            let pod = json!({
                "metadata": metadata,
                "spec": pod_spec(agent, address, lifetime.as_secs() + MARGIN_S, index == 0)?,
            });
            if let Err(refusal) = self.create_pod(pod).await {
                self.leave_out(index, refusal.to_string())?;
            }
        }
        Ok(())
    }

    /// A deadline puts a pod under the quotas with the scope `Terminating`, which never had to admit
    /// the agent. A pod that a quota refuses is therefore tried again without one.
    async fn create_pod(&self, mut pod: Value) -> Result<Value> {
        match self.post("pods", &pod).await {
            Err(refusal) if refusal.to_string().contains("quota") => {
                pod["spec"]["activeDeadlineSeconds"] = Value::Null;
                self.post("pods", &pod).await
            }
            created => created,
        }
    }

    async fn post(&self, resource: &str, object: &Value) -> Result<Value> {
        let request = Request::post(self.path(resource)).header("content-type", "application/json");
        let request = request.body(object.to_string().into_bytes())?;
        Ok(self
            .cluster
            .call(self.cluster.client.request(request))
            .await?)
    }

    /// Leaves out the clients that cannot start, and describes a pod that does not run yet.
    pub(super) async fn pending(&mut self, since: Instant) -> Result<Option<String>> {
        let mut pending = None;
        let clients = Vec::from_iter(self.clients().map(|(index, _)| index));
        for index in [0].into_iter().chain(clients) {
            let pod =
                crate::pagination::get(self.cluster, &self.pod_path(index), API_TIMEOUT).await;
            if let Some(reason) = failure(&pod) {
                self.leave_out(index, reason)?;
                continue;
            }
            let node = self.node(index);
            let pod = pod.with_context(|| format!("cannot read the pod on {node}"))?;
            if pod["status"]["phase"] == "Running" {
                continue;
            }
            let namespace = &self.cluster.namespace;
            let reason = format!("still Pending; see `kubectl -n {namespace} get events`");
            if index > 0 && since.elapsed() >= CLIENT_START_TIMEOUT {
                self.leave_out(index, reason)?;
            } else {
                pending = Some(format!("the pod on {node} is {reason}"));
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

/// Returns why a pod will not run, if this read of it shows that.
pub(super) fn failure(read: &Result<Value, Fault>) -> Option<String> {
    let status = match read {
        Ok(pod) => &pod["status"],
        Err(Fault::Refused { code: 404, .. }) => return Some("the pod was deleted".to_owned()),
        Err(_) => return None,
    };
    let state = &status["containerStatuses"][0]["state"];
    let text = |field: &str| {
        let sources = [status, &state["terminated"], &state["waiting"]];
        let text = sources.iter().find_map(|source| source[field].as_str());
        text.unwrap_or_default()
    };
    match (text("phase"), text("reason")) {
        ("Running", _)
        | ("Pending", "" | "ContainerCreating" | "PodInitializing" | "ErrImagePull") => None,
        // A usage error.
        _ if state["terminated"]["exitCode"] == 64 => {
            Some("the agent's image is too old for this drill; upgrade swimlet".to_owned())
        }
        (_, reason) => Some(format!("{reason}: {}", text("message"))),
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
