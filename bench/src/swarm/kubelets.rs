//! Simulated kubelets for a real API server with swimlet's manifests.
//!
//! Unlike the fake API server's kubelets, they poll nothing, mount tokens and answer proof checks. They share their
//! connections, so they send reviews as one node, and write as the admin.

mod objects;
mod port;
mod volumes;
mod workloads;

use std::collections::BTreeSet;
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
use swimlet_member::Lifetimes;
use swimlet_protocol::{Zone, lock};
use swimlet_rig::{ControlPlane, User};
use tokio::net::TcpListener;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, sleep_until, timeout};

use super::{node_name, zone_of};
use port::Port;
pub(crate) use volumes::Volumes;
pub(crate) use workloads::Shape;
use workloads::Workloads;

const PODS: &str = "/api/v1/namespaces/swimlet-system/pods";
pub(crate) const USER_PODS: &str = "/api/v1/namespaces/default/pods";
const TOKENS: &str = "/api/v1/namespaces/swimlet-system/serviceaccounts/swimlet-agent/token";
const AGENTS: &str = "/apis/apps/v1/namespaces/swimlet-system/daemonsets/swimlet-agent";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
/// Long enough that no run needs new tokens.
const TOKEN_LIFETIME: Duration = Duration::from_hours(24);
/// The defaults of `nodeStatusUpdateFrequency` and `nodeStatusReportFrequency`.
const STATUS_CHECK: Duration = Duration::from_secs(10);
const STATUS_REPORT: Duration = Duration::from_mins(5);
/// The longest that a real kubelet took to restore its pods after a pause (docs/benchmarks.md).
const PODS_SEEN_AFTER_PAUSE: Duration = Duration::from_secs(22);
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
    workloads: Workloads,
    /// Has the mesh's CA bundle, and a folder with the volumes of each agent pod.
    folder: PathBuf,
    /// The port on which all kubelets serve.
    pub(super) port: u16,
    /// `nodeLeaseDurationSeconds`.
    lease_duration: Duration,
    renewals: AtomicUsize,
    /// While nodes join, the kubelets repeat no review and skip status reports, which leaves that CPU to the joins.
    is_starting: AtomicBool,
    has_agent_pods: AtomicBool,
    /// By node index; empty until the node joins.
    nodes: Vec<OnceLock<Kubelet>>,
}

struct Kubelet {
    name: String,
    port: Port,
    /// The Lease as last stored.
    lease: Mutex<Value>,
    is_marked: AtomicBool,
    marked_pods: std::sync::Mutex<BTreeSet<String>>,
    /// The kubelet reverts no pod's mark before this time.
    sees_pods_from: std::sync::Mutex<Instant>,
    /// Whether the Node carries a heartbeat request.
    is_asked: AtomicBool,
}

/// How a stopped kubelet runs again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Return {
    Boot,
    Resume,
}

/// What a kubelet does periodically.
#[derive(Clone, Copy)]
enum Duty {
    RenewLease(Duration),
    ReportStatus,
    CheckStatus,
}

impl Rest {
    pub(crate) async fn new(cluster: &ControlPlane, user: &User) -> Result<Self> {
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

    pub(crate) async fn patch_status(&self, path: &str, status: Value) -> Result<()> {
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
        shape: Shape,
        volumes: &Volumes,
        lease_duration: Duration,
    ) -> Result<(Arc<Self>, BoxFuture<'static, ()>)> {
        let admin = Rest::new(cluster, &User::Admin).await?;
        let listener = port::listen_for_all()?;
        let kubelets = Arc::new(Self {
            daemon_set: admin.get(AGENTS).await?.parse()?,
            workloads: Workloads::create(&admin, shape, nodes).await?,
            admin,
            reviewer: Rest::new(cluster, &User::node(&node_name(0))).await?,
            folder: volumes.folder.clone(),
            port: listener.local_addr()?.port(),
            lease_duration,
            renewals: AtomicUsize::new(0),
            is_starting: AtomicBool::new(true),
            has_agent_pods: AtomicBool::new(true),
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

    /// Returns the number of nodes whose Node or any pod is not Ready.
    pub(crate) fn marked(&self) -> usize {
        let kubelets = self.nodes.iter().filter_map(OnceLock::get);
        kubelets
            .filter(|kubelet| {
                kubelet.is_marked.load(Relaxed) || !lock(&kubelet.marked_pods).is_empty()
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
    pub(super) fn observe_pod(&self, index: usize, name: &str, is_marked: bool) {
        match self.get(index).map(|kubelet| lock(&kubelet.marked_pods)) {
            Ok(mut marked) if is_marked => marked.insert(name.to_owned()),
            Ok(mut marked) => marked.remove(name),
            Err(_) => false,
        };
    }

    /// Creates a Node with its Lease, its users' pods and its agent pod, and mounts that pod's tokens.
    pub(super) async fn register(&self, index: usize, address: SocketAddr) -> Result<()> {
        let (name, admin) = (node_name(index), &self.admin);
        let kubelet = Kubelet {
            port: Port::new(&name, address)?,
            name: name.clone(),
            lease: Mutex::default(),
            is_marked: AtomicBool::new(false),
            marked_pods: std::sync::Mutex::default(),
            sees_pods_from: Instant::now().into(),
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
        for pod in Vec::from_iter(self.workloads.pods_on(index)) {
            let object = objects::pod(pod.owner, &pod.name, &name);
            admin.create(USER_PODS, object).await?;
            let (path, host) = (format!("{USER_PODS}/{}", pod.name), address.ip());
            let status = objects::pod_status(host, pod.address);
            admin.patch_status(&path, status).await?;
        }
        let pod = admin
            .create(PODS, objects::pod(&self.daemon_set, &name, &name))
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

    /// Deletes the agent pods, which Kubernetes alone would not have to mark.
    pub(crate) async fn delete_agent_pods(&self) -> Result<()> {
        self.has_agent_pods.store(false, Relaxed);
        let options = json!({"gracePeriodSeconds": 0}).to_string();
        let deleted = self.admin.send(Method::DELETE, PODS, options).await;
        deleted.map(drop)
    }

    /// Reports the agent pod as running and Ready.
    pub(super) async fn report_pod(&self, index: usize) -> Result<()> {
        if !self.has_agent_pods.load(Relaxed) {
            return Ok(());
        }
        let Kubelet { name, port, .. } = self.get(index)?;
        let status = objects::pod_status(port.address.ip(), port.address.ip());
        self.admin
            .patch_status(&format!("{PODS}/{name}"), status)
            .await
    }

    pub(super) async fn crash(&self, index: usize) -> Result<()> {
        self.get(index)?.port.silence().await
    }

    pub(super) async fn run_again(&self, index: usize, how: Return) -> Result<()> {
        let kubelet = self.get(index)?;
        if how == Return::Resume {
            *lock(&kubelet.sees_pods_from) = Instant::now() + PODS_SEEN_AFTER_PAUSE;
        }
        kubelet.port.reopen().await;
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
        if is_running && *lock(&kubelet.sees_pods_from) <= Instant::now() {
            let marked = lock(&kubelet.marked_pods).clone();
            for pod in marked {
                let path = format!("{USER_PODS}/{pod}");
                self.admin.patch_status(&path, objects::pod_ready()).await?;
            }
        }
        Ok(())
    }
}
