//! `swimlet aggregator`: a mesh member that also watches Nodes and runs the judge. The elected
//! leader marks failed nodes.
//!
//! This crate connects the member, the judge and the Kubernetes client, signs agents' certificates,
//! and serves `/v1`.

mod accounts;
mod auth;
mod config;
mod connections;
#[cfg(feature = "test-hooks")]
mod embedded;
mod enrol;
mod episodes;
mod explain;
mod history;
mod http;
mod incident_report;
mod incident_task;
mod incidents;
mod judge_task;
mod live;
mod log;
mod network;
mod overdue;
mod pod_network;
mod problems;
mod proof_view;
mod query;
mod refusals;
mod request_view;
mod reverts;
mod sample;
mod suspect;
mod uninstall;
mod units;
mod view;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use serde_json::Value;
use swimlet_judge::Config as JudgeConfig;
use swimlet_kube_io::{
    Clients, ElectionConfig, HeartbeatRequests, KubeClient, KubeClientConfig, KubeClientHandle,
    PodNetwork, Presence, PresenceCallback, Source, Timing, TrustStore, publish_seeds,
};
use swimlet_process::{
    Metrics, Readiness, Shutdown, admin_router, bind_admin, random_seed, serve_admin, supervise,
};
use swimlet_protocol::{NodeName, Role};
use swimlet_roles::AggregatorConfig as RoleConfig;
use swimlet_transport::{Revocations, Transport};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::config::AggregatorCertificate;
use crate::enrol::authority::CaManager;
use crate::enrol::group::{CLEANERS, GroupTrust, PROBES};
use crate::enrol::registrar::Registrar;
use auth::Authorizer;
pub use config::AggregatorConfig;
#[cfg(feature = "test-hooks")]
pub use http::authentication_only;
use judge_task::{JudgeTask, Parts};
use network::Networks;
use query::JudgeQuery;
use swimlet_api::v1;
use swimlet_member::{
    ADDRESSES_READY, Addresses, Handle, Lifetimes, MemberSpec, Subscriber, Tasks, leave_mesh,
    start_member,
};

/// The maximum number of `/v1` queries queued for the judge.
const QUERIES_MAX: usize = 16;
/// How often the readiness condition `mesh` is checked.
const READINESS_EVERY: Duration = Duration::from_secs(2);
const READY_CONDITIONS: &[&str] = &["mesh", "api", ADDRESSES_READY];

/// The inputs of [`assemble`].
pub struct Spec {
    /// Its mesh member.
    pub member: MemberSpec,
    /// The node it runs on.
    pub host: Option<NodeName>,
    /// Whether it restores replicas when their host returns.
    pub restores_pods: bool,
    /// Whether it marks the replicas of a hung host before the grace period has ended.
    pub marks_hung_hosts: bool,
    /// Whether it writes the condition of the pod network.
    pub monitors_pod_network: bool,
    /// The settings of its Kubernetes client, with the default mode and timing.
    pub kube: KubeClientConfig,
    /// Its connections to the API server.
    pub clients: Clients,
    /// Receives its events and decisions.
    pub subscriber: Subscriber,
}

impl Spec {
    fn from_config(config: &AggregatorConfig, member: MemberSpec, clients: Clients) -> Self {
        Self {
            member,
            host: config.host.clone(),
            restores_pods: config.restores_pods,
            marks_hung_hosts: config.marks_hung_hosts,
            monitors_pod_network: config.pod_network.is_some(),
            kube: kube_client_config(config),
            clients,
            subscriber: Subscriber::default(),
        }
    }
}

/// A started aggregator.
pub struct Aggregator {
    /// Its mesh member.
    pub member: Handle,
    /// Its QUIC endpoint.
    pub transport: Transport,
    /// Its Kubernetes client.
    pub kube: KubeClientHandle,
    /// Stops the Kubernetes client, which releases the Lease.
    kube_stop: CancellationToken,
    kube_done: CancellationToken,
    queries: mpsc::Sender<JudgeQuery>,
    recorder: Arc<Mutex<incidents::Recorder>>,
    /// That of nodes without a policy.
    node_mark_delay: Duration,
    pod_network: Option<PodNetwork>,
}

/// Runs an aggregator until shutdown. `/v1/status` reports `settings` as its configuration.
pub async fn run(
    mut config: AggregatorConfig,
    settings: Value,
    mut shutdown: Shutdown,
) -> anyhow::Result<()> {
    let metrics = Metrics::install(Role::Aggregator).context("cannot set up metrics")?;
    let readiness = Readiness::new(READY_CONDITIONS);
    let listener = bind_admin(config.member.admin_bind).await?;
    let mut tasks = Tasks::new(shutdown.stop_token());
    let addresses = Addresses::choose(&mut config.member)?;
    tasks.spawn_until_stop("address watch", addresses.watch(readiness.clone()));
    let source = Source::new(config.kubeconfig.clone());
    let clients = Clients::connect(&source).await?;
    let clients = clients.with_controllers(&config.controllers)?;
    // Separate connections, so that a flood of TokenReviews cannot delay a write.
    let reviewer = clients.separate()?;
    // Serve the liveness probe while waiting for the certificate, or the kubelet restarts the pod.
    let v1 = http::LateRoutes::default();
    let router = v1.behind(admin_router(metrics, readiness.clone()));
    let serve = serve_admin(listener, router, tasks.stop.clone());
    let mut serve = Box::pin(serve);
    let (member, ca_rotation, [network_trust, cleaner_trust]) = tokio::select! {
        member = member_spec(&config, &reviewer, &mut tasks) => member,
        () = &mut serve => anyhow::bail!("the admin endpoint stopped"),
        signal = shutdown.signalled() => {
            info!(signal, "stopping before a certificate was obtained");
            return Ok(());
        }
    };
    tasks.spawn("admin endpoint", serve);
    let client = clients.main.clone();
    let spec = Spec::from_config(&config, member, clients);
    let mut aggregator = assemble(spec, &mut tasks).await?;
    let roster = aggregator.pod_network.take();
    if config.is_declared_external {
        aggregator.kube.declare_external_source();
    }
    info!(identity = %config.member.identity, mode = %config.mode, "aggregator started");
    let networks = monitor_networks(&aggregator, &config, network_trust.zip(roster), &mut tasks);
    let identity = config.member.identity.clone();
    let sources = http::Sources {
        ca_rotation,
        settings,
        ledger: cleaner_trust.zip(config.cleaner_port).map(|(trust, port)| {
            connections::start(&aggregator, trust, port.get(), client, &mut tasks)
        }),
        ..http::Sources::new(&aggregator, identity, config.profile, networks)
    };
    let record = record_incidents(&sources, &reviewer, &config.lease_namespace, &mut tasks);
    if let Some(name) = &config.seeds_config_map {
        let (namespace, kube) = (config.lease_namespace.clone(), aggregator.kube.clone());
        let annotate = uninstall::annotate(reviewer.clone(), namespace, name.to_string(), kube);
        tasks.spawn_until_stop("uninstall reminder", annotate);
    }
    let auth = Authorizer::new(reviewer, config.lease_namespace.clone());
    v1.set(http::router(sources, auth));
    let (kube, member) = (aggregator.kube.clone(), aggregator.member.clone());
    tasks.spawn_until_stop("readiness", update_readiness(kube, member, readiness));
    let drain = || async {
        tokio::join!(record.stop(), aggregator.stop());
    };
    supervise(tasks.set, shutdown, drain).await
}

/// Starts the task behind `/v1/history`.
fn record_incidents(
    sources: &http::Sources,
    client: &kube::Client,
    namespace: &str,
    tasks: &mut Tasks,
) -> Arc<incident_task::Task> {
    let task = Arc::new(incident_task::Task {
        recorder: Arc::clone(&sources.recorder),
        clock: sources.member.clock(),
        kube: sources.kube.clone(),
        queries: sources.queries.clone(),
        client: client.clone(),
        store: incidents::Store::new(client.clone(), namespace).into(),
    });
    tasks.spawn_until_stop("incident record", Arc::clone(&task).run());
    task
}

/// Starts the tasks behind `/v1/network`, with pod-network monitoring if it is on.
fn monitor_networks(
    aggregator: &Aggregator,
    config: &AggregatorConfig,
    pod_network: Option<(GroupTrust, PodNetwork)>,
    tasks: &mut Tasks,
) -> Networks {
    let (networks, publisher) = Networks::start(aggregator, config.host.clone(), tasks);
    if let Some(((trust, cluster), ports)) = pod_network.zip(config.pod_network) {
        let hosts = config.member.bind.iter();
        let monitor = pod_network::Monitor {
            trust,
            bind: hosts.map(|host| (host.ip(), ports.quic()).into()).collect(),
            revocations: aggregator.transport.revocations().clone(),
            member: aggregator.member.clone(),
            kube: aggregator.kube.clone(),
            cluster,
            publisher,
        };
        tasks.spawn_until_stop("pod network", monitor.run());
    }
    networks
}

/// Waits for this aggregator's certificate, and returns its member. With the built-in CA, it also
/// starts the tasks that sign certificates, and returns the stage of a CA rotation and what the
/// endpoints for network probes and connection cleaners need.
async fn member_spec(
    config: &AggregatorConfig,
    client: &kube::Client,
    tasks: &mut Tasks,
) -> (
    MemberSpec,
    watch::Receiver<Option<String>>,
    [Option<GroupTrust>; 2],
) {
    let member = &config.member;
    // Published before the CA, so that a kubelet that mounts the CA also finds the addresses.
    let listed_seeds = config.seeds_config_map.as_ref().map(|name| {
        let (found, listed) = watch::channel(Vec::new());
        let (namespace, name) = (config.lease_namespace.clone(), name.to_string());
        let publish = publish_seeds(client.clone(), namespace, name, found, random_seed());
        tasks.spawn_until_stop("seed publication", publish);
        listed
    });
    let spec_with = |credentials| MemberSpec {
        listed_seeds,
        ..MemberSpec::from_config(member, credentials, 0)
    };
    let (secret, state_dir) = match &config.certificate {
        AggregatorCertificate::Files(files) => {
            let spec = spec_with(files.credentials());
            return (spec, watch::Sender::new(None).subscribe(), [None, None]);
        }
        AggregatorCertificate::Authority { secret, state_dir } => (secret, state_dir),
    };
    let (identity, namespace) = (member.identity.clone(), &config.lease_namespace);
    let store = TrustStore::new(client.clone(), namespace, secret);
    let mut ca = CaManager::new(identity.clone(), store, state_dir, Lifetimes::SHIPPED);
    let credentials = ca.obtain().await;
    let (registrar, enrolments) = Registrar::new(&ca, client.clone(), identity.cluster, namespace);
    tasks.spawn_until_stop("registrar", registrar.run());
    let mut trust = |group| {
        let place = (namespace.as_str(), state_dir.as_path());
        GroupTrust::start(group, &ca, &member.identity, client.clone(), place, tasks)
    };
    let network_trust = config.pod_network.map(|_| trust(PROBES));
    let cleaner_trust = config.cleaner_port.map(|_| trust(CLEANERS));
    let rotation = ca.rotation();
    tasks.spawn_until_stop("certificate authority", ca.renew_forever());
    let spec = MemberSpec {
        enrolments: Some(enrolments),
        ..spec_with(credentials)
    };
    (spec, rotation, [network_trust, cleaner_trust])
}

/// Starts the member, the judge and the Kubernetes client.
///
/// # Errors
/// If the member cannot start.
pub async fn assemble(spec: Spec, tasks: &mut Tasks) -> anyhow::Result<Aggregator> {
    let started = start_member(spec.member, tasks).await?;
    let member = started.handle;
    let always_asks = spec.kube.heartbeat_requests == HeartbeatRequests::Always;
    let mode_without_requests = (!always_asks).then_some(spec.kube.mode);
    let (profile, node_mark_delay) = (spec.kube.profile, spec.kube.node_mark_delay);
    let (mut kube, handle, kube_events) = KubeClient::new(spec.clients, spec.kube);
    kube.report_presence(revoke_deleted(started.transport.revocations().clone()));
    let pod_network = spec
        .monitors_pod_network
        .then(|| kube.monitor_pod_network());
    let kube_stop = CancellationToken::new();
    let kube_done = CancellationToken::new();
    let running = run_kube_client(kube, kube_stop.clone(), kube_done.clone());
    tasks.spawn("Kubernetes client", running);
    let (queries, queries_receiver) = mpsc::channel(QUERIES_MAX);
    let judge_config = JudgeConfig {
        profile,
        node_mark_delay,
        restores_pods: spec.restores_pods,
        marks_hung_hosts: spec.marks_hung_hosts,
        mode_without_requests,
        ..JudgeConfig::new(member.key())
    };
    let recorder = Arc::default();
    let parts = Parts {
        config: RoleConfig {
            judge: judge_config,
            record: started.record,
            host: spec.host,
        },
        member: member.clone(),
        member_events: started.events,
        dropped_signs_of_life: started.transport.dropped_signs_of_life().clone(),
        kube: handle.clone(),
        kube_events,
        queries: queries_receiver,
        subscriber: spec.subscriber,
        recorder: Arc::clone(&recorder),
    };
    tasks.spawn("judge", JudgeTask::new(parts).run(tasks.stop.clone()));
    Ok(Aggregator {
        member,
        transport: started.transport,
        kube: handle,
        kube_stop,
        kube_done,
        queries,
        recorder,
        node_mark_delay,
        pod_network,
    })
}

impl Aggregator {
    /// Returns the verdicts of all nodes; `None` if the judge has stopped.
    pub async fn judged(&self) -> Option<v1::Verdicts> {
        query::send(&self.queries, JudgeQuery::Verdicts).await
    }

    /// Returns one node's verdict, evidence and history; `None` if the judge has stopped.
    pub async fn explain(&self, node: &NodeName) -> Option<v1::NodeReport> {
        let query = |reply| JudgeQuery::Node(node.clone(), reply);
        query::send(&self.queries, query).await
    }

    /// Whether it is the leader.
    pub fn leads(&self) -> bool {
        self.kube.leadership().leads()
    }

    /// How many kubelet ports it has reached.
    pub async fn paths(&self) -> usize {
        self.member.paths().await.len()
    }

    /// Stops writing and releases the Lease, then leaves the mesh.
    pub async fn stop(self) {
        self.kube_stop.cancel();
        // In parallel, so that an unresponsive API server cannot prevent a graceful leave.
        let leave = leave_mesh(&self.member, self.transport);
        tokio::join!(self.kube_done.cancelled(), leave);
    }
}

fn kube_client_config(config: &AggregatorConfig) -> KubeClientConfig {
    let ca = match &config.certificate {
        AggregatorCertificate::Files(_) => None,
        AggregatorCertificate::Authority { secret, .. } => Some(secret.clone()),
    };
    KubeClientConfig {
        ca,
        cluster: config.member.identity.cluster.clone(),
        mode: config.mode,
        profile: config.profile,
        node_mark_delay: config.node_mark_delay,
        mode_config_map: config.mode_config_map.as_ref().map(ToString::to_string),
        heartbeat_requests: config.heartbeat_requests,
        asks_through_nodes: config.asks_through_nodes,
        marks_endpoints: config.marks_endpoints,
        pod_selectors: config.pod_selectors.clone(),
        election: ElectionConfig {
            namespace: config.lease_namespace.clone(),
            lease: config.lease_name.clone(),
            // Random, so that a restarted process does not assume that it still holds the Lease.
            identity: format!("{}_{:016x}", config.member.identity.name, random_seed()),
            timing: Timing::default(),
        },
        seed: random_seed(),
    }
}

/// Returns a callback that revokes the certificates of deleted Nodes. Revocations spread to all
/// members.
fn revoke_deleted(revocations: Revocations) -> PresenceCallback {
    Arc::new(move |node, presence| match presence {
        Presence::There => revocations.is_there(node.as_str()),
        Presence::Deleted => revocations.revoke(node.as_str()),
        Presence::OutOfSight => revocations.lost_sight(node.as_str()),
    })
}

/// Runs the Kubernetes client until `stop`. Cancels `done` once it has released the Lease.
async fn run_kube_client(kube: KubeClient, stop: CancellationToken, done: CancellationToken) {
    if let Err(error) = kube.run(stop).await {
        error!(%error, "the Kubernetes client failed");
    }
    done.cancel();
}

/// Keeps `/readyz` up to date, and logs each change of the Kubernetes client's readiness.
async fn update_readiness(mut kube: KubeClientHandle, member: Handle, readiness: Readiness) {
    let mut logged = None;
    loop {
        let state = kube.readiness();
        readiness.set("api", state.is_ready());
        readiness.set("mesh", member.knows_others().await);
        if logged.as_ref() != Some(&state) {
            if state.is_ready() {
                info!("the API server is reachable and all required permissions are granted");
            } else {
                warn!(%state, "aggregator is not ready");
            }
            logged = Some(state);
        }
        tokio::select! {
            () = kube.readiness_changed() => {}
            () = tokio::time::sleep(READINESS_EVERY) => {}
        }
    }
}
