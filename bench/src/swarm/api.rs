//! A swarm's API server and simulated kubelets. They have their own runtime, so that their CPU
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
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use swimlet_fake_api::{FakeApi, HollowKubelet, KubeletSpec, Options};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::runtime::Handle as Runtime;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::changes::{Change, watch_all};
use super::kubelets::Return;
use super::{Kubelets, node_name};
use swimlet_demo::{AgentPods, NAMESPACE, create_replicas};
use swimlet_member::Seed;

/// Hollow kubelets renew their Leases rarely, so that most of this process's work is the mesh's.
const KUBELET_PERIOD: Duration = Duration::from_secs(100);
/// Four renewal periods, as in Kubernetes.
const LEASE_DURATION_S: i32 = 400;
/// The fake API server's history of changes, per node: enough for a crash and a recovery, with a margin.
const HISTORY_EACH: usize = 8;
/// The most changes of a node that wait to be read: those of 110 pods and their endpoints, in both directions.
const CHANGES_EACH: usize = 512;
/// The number of kubelets that share one healthz port. One port each would take a third of the open files, and a
/// single port for all would exhaust its clients' ephemeral ports.
const HEALTHZ_SHARED_BY: usize = 50;
const WELL: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok";
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The API server and its kubelets.
pub(crate) enum Server {
    /// A fake API server in this process, with hollow kubelets.
    Fake,
    /// Agents enrol and run the proof check, and the caller starts the aggregators.
    Real {
        /// The admin's kubeconfig. The server has the namespace `swimlet-system`.
        kubeconfig: PathBuf,
        kubelets: Arc<Kubelets>,
    },
}

/// The API server and the simulated kubelets of a swarm.
pub(super) struct ApiSide {
    beside: Runtime,
    /// The address at which agents check that the API server is reachable.
    seed: Seed,
    backend: Backend,
    /// The client that all kubelets share.
    client: Client,
    pods: AgentPods,
    changes: mpsc::Receiver<Change>,
    /// The listeners that simulate the kubelets' healthz port, `:10248`.
    healthz: Vec<SocketAddr>,
    tasks: JoinSet<()>,
}

enum Backend {
    Fake(Arc<FakeApi>),
    Real(Arc<Kubelets>),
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

impl Server {
    /// Starts or finds the server, and returns it with its address and a client.
    async fn connect(self, nodes: usize) -> anyhow::Result<(Backend, Seed, Client)> {
        let (backend, config) = match self {
            Self::Fake => {
                let options = Options {
                    namespaces: vec![NAMESPACE.to_owned()],
                    history_per_resource: 4_096.max(nodes * HISTORY_EACH),
                    ..Options::default()
                };
                let fake_api = FakeApi::start(options).await?;
                let names = Vec::from_iter((0..nodes).map(node_name));
                create_replicas(fake_api.client()?, &names).await?;
                let config = fake_api.config("kubelets");
                (Backend::Fake(Arc::new(fake_api)), config)
            }
            Self::Real {
                kubeconfig,
                kubelets,
            } => (Backend::Real(kubelets), admin(&kubeconfig).await?),
        };
        let host = config.cluster_url.host().context("no host")?.to_owned();
        let port = config.cluster_url.port_u16().unwrap_or(443);
        Ok((backend, Seed { host, port }, Client::try_from(config)?))
    }
}

impl ApiSide {
    /// Starts the API server side for `nodes` nodes on the runtime `beside`.
    pub(super) async fn start(
        beside: Runtime,
        nodes: usize,
        server: Server,
    ) -> anyhow::Result<Self> {
        let (sender, changes) = mpsc::channel(nodes * CHANGES_EACH);
        let (backend, seed, client) = beside.spawn(server.connect(nodes)).await??;
        let mut tasks = JoinSet::new();
        let kubelets = match &backend {
            Backend::Fake(_) => None,
            Backend::Real(kubelets) => Some(kubelets.clone()),
        };
        let watcher = client.clone();
        let watching = async move { watch_all(watcher, kubelets.as_deref(), sender).await };
        tasks.spawn_on(watching, &beside);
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
            backend,
            client,
            pods,
            changes,
            healthz,
            tasks,
        })
    }

    /// The configuration of an aggregator's client; `None` if the caller starts the aggregators.
    pub(super) fn config(&self) -> Option<Config> {
        match &self.backend {
            Backend::Fake(fake_api) => Some(fake_api.config("swimlet")),
            Backend::Real(_) => None,
        }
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
        let fake_api = match &self.backend {
            Backend::Fake(fake_api) => fake_api.clone(),
            Backend::Real(kubelets) => {
                let port = (address, kubelets.port).into();
                kubelets.register(index, port).await?;
                return Ok(kubelet(Kind::Shipped(kubelets.clone())));
            }
        };
        let spec = KubeletSpec {
            zone: Some(zone.to_owned()),
            address,
            period: KUBELET_PERIOD,
            lease_duration_s: LEASE_DURATION_S,
            ..KubeletSpec::new(node_name(index))
        };
        let (client, pods) = (self.client.clone(), self.pods.clone());
        let starting = async move {
            // Create the pod first, so that the kubelet starts it when it registers.
            pods.create(&spec.name).await?;
            anyhow::Ok(fake_api.kubelet_through(client, spec).await?)
        };
        let hollow = self.beside.spawn(starting).await??;
        Ok(kubelet(Kind::Hollow(Arc::new(hollow))))
    }

    /// Returns the changes of Ready conditions since the last call.
    pub(super) fn changes(&mut self) -> Vec<Change> {
        std::iter::from_fn(|| self.changes.try_recv().ok()).collect()
    }

    /// Stops the API server side and all kubelets.
    pub(super) async fn stop(mut self) {
        self.tasks.abort_all();
        if let Backend::Fake(fake_api) = self.backend
            && let Some(fake_api) = Arc::into_inner(fake_api)
        {
            let stopping = self.beside.spawn(fake_api.shutdown());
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

    /// Runs the kubelet again, which then reports to the API server.
    pub(super) async fn run_again(&self, how: Return) -> anyhow::Result<()> {
        let (kind, index, pods) = (self.kind.clone(), self.index, self.pods.clone());
        let resuming = self.beside.spawn(async move {
            match kind {
                Kind::Hollow(hollow) => hollow.resume().await?,
                Kind::Shipped(kubelets) => kubelets.run_again(index, how).await?,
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
