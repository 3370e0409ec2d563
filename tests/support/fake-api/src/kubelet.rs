//! Hollow (simulated) kubelets, which make a kubelet's API calls but run no containers.

mod port;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, Time};
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt};
use serde_json::json;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::ids::SplitMix64;
use port::KubeletPort;

pub use port::PortError;

/// Both the kubelet's `nodeStatusUpdateFrequency` and its lease's renewal (a quarter of 40 s).
const PERIOD: Duration = Duration::from_secs(10);

/// `nodeLeaseDurationSeconds`' default.
const LEASE_DURATION_S: i32 = 40;

/// A status that did not change is reported this often (`nodeStatusReportFrequency`' default).
const REPORT_PERIOD: Duration = Duration::from_secs(300);

/// The jitter on both loops (`nodeStatusUpdateJitter`, `wait.JitterUntil(…, 0.04)`).
const JITTER: f64 = 0.04;

/// The back-off while Lease writes fail (`backoffEnsureLease`: doubled from 100 ms up to 7 s).
const BACKOFF_FIRST: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(7);

const LEASE_NAMESPACE: &str = "kube-node-lease";

/// The configuration of a hollow (simulated) kubelet.
#[derive(Clone, Debug)]
pub struct KubeletSpec {
    /// The Node's name, also its host name and the name of its Lease.
    pub name: String,
    /// The Node's `topology.kubernetes.io/zone`.
    pub zone: Option<String>,
    /// The Node's InternalIP; loopback if the port is to be served.
    pub address: IpAddr,
    /// The Node's `status.daemonEndpoints.kubeletEndpoint.Port`. With `serve`, 0 takes a free port.
    pub port: u16,
    /// Whether to serve the port: TLS with a self-signed certificate, and 401 for every request.
    pub serve: bool,
    /// Pods to put on the Node.
    pub pods: Vec<HollowPod>,
    /// The interval of both Node status checks and Lease renewals. The default is a kubelet's 10 s. Shorten it only if
    /// a test would otherwise wait.
    pub period: Duration,
    /// `leaseDurationSeconds` of the Lease, in seconds; 40 by default.
    pub lease_duration_s: i32,
    /// The delay of the first Lease renewal; `None` means a whole period. It keeps kubelets that start together from
    /// renewing in step, which real kubelets do not do.
    pub first_renewal: Option<Duration>,
}

impl KubeletSpec {
    /// A kubelet with the defaults of Kubernetes on 127.0.0.1, with a port that is served and no Pods.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            zone: None,
            address: Ipv4Addr::LOCALHOST.into(),
            port: 0,
            serve: true,
            pods: Vec::new(),
            period: PERIOD,
            lease_duration_s: LEASE_DURATION_S,
            first_renewal: None,
        }
    }
}

/// A Pod of a hollow kubelet: one container that runs as long as the kubelet does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HollowPod {
    /// The pod's namespace, which must already exist.
    pub namespace: String,
    /// The pod's name.
    pub name: String,
}

/// Why a hollow kubelet could not start.
#[derive(Debug, thiserror::Error)]
pub enum KubeletError {
    /// No client could be made for the server.
    #[error("cannot create an API client for the simulated kubelet: {0}")]
    Client(#[source] kube::Error),
    /// The kubelet's port could not be set up.
    #[error(transparent)]
    Port(#[from] PortError),
    /// The server rejected an object that the kubelet registers.
    #[error("the simulated kubelet {name} cannot write {what} to the API server: {source}")]
    Register {
        /// The kind of object that could not be created: Node, Pod or Lease.
        what: &'static str,
        /// The kubelet's name.
        name: String,
        /// The Kubernetes client's error.
        source: kube::Error,
    },
}

/// A running hollow kubelet. Dropped, it stops as by [`kill`](Self::kill).
///
/// It makes the same API requests as a 1.37 kubelet (`pkg/kubelet/kubelet_node_status.go`, `pkg/kubelet/status`,
/// `component-helpers/apimachinery/lease`). It registers its Node, renews its Lease, and restores its Pods' `Ready`. It
/// reverts another writer's `Ready` with a strategic merge patch of the whole condition, without a resourceVersion. It
/// never re-registers a Node that was deleted while it ran.
pub struct HollowKubelet {
    agent: Arc<Agent>,
    port: Option<KubeletPort>,
    running: Mutex<Option<Running>>,
    tasks: TaskTracker,
    stopping: CancellationToken,
}

struct Running {
    end: CancellationToken,
    task: JoinHandle<()>,
}

impl HollowKubelet {
    pub(crate) async fn start(
        mut spec: KubeletSpec,
        client: Client,
        seed: u64,
        tasks: &TaskTracker,
        stopping: CancellationToken,
    ) -> Result<Self, KubeletError> {
        let mut port = None;
        if spec.serve {
            let address = SocketAddr::new(spec.address, spec.port);
            let served = KubeletPort::open(&spec.name, address, tasks, &stopping).await?;
            spec.port = served.address().port();
            port = Some(served);
        }
        // Mix the name into the seed, so that kubelets with the same seed get different jitter.
        let seed = spec.name.bytes().fold(seed, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01B3)
        });
        let agent = Arc::new(Agent::new(spec, client, seed));
        agent.register().await?;
        let lease = agent
            .ensure_lease()
            .await
            .map_err(|source| agent.refused("the Lease", source))?;
        let kubelet = Self {
            agent,
            port,
            running: Mutex::new(None),
            tasks: tasks.clone(),
            stopping,
        };
        kubelet.run(lease, true).await;
        Ok(kubelet)
    }

    /// The Node's name.
    pub fn name(&self) -> &str {
        &self.agent.spec.name
    }

    /// The kubelet's port as the Node has it.
    pub fn port(&self) -> u16 {
        self.agent.spec.port
    }

    /// Simulates a host crash: requests stop, and the port drops all traffic. New connections hang in their handshake.
    /// Established ones get no response and are not closed.
    ///
    /// A request that was already on its way may still arrive.
    ///
    /// # Errors
    ///
    /// [`PortError`] if the port could not be silenced; the kubelet's work has stopped all the same.
    pub async fn stop(&self) -> Result<(), PortError> {
        self.halt().await;
        match &self.port {
            Some(port) => port.silence().await,
            None => Ok(()),
        }
    }

    /// Simulates a process crash on a running host: requests stop, connections close, and the port refuses new ones.
    ///
    /// # Errors
    ///
    /// [`PortError`] if another socket took the port in the meantime.
    pub async fn kill(&self) -> Result<(), PortError> {
        self.halt().await;
        match &self.port {
            Some(port) => port.refuse().await,
            None => Ok(()),
        }
    }

    /// Starts again after [`stop`](Self::stop) or [`kill`](Self::kill): the port is served, and the Node's status, the
    /// Lease and the Pods are written at once, as a kubelet does after its start.
    ///
    /// # Errors
    ///
    /// [`PortError`] if the port cannot be served again; the kubelet stays down then.
    pub async fn resume(&self) -> Result<(), PortError> {
        self.start_again(false).await
    }

    /// Like [`Self::resume`], after a pause of its host: its status loop first waits out its period.
    ///
    /// # Errors
    /// As for [`Self::resume`].
    pub async fn thaw(&self) -> Result<(), PortError> {
        self.start_again(true).await
    }

    async fn start_again(&self, fresh: bool) -> Result<(), PortError> {
        if let Some(port) = &self.port {
            port.serve().await?;
        }
        self.run(None, fresh).await;
        Ok(())
    }

    /// Like [`resume`](Self::resume), after a reboot: the report that makes the Node Ready has a new boot ID.
    ///
    /// # Errors
    ///
    /// As [`resume`](Self::resume).
    pub async fn reboot(&self) -> Result<(), PortError> {
        self.agent.reboots.fetch_add(1, Ordering::Relaxed);
        self.resume().await
    }

    async fn run(&self, lease: Option<Lease>, fresh: bool) {
        let mut running = self.running.lock().await;
        if running.is_some() {
            return;
        }
        let end = self.stopping.child_token();
        let (agent, ended) = (Arc::clone(&self.agent), end.clone());
        let task = self.tasks.spawn(async move {
            tokio::select! {
                () = agent.run(lease, fresh) => {}
                () = ended.cancelled() => {}
            }
        });
        *running = Some(Running { end, task });
    }

    async fn halt(&self) {
        let Some(Running { end, task }) = self.running.lock().await.take() else {
            return;
        };
        end.cancel();
        if let Err(error) = task.await {
            tracing::error!(kubelet = self.name(), %error, "the simulated kubelet's task failed");
        }
    }
}

impl Drop for HollowKubelet {
    fn drop(&mut self) {
        self.stopping.cancel();
    }
}

/// The state of the kubelet's background task.
struct Agent {
    spec: KubeletSpec,
    client: Client,
    jitter: std::sync::Mutex<SplitMix64>,
    /// When its Pods became Ready. It restores their condition with this transition time.
    pods_ready_at: Time,
    reboots: AtomicU32,
}

impl Agent {
    fn new(spec: KubeletSpec, client: Client, seed: u64) -> Self {
        let jitter = std::sync::Mutex::new(SplitMix64::new(seed));
        Self {
            spec,
            client,
            jitter,
            pods_ready_at: now(),
            reboots: AtomicU32::new(0),
        }
    }

    /// Creates the Node and the Pods, unless they exist.
    async fn register(&self) -> Result<(), KubeletError> {
        let nodes: Api<Node> = Api::all(self.client.clone());
        created(
            nodes
                .create(&PostParams::default(), &from_json(self.node()))
                .await,
        )
        .map_err(|source| self.refused("the Node", source))?;
        for pod in &self.spec.pods {
            let pods: Api<Pod> = Api::namespaced(self.client.clone(), &pod.namespace);
            created(
                pods.create(&PostParams::default(), &from_json(self.pod(pod)))
                    .await,
            )
            .map_err(|source| self.refused("a Pod", source))?;
        }
        self.sync_pods()
            .await
            .map_err(|source| self.refused("a Pod's status", source))
    }

    /// `fresh` means that all objects have just been written.
    async fn run(&self, lease: Option<Lease>, fresh: bool) {
        tokio::join!(self.keep_lease(lease), self.keep_status(fresh));
    }

    async fn keep_lease(&self, mut held: Option<Lease>) {
        if held.is_some() {
            match self.spec.first_renewal {
                Some(time) => sleep(time).await,
                None => self.pause().await,
            }
        }
        loop {
            held = self.renew(held).await;
            self.pause().await;
        }
    }

    /// Renews the Lease from the cached copy. If that fails, it retries with a live read until it succeeds.
    async fn renew(&self, held: Option<Lease>) -> Option<Lease> {
        if let Some(lease) = held {
            match self.put_lease(lease).await {
                Ok(lease) => return Some(lease),
                Err(error) => {
                    tracing::debug!(kubelet = self.spec.name, %error, "the Lease was not renewed at once")
                }
            }
        }
        let mut backoff = BACKOFF_FIRST;
        loop {
            match self.ensure_lease().await {
                Ok(lease) => return lease,
                Err(error) => {
                    tracing::debug!(kubelet = self.spec.name, %error, "cannot renew the Lease; retrying")
                }
            }
            sleep(backoff).await;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    }

    /// Renews or creates the Lease. Returns `None` if the Node, which a new Lease needs as its owner, is gone.
    async fn ensure_lease(&self) -> Result<Option<Lease>, kube::Error> {
        let leases: Api<Lease> = Api::namespaced(self.client.clone(), LEASE_NAMESPACE);
        if let Some(lease) = leases.get_opt(&self.spec.name).await? {
            return self.put_lease(lease).await.map(Some);
        }
        let nodes: Api<Node> = Api::all(self.client.clone());
        let Some(node) = nodes.get_opt(&self.spec.name).await? else {
            return Ok(None);
        };
        let lease: Lease = from_json(json!({
            "metadata": {"name": self.spec.name, "ownerReferences": [
                {"apiVersion": "v1", "kind": "Node", "name": self.spec.name, "uid": node.uid().unwrap_or_default()},
            ]},
            "spec": {
                "holderIdentity": self.spec.name,
                "leaseDurationSeconds": self.spec.lease_duration_s,
                "renewTime": MicroTime(Timestamp::now()),
            },
        }));
        leases
            .create(&PostParams::default(), &lease)
            .await
            .map(Some)
    }

    async fn put_lease(&self, mut lease: Lease) -> Result<Lease, kube::Error> {
        let spec = lease.spec.get_or_insert_default();
        spec.renew_time = Some(MicroTime(Timestamp::now()));
        spec.lease_duration_seconds = Some(self.spec.lease_duration_s);
        let leases: Api<Lease> = Api::namespaced(self.client.clone(), LEASE_NAMESPACE);
        leases
            .replace(&self.spec.name, &PostParams::default(), &lease)
            .await
    }

    async fn keep_status(&self, fresh: bool) {
        let mut reported = fresh.then(Instant::now);
        if fresh {
            self.pause().await;
        }
        loop {
            let due = reported.is_none_or(|at| at.elapsed() >= REPORT_PERIOD);
            match self.sync_node(due).await {
                Ok(true) => reported = Some(Instant::now()),
                Ok(false) => {}
                Err(error) => {
                    tracing::debug!(kubelet = self.spec.name, %error, "the Node's status was not written")
                }
            }
            if let Err(error) = self.sync_pods().await {
                tracing::debug!(kubelet = self.spec.name, %error, "the Pods' status was not written");
            }
            self.pause().await;
        }
    }

    /// Writes the Ready condition if it is not True, or if a report is due. Returns whether it wrote.
    async fn sync_node(&self, due: bool) -> Result<bool, kube::Error> {
        let nodes: Api<Node> = Api::all(self.client.clone());
        let Some(node) = nodes.get_opt(&self.spec.name).await? else {
            return Ok(false);
        };
        let conditions = node
            .status
            .and_then(|status| status.conditions)
            .unwrap_or_default();
        let ready = conditions
            .into_iter()
            .find(|c| c.type_ == "Ready" && c.status == "True");
        if ready.is_some() && !due {
            return Ok(false);
        }
        let since = ready
            .and_then(|condition| condition.last_transition_time)
            .unwrap_or_else(now);
        let mut patch = json!({"status": {
            "$setElementOrder/conditions": [{"type": "Ready"}],
            "conditions": [ready_condition(&since)],
        }});
        if let reboots @ 1.. = self.reboots.load(Ordering::Relaxed) {
            patch["status"]["nodeInfo"] = json!({"bootID": format!("reboot-{reboots}")});
        }
        nodes
            .patch_status(
                &self.spec.name,
                &PatchParams::default(),
                &Patch::Strategic(patch),
            )
            .await?;
        Ok(true)
    }

    /// Makes every Pod on the Node Running and Ready again, with its original transition time. Like the status
    /// manager's, the patch has the Pod's UID, so it does not change a new Pod of the same name.
    async fn sync_pods(&self) -> Result<(), kube::Error> {
        let pods: Api<Pod> = Api::all(self.client.clone());
        let mine = ListParams::default().fields(&format!("spec.nodeName={}", self.spec.name));
        for pod in pods.list(&mine).await? {
            let conditions = pod
                .status
                .as_ref()
                .and_then(|status| status.conditions.as_ref());
            if conditions
                .into_iter()
                .flatten()
                .any(|c| c.type_ == "Ready" && c.status == "True")
            {
                continue;
            }
            let patch = json!({
                "metadata": {"uid": pod.uid()},
                "status": {
                    "phase": "Running",
                    "conditions": [
                        {"type": "ContainersReady", "status": "True", "lastTransitionTime": self.pods_ready_at},
                        {"type": "Ready", "status": "True", "lastProbeTime": null, "reason": null, "message": null,
                         "lastTransitionTime": self.pods_ready_at},
                    ],
                },
            });
            let pods: Api<Pod> =
                Api::namespaced(self.client.clone(), &pod.namespace().unwrap_or_default());
            pods.patch_status(
                &pod.name_any(),
                &PatchParams::default(),
                &Patch::Strategic(patch),
            )
            .await?;
        }
        Ok(())
    }

    async fn pause(&self) {
        let stretch = self
            .jitter
            .lock()
            .map_or(1.0, |mut jitter| jitter.stretch(JITTER));
        sleep(self.spec.period.mul_f64(stretch)).await;
    }

    fn node(&self) -> serde_json::Value {
        let mut labels =
            json!({"kubernetes.io/hostname": self.spec.name, "kubernetes.io/os": "linux"});
        if let Some(zone) = &self.spec.zone {
            labels["topology.kubernetes.io/zone"] = zone.as_str().into();
        }
        json!({
            "metadata": {"name": self.spec.name, "labels": labels},
            "status": {
                "addresses": [
                    {"type": "InternalIP", "address": self.spec.address},
                    {"type": "Hostname", "address": self.spec.name},
                ],
                "conditions": [ready_condition(&now())],
                "daemonEndpoints": {"kubeletEndpoint": {"Port": self.spec.port}},
            },
        })
    }

    fn pod(&self, pod: &HollowPod) -> serde_json::Value {
        json!({
            "metadata": {"namespace": pod.namespace, "name": pod.name},
            "spec": {
                "nodeName": self.spec.name,
                "containers": [{"name": "hollow", "image": "registry.k8s.io/pause"}],
            },
        })
    }

    fn refused(&self, what: &'static str, source: kube::Error) -> KubeletError {
        KubeletError::Register {
            what,
            name: self.spec.name.clone(),
            source,
        }
    }
}

fn ready_condition(since: &Time) -> serde_json::Value {
    json!({
        "type": "Ready", "status": "True", "reason": "KubeletReady", "message": "kubelet is posting ready status",
        "lastHeartbeatTime": now(), "lastTransitionTime": since,
    })
}

/// Treats `AlreadyExists` as success.
fn created<T>(result: Result<T, kube::Error>) -> Result<(), kube::Error> {
    match result {
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) if status.reason == "AlreadyExists" => Ok(()),
        Err(error) => Err(error),
    }
}

fn from_json<T: serde::de::DeserializeOwned>(object: serde_json::Value) -> T {
    serde_json::from_value(object).expect("a literal of this module fits its type")
}

fn now() -> Time {
    Time(Timestamp::now())
}
