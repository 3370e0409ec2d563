//! A swarm's fake API server and simulated kubelets. They have their own runtime, so that their CPU
//! time is measured separately.

#![expect(
    clippy::disallowed_methods,
    reason = "these tasks belong to a benchmark, and end with it"
)]

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures::TryStreamExt;
use k8s_openapi::api::core::v1::Node;
use kube::api::Api;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Client, Config, ResourceExt};
use swimlet_standin::{HollowKubelet, KubeletSpec, Options, Standin};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::runtime::Handle as Runtime;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{Kubelets, Tempo, index_of, node_name};
use swimlet_demo::AgentPods;
use swimlet_demo::loopback::NAMESPACE;
use swimlet_member::config::Seed;

/// The Lease duration in renewal periods, as in Kubernetes.
const RENEWALS_EACH: u32 = 4;
/// The buffer size for Node changes, per node: enough for a crash and a recovery, with a margin.
const CHANGES_EACH: usize = 8;
/// The number of kubelets that share one healthz port. One port each would take a third of the open files, and a
/// single port for all would exhaust its clients' ephemeral ports.
const HEALTHZ_SHARED_BY: usize = 50;
const WELL: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok";
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A Node's Ready condition changed its status.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    /// The node's index.
    pub(crate) node: usize,
    /// `True`, `False` or `Unknown`.
    pub(crate) status: String,
    /// When the watch delivered the change, by the members' clocks.
    pub(crate) at: Duration,
}

/// The configuration of the API server and the hollow kubelets.
pub(crate) struct Server {
    /// The admin kubeconfig of a real API server, which has the namespace `swimlet-system`. If `None`, a fake API
    /// server runs in this process.
    pub(crate) kubeconfig: Option<PathBuf>,
    /// How often each kubelet checks its Node and renews its Lease.
    pub(crate) kubelet_period: Duration,
    /// Replaces the hollow kubelets. Agents then enrol and run the proof check, and the caller starts the aggregators.
    pub(crate) shipped: Option<Arc<Kubelets>>,
}

impl Default for Server {
    /// A fake API server, and kubelets that renew their Leases rarely (docs/operate/relaxed.md), so that most of
    /// this process's work is the mesh's.
    fn default() -> Self {
        Self {
            kubeconfig: None,
            kubelet_period: Duration::from_secs(100),
            shipped: None,
        }
    }
}

/// The API server and the simulated kubelets of a swarm.
pub(super) struct ApiSide {
    beside: Runtime,
    /// The address at which agents check that the API server is reachable.
    seed: Seed,
    kubelet_period: Duration,
    shipped: Option<Arc<Kubelets>>,
    standin: Arc<Standin>,
    /// The client that all kubelets share.
    client: Client,
    pods: AgentPods,
    changes: mpsc::Receiver<Change>,
    /// The listeners that simulate the kubelets' healthz port, `:10248`.
    healthz: Vec<SocketAddr>,
    tasks: JoinSet<()>,
}

/// A node's kubelet.
pub(super) struct Kubelet {
    beside: Runtime,
    index: usize,
    pub(super) kind: Kind,
    pods: AgentPods,
}

#[derive(Clone)]
pub(super) enum Kind {
    Hollow(Arc<HollowKubelet>),
    Shipped(Arc<Kubelets>),
}

impl ApiSide {
    /// Starts the API server side for `nodes` nodes on the runtime `beside`.
    pub(super) async fn start(
        beside: Runtime,
        nodes: usize,
        server: Server,
        tempo: &'static Tempo,
    ) -> anyhow::Result<Self> {
        let options = Options {
            namespaces: vec![NAMESPACE.to_owned()],
            history_per_resource: 4_096.max(nodes * CHANGES_EACH),
            ..Options::default()
        };
        let (sender, changes) = mpsc::channel(1_024 + nodes * CHANGES_EACH);
        let is_shipped = server.shipped.is_some();
        let starting = async move {
            let (standin, seed) = match &server.kubeconfig {
                None => {
                    let standin = Standin::start(options).await?;
                    let (host, port) =
                        (standin.address().ip().to_string(), standin.address().port());
                    (standin, Seed { host, port })
                }
                Some(path) => {
                    let config = admin(path).await?;
                    let host = config.cluster_url.host().context("no host")?.to_owned();
                    let port = config.cluster_url.port_u16().unwrap_or(443);
                    let standin = Standin::in_front_of(config.clone(), options).await?;
                    if is_shipped {
                        // Only hollow kubelets need the proxy.
                        let client = Client::try_from(config)?;
                        return Ok((standin, Seed { host, port }, client.clone(), client));
                    }
                    (standin, Seed { host, port })
                }
            };
            let client = standin.client_named("kubelets")?;
            let harness = standin.client_named("harness")?;
            anyhow::Ok((standin, seed, client, harness))
        };
        let (standin, seed, client, harness) = beside.spawn(starting).await??;
        let mut tasks = JoinSet::new();
        tasks.spawn_on(
            watch(harness, tempo, server.shipped.clone(), sender),
            &beside,
        );
        let pods = AgentPods::new(client.clone());
        tasks.spawn_on(pods.clone().echo_requests(), &beside);
        let mut healthz = Vec::new();
        for _ in 0..nodes.div_ceil(HEALTHZ_SHARED_BY) {
            let binding = TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
            let listener = beside.spawn(binding).await??;
            healthz.push(listener.local_addr()?);
            tasks.spawn_on(serve_healthz(listener), &beside);
        }
        Ok(Self {
            beside,
            seed,
            kubelet_period: server.kubelet_period,
            shipped: server.shipped,
            standin: Arc::new(standin),
            client,
            pods,
            changes,
            healthz,
            tasks,
        })
    }

    /// The configuration of an aggregator's client.
    pub(super) fn config(&self) -> Config {
        self.standin.config("swimlet")
    }

    /// Returns the address at which agents check that the API server is reachable.
    pub(super) fn seed(&self) -> Seed {
        self.seed.clone()
    }

    /// Returns the address at which this node's agent checks its kubelet's health.
    pub(super) fn healthz(&self, index: usize) -> SocketAddr {
        self.healthz[index % self.healthz.len()]
    }

    /// Starts a kubelet, which registers its Node.
    pub(super) async fn kubelet(
        &self,
        index: usize,
        zone: &str,
        address: IpAddr,
    ) -> anyhow::Result<Kubelet> {
        let kubelet = |kind| Kubelet {
            beside: self.beside.clone(),
            index,
            kind,
            pods: self.pods.clone(),
        };
        if let Some(kubelets) = &self.shipped {
            kubelets
                .register(index, (address, kubelets.port).into())
                .await?;
            return Ok(kubelet(Kind::Shipped(kubelets.clone())));
        }
        let lease = self.kubelet_period * RENEWALS_EACH;
        let spec = KubeletSpec {
            zone: Some(zone.to_owned()),
            address,
            period: self.kubelet_period,
            lease_duration_s: i32::try_from(lease.as_secs())?,
            ..KubeletSpec::new(node_name(index))
        };
        let (standin, client) = (self.standin.clone(), self.client.clone());
        let pods = self.pods.clone();
        let starting = async move {
            // Create the pod first, so that the kubelet starts it when it registers.
            pods.create(&spec.name).await?;
            anyhow::Ok(standin.kubelet_through(client, spec).await?)
        };
        let hollow = self.beside.spawn(starting).await??;
        Ok(kubelet(Kind::Hollow(Arc::new(hollow))))
    }

    /// Returns the changes of the Nodes' Ready status since the last call.
    pub(super) fn changes(&mut self) -> Vec<Change> {
        std::iter::from_fn(|| self.changes.try_recv().ok()).collect()
    }

    /// Stops the API server side and all kubelets.
    pub(super) async fn stop(mut self) {
        self.tasks.abort_all();
        if let Some(standin) = Arc::into_inner(self.standin) {
            let stopping = self.beside.spawn(standin.shutdown());
            if let Err(error) = stopping.await {
                tracing::warn!(%error, "the fake API server did not stop cleanly");
            }
        }
    }
}

impl Kubelet {
    pub(super) fn port(&self) -> u16 {
        match &self.kind {
            Kind::Hollow(hollow) => hollow.port(),
            Kind::Shipped(kubelets) => kubelets.port,
        }
    }

    /// Echoes no heartbeat request until the next boot.
    pub(super) fn stop_echoing(&self) {
        self.pods.power_off(&node_name(self.index));
    }

    /// Stops the kubelet abruptly. Its port then drops all incoming traffic.
    pub(super) async fn crash(&self) -> anyhow::Result<()> {
        let (kind, index) = (self.kind.clone(), self.index);
        let stopping = self.beside.spawn(async move {
            match kind {
                Kind::Hollow(hollow) => Ok(hollow.stop().await?),
                Kind::Shipped(kubelets) => kubelets.crash(index).await,
            }
        });
        stopping.await?.context("cannot stop a simulated kubelet")
    }

    /// Restarts the kubelet, which then reports to the API server again.
    pub(super) async fn boot(&self) -> anyhow::Result<()> {
        let (kind, index, pods) = (self.kind.clone(), self.index, self.pods.clone());
        let resuming = self.beside.spawn(async move {
            match kind {
                Kind::Hollow(hollow) => hollow.resume().await?,
                Kind::Shipped(kubelets) => kubelets.boot(index).await?,
            }
            pods.power_on(&node_name(index)).await
        });
        resuming
            .await?
            .context("cannot restart a simulated kubelet")
    }
}

/// Answers every health check with `ok`, in plain HTTP as a kubelet does on localhost. The agent of a dead node
/// sends no checks.
async fn serve_healthz(listener: TcpListener) {
    // Holds at most one task for each agent that uses this port.
    let mut answering = JoinSet::new();
    loop {
        let Ok((mut stream, _)) = listener.accept().await else {
            // Most likely out of file descriptors: an immediate retry would spin.
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        while answering.try_join_next().is_some() {}
        answering.spawn(async move {
            let mut request = [0; 512];
            if stream.read(&mut request).await.is_ok() {
                // A client that has disconnected needs no response.
                let _ = stream.write_all(WELL).await;
            }
        });
    }
}

/// Loads a client configuration from a kubeconfig file.
async fn admin(kubeconfig: &Path) -> anyhow::Result<Config> {
    let file = Kubeconfig::read_from(kubeconfig)?;
    Ok(Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?)
}

/// Sends each change of a Node's Ready status to `changes`, until the receiver is dropped.
async fn watch(
    client: Client,
    tempo: &'static Tempo,
    kubelets: Option<Arc<Kubelets>>,
    changes: mpsc::Sender<Change>,
) {
    let nodes = watcher(Api::<Node>::all(client), watcher::Config::default());
    let mut nodes = std::pin::pin!(nodes.default_backoff().applied_objects());
    let mut known = std::collections::HashMap::new();
    loop {
        let node = match nodes.try_next().await {
            Ok(Some(node)) => node,
            Ok(None) => return,
            Err(error) => {
                tracing::debug!(%error, "the benchmark's Node watch restarts");
                continue;
            }
        };
        let name = node.name_any();
        let status = node.status.unwrap_or_default();
        let is_asked = status
            .node_info
            .is_some_and(|info| !info.kube_proxy_version.is_empty());
        let mut conditions = status.conditions.into_iter().flatten();
        let Some(ready) = conditions.find(|condition| condition.type_ == "Ready") else {
            continue;
        };
        let Some(index) = index_of(&name) else {
            continue;
        };
        if let Some(kubelets) = &kubelets {
            kubelets.observe(index, ready.status != "True", is_asked);
        }
        let before = known.insert(index, ready.status.clone());
        if before.is_none_or(|before| before == ready.status) {
            continue;
        }
        let change = Change {
            node: index,
            status: ready.status,
            at: tempo.elapsed(),
        };
        if changes.send(change).await.is_err() {
            return;
        }
    }
}
