//! Simulated kubelets for a real API server with swimlet's manifests, and node Leases slow or off.
//!
//! Unlike the fake API server's kubelets, they poll nothing, mount tokens and answer proof checks. They share their
//! connections, so they send reviews as one node, and write as the admin.

mod objects;
mod port;
mod volumes;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result};
use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use http::{Method, Request, header::CONTENT_TYPE};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, Time};
use kube::Client;
use serde_json::{Value, json};
use swimlet_agent::{Enroller, EnrolmentFiles, Spec};
use swimlet_demo::create_service;
use swimlet_member::Lifetimes;
use swimlet_protocol::Zone;
use swimlet_rig::{ControlPlane, User};
use tokio::net::TcpListener;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, sleep_until, timeout};

use super::{node_name, zone_of};
use port::Port;
pub(crate) use volumes::Volumes;

const PODS: &str = "/api/v1/namespaces/swimlet-system/pods";
const REPLICAS: &str = "/api/v1/namespaces/default/pods";
const REPLICA_SETS: &str = "/apis/apps/v1/namespaces/default/replicasets";
/// A ReplicaSet runs on at least this many consecutive nodes. So it outlives a zone, and ten nodes that crash.
const REPLICAS_EACH: usize = 12;
const TOKENS: &str = "/api/v1/namespaces/swimlet-system/serviceaccounts/swimlet-agent/token";
const AGENTS: &str = "/apis/apps/v1/namespaces/swimlet-system/daemonsets/swimlet-agent";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
/// Long enough that no run needs new tokens.
const TOKEN_LIFETIME: Duration = Duration::from_hours(24);
/// The defaults of `nodeStatusUpdateFrequency` and `nodeStatusReportFrequency`.
const STATUS_CHECK: Duration = Duration::from_secs(10);
const STATUS_REPORT: Duration = Duration::from_mins(5);
/// Concurrent requests of one client. Each needs a connection, and so an open file.
const REQUESTS_MAX: usize = 32;
const ENROLMENT_TIMEOUT: Duration = Duration::from_mins(5);

/// An API client for untyped objects, with a limit on concurrent requests.
pub(crate) struct Rest {
    client: Client,
    permits: Semaphore,
    failures: AtomicUsize,
}

/// The kubelets of all nodes.
pub(crate) struct Kubelets {
    pub(crate) admin: Rest,
    reviewer: Rest,
    daemon_set: Value,
    /// Each node runs one pod of one of them.
    replica_sets: Vec<Value>,
    /// Has the mesh's CA bundle, and a folder with the volumes of each agent pod.
    folder: PathBuf,
    /// The port on which all kubelets serve.
    pub(super) port: u16,
    /// `nodeLeaseDurationSeconds`.
    lease_duration: Duration,
    renewals: AtomicUsize,
    /// While nodes join, the kubelets repeat no review and skip status reports, which leaves that CPU to the joins.
    is_starting: AtomicBool,
    /// By node index; empty until the node joins.
    nodes: Vec<OnceLock<Kubelet>>,
}

struct Kubelet {
    name: String,
    port: Port,
    /// The Lease as last stored.
    lease: Mutex<Value>,
    is_marked: AtomicBool,
    is_replica_marked: AtomicBool,
    /// Whether the Node carries a heartbeat request.
    is_asked: AtomicBool,
}

/// What a kubelet does periodically.
#[derive(Clone, Copy)]
enum Duty {
    RenewLease(Duration),
    ReportStatus,
    CheckStatus,
}

impl Rest {
    async fn new(cluster: &ControlPlane, user: &User) -> Result<Self> {
        Ok(Self {
            client: cluster.client(user).await?,
            permits: Semaphore::new(REQUESTS_MAX),
            failures: AtomicUsize::new(0),
        })
    }

    pub(crate) async fn get(&self, path: &str) -> Result<String> {
        self.send(Method::GET, path, String::new()).await
    }

    pub(crate) async fn create(&self, path: &str, object: Value) -> Result<Value> {
        Ok(self
            .send(Method::POST, path, object.to_string())
            .await?
            .parse()?)
    }

    async fn patch_status(&self, path: &str, status: Value) -> Result<()> {
        let patch = json!({ "status": status }).to_string();
        self.send(Method::PATCH, &format!("{path}/status"), patch)
            .await
            .map(drop)
    }

    /// Boxed, because each of thousands of idle connections would otherwise hold room for this future.
    fn send<'a>(
        &'a self,
        method: Method,
        path: &'a str,
        body: String,
    ) -> BoxFuture<'a, Result<String>> {
        let format = match method {
            Method::PATCH => "application/strategic-merge-patch+json",
            _ => "application/json",
        };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(CONTENT_TYPE, format);
        Box::pin(async move {
            let _permit = self.permits.acquire().await?;
            let response = self
                .client
                .request_text(request.body(body.into_bytes())?)
                .await;
            self.failures.fetch_add(response.is_err().into(), Relaxed);
            response.with_context(|| format!("a request for {path} failed"))
        })
    }
}

impl Kubelets {
    /// Prepares for `nodes` kubelets. Also returns the task that runs them.
    pub(crate) async fn new(
        cluster: &ControlPlane,
        nodes: usize,
        volumes: &Volumes,
        lease_duration: Duration,
    ) -> Result<(Arc<Self>, BoxFuture<'static, ()>)> {
        let admin = Rest::new(cluster, &User::Admin).await?;
        let listener = port::listen_for_all()?;
        let kubelets = Arc::new(Self {
            daemon_set: admin.get(AGENTS).await?.parse()?,
            replica_sets: create_replica_sets(&admin, nodes).await?,
            admin,
            reviewer: Rest::new(cluster, &User::node(&node_name(0))).await?,
            folder: volumes.folder.clone(),
            port: listener.local_addr()?.port(),
            lease_duration,
            renewals: AtomicUsize::new(0),
            is_starting: AtomicBool::new(true),
            nodes: (0..nodes).map(|_| OnceLock::new()).collect(),
        });
        Ok((kubelets.clone(), kubelets.run(listener).boxed()))
    }

    async fn run(self: Arc<Self>, listener: TcpListener) {
        tokio::join!(
            port::serve(self.clone(), listener),
            self.renew_leases(self.lease_duration),
            self.repeat(STATUS_REPORT, Duty::ReportStatus),
            self.repeat(STATUS_CHECK, Duty::CheckStatus),
        );
    }

    /// Begins the periodic reviews and status reports.
    pub(crate) fn finish_start(&self) {
        self.is_starting.store(false, Relaxed);
    }

    /// Renews each Lease four times per `duration`, until it is cancelled.
    pub(crate) async fn renew_leases(&self, duration: Duration) {
        self.repeat(duration / 4, Duty::RenewLease(duration)).await;
    }

    /// The file from which agents read the mesh's CA bundle.
    pub(crate) fn ca_file(&self) -> PathBuf {
        self.folder.join("ca.crt")
    }

    /// Returns the number of requests that have failed since the last call.
    pub(crate) fn take_failures(&self) -> usize {
        self.admin.failures.swap(0, Relaxed) + self.reviewer.failures.swap(0, Relaxed)
    }

    /// Returns the number of Lease renewals so far.
    pub(crate) fn renewals(&self) -> usize {
        self.renewals.load(Relaxed)
    }

    /// Returns the number of nodes whose Node or replica is not Ready.
    pub(crate) fn marked(&self) -> usize {
        let kubelets = self.nodes.iter().filter_map(OnceLock::get);
        kubelets
            .filter(|kubelet| {
                kubelet.is_marked.load(Relaxed) || kubelet.is_replica_marked.load(Relaxed)
            })
            .count()
    }

    /// Takes the place of a kubelet's watch of its own Node.
    pub(super) fn observe(&self, index: usize, is_marked: bool, is_asked: bool) {
        if let Ok(kubelet) = self.get(index) {
            kubelet.is_marked.store(is_marked, Relaxed);
            kubelet.is_asked.store(is_asked, Relaxed);
        }
    }

    /// Takes the place of a kubelet's watch of its pods.
    pub(super) fn observe_replica(&self, index: usize, is_marked: bool) {
        if let Ok(kubelet) = self.get(index) {
            kubelet.is_replica_marked.store(is_marked, Relaxed);
        }
    }

    /// Creates a Node with its Lease, its replica and its agent pod, and mounts that pod's tokens.
    pub(super) async fn register(&self, index: usize, address: SocketAddr) -> Result<()> {
        let (name, admin) = (node_name(index), &self.admin);
        let kubelet = Kubelet {
            port: Port::new(&name, address)?,
            name: name.clone(),
            lease: Mutex::default(),
            is_marked: AtomicBool::new(false),
            is_replica_marked: AtomicBool::new(false),
            is_asked: AtomicBool::new(false),
        };
        // The aggregators check the port as soon as they see the Node.
        let mut lease = self.nodes[index].get_or_init(|| kubelet).lease.lock().await;
        let node = admin
            .create(
                "/api/v1/nodes",
                objects::node(&name, &zone_of(index)?, address),
            )
            .await?;
        *lease = admin
            .create(LEASES, objects::lease(&node, self.lease_duration))
            .await?;
        let set = &self.replica_sets[replica_set_of(index, self.nodes.len())];
        admin.create(REPLICAS, objects::pod(set, &name)).await?;
        self.report_running(REPLICAS, index).await?;
        let pod = admin
            .create(PODS, objects::pod(&self.daemon_set, &name))
            .await?;
        let volumes = self.folder.join(name);
        std::fs::create_dir(&volumes)?;
        for (file, audiences) in [("token", &["swimlet-enrolment"][..]), ("proof", &[])] {
            let request = json!({"spec": {
                "audiences": audiences,
                "expirationSeconds": TOKEN_LIFETIME.as_secs(),
                "boundObjectRef": objects::reference(&pod),
            }});
            let issued = admin.create(TOKENS, request).await?;
            let token = issued["status"]["token"].as_str();
            std::fs::write(volumes.join(file), token.context("no token was issued")?)?;
        }
        Ok(())
    }

    /// Gives an agent the settings of its pod. It enrols, unless its volume has a certificate.
    pub(super) async fn configure(&self, mut agent: Spec) -> Result<Spec> {
        let member = &mut agent.member;
        let volumes = self.folder.join(member.identity.name.as_str());
        agent.checks = agent.checks.with_proof_token(Some(volumes.join("proof")));
        member.state_dir = Some(volumes.clone());
        let files = EnrolmentFiles {
            token: volumes.join("token"),
            authorities: self.ca_file(),
            state_dir: volumes,
        };
        let (identity, seeds) = (member.identity.clone(), member.seeds.clone());
        let mut enroller = Enroller::new(identity, seeds, files, Lifetimes::SHIPPED);
        let enrolled = timeout(ENROLMENT_TIMEOUT, enroller.obtain()).await;
        member.credentials = enrolled.context("an agent cannot enrol; --log warn shows why")?;
        member.zone = Zone::default();
        Ok(agent)
    }

    /// Reports the agent pod as running and Ready.
    pub(super) async fn report_pod(&self, index: usize) -> Result<()> {
        self.report_running(PODS, index).await
    }

    /// Reports the node's pod among `pods` as running and Ready.
    async fn report_running(&self, pods: &str, index: usize) -> Result<()> {
        let Kubelet { name, port, .. } = self.get(index)?;
        let status = objects::pod_status(port.address.ip());
        self.admin
            .patch_status(&format!("{pods}/{name}"), status)
            .await
    }

    pub(super) async fn crash(&self, index: usize) -> Result<()> {
        self.get(index)?.port.silence().await
    }

    pub(super) async fn boot(&self, index: usize) -> Result<()> {
        self.get(index)?.port.reopen().await;
        self.perform(index, Duty::RenewLease(self.lease_duration))
            .await?;
        self.perform(index, Duty::CheckStatus).await
    }

    fn get(&self, index: usize) -> Result<&Kubelet> {
        let kubelet = self.nodes.get(index).and_then(OnceLock::get);
        kubelet.context("the node has not joined")
    }

    /// Has each kubelet perform `duty` once per `period`, evenly spread. Never returns.
    async fn repeat(&self, period: Duration, duty: Duty) {
        let (began, nodes) = (Instant::now(), self.nodes.len());
        let turn = |turn: usize| async move {
            let due = began + period.mul_f64(turn as f64 / nodes as f64);
            sleep_until(due).await;
            // A kubelet does not make up for missed renewals. Catching up would overstate their rate.
            if matches!(duty, Duty::RenewLease(_)) && due.elapsed() > period / 10 {
                return;
            }
            if let Err(error) = self.perform(turn % nodes, duty).await {
                tracing::debug!(?error, "a simulated kubelet skips its turn");
            }
        };
        stream::iter(0..)
            .for_each_concurrent(REQUESTS_MAX, turn)
            .await;
    }

    async fn perform(&self, index: usize, duty: Duty) -> Result<()> {
        let Some(kubelet) = self.nodes[index].get() else {
            return Ok(());
        };
        // Also waits for the registration.
        let mut lease = kubelet.lease.lock().await;
        let node = format!("/api/v1/nodes/{}", kubelet.name);
        match duty {
            _ if kubelet.port.is_silent() => {}
            Duty::RenewLease(duration) => {
                lease["spec"]["renewTime"] = json!(MicroTime(Timestamp::now()));
                lease["spec"]["leaseDurationSeconds"] = duration.as_secs().into();
                let path = format!("{LEASES}/{}", kubelet.name);
                *lease = self
                    .admin
                    .send(Method::PUT, &path, lease.to_string())
                    .await?
                    .parse()?;
                self.renewals.fetch_add(1, Relaxed);
            }
            Duty::ReportStatus | Duty::CheckStatus if kubelet.is_marked.load(Relaxed) => {
                let status = objects::report(Some(Time(Timestamp::now())));
                self.admin.patch_status(&node, status).await?;
                self.report_pod(index).await?;
            }
            Duty::ReportStatus if self.is_starting.load(Relaxed) => {}
            Duty::CheckStatus if !kubelet.is_asked.load(Relaxed) => {}
            Duty::ReportStatus | Duty::CheckStatus => {
                self.admin
                    .patch_status(&node, objects::report(None))
                    .await?;
            }
        }
        let is_running = matches!(duty, Duty::CheckStatus) && !kubelet.port.is_silent();
        if is_running && kubelet.is_replica_marked.load(Relaxed) {
            self.report_running(REPLICAS, index).await?;
        }
        Ok(())
    }
}

fn replica_set_of(index: usize, nodes: usize) -> usize {
    index * (nodes / REPLICAS_EACH).max(1) / nodes
}

/// Each gets a Service, without which its pods would wait for their Nodes.
async fn create_replica_sets(admin: &Rest, nodes: usize) -> Result<Vec<Value>> {
    let (indexes, set_of) = (Vec::from_iter(0..nodes), |it: &usize| {
        replica_set_of(*it, nodes)
    });
    let mut sets = Vec::new();
    for hosts in indexes.chunk_by(|one, next| set_of(one) == set_of(next)) {
        let name = format!("web-{}", sets.len());
        let set = objects::replica_set(&name, hosts.len());
        let selector = &set["spec"]["selector"]["matchLabels"];
        let hosts = Vec::from_iter(hosts.iter().copied().map(node_name));
        create_service(admin.client.clone(), &name, selector, &hosts).await?;
        sets.push(admin.create(REPLICA_SETS, set).await?);
    }
    Ok(sets)
}
