//! The fencer: a controller that proves an unreachable machine off, and then releases its pods.
//!
//! [`swimlet_fence`] makes every decision. This crate reads the facts and performs the actions.
//!
//! # Reading order
//!
//! Read [`swimlet_fence`] first, and then:
//!
//! | module | responsibility |
//! | --- | --- |
//! | `controller` | the loop for each node: read, decide, act |
//! | `observe`, `observed`, `node_status` | the facts from the API server |
//! | `leader`, `pause` | the leading aggregator's verdict, circuit breakers and the pause |
//! | [`device`] | Redfish, Proxmox VE, HTTP, fence agents and the cloud shutdown taint, and what each proves |
//! | `status`, `release` | writes to the `NodeFence`, and to the Node and its pods |
//! | `health` | periodic checks of the devices, and the gauges |
//! | `planned`, `repair`, `deletion` | nodes that left on purpose, unhealthy conditions, and a Node's deletion |
//! | `controller::early` | power readings during a node mark delay |
//! | `cache`, `node_history` | what the fencer keeps from the Node watch |
//!
//! # The checks before a power cut
//!
//! [`swimlet_fence`] lists the rules that allow a power cut. Every power command is sent by
//! `Reconciler::switch` in `controller`, and this crate adds these checks:
//!
//! | where | check |
//! | --- | --- |
//! | `observe::observe` | The Node, its Lease, the fences and the policies are read live, after the power reading |
//! | `leader::fetch_view` | The verdict comes from the holder of the aggregators' Lease, and is about this Node's UID |
//! | `Reconciler::advance` | Those live reads began less than 5 s ago, and this fencer leads |
//! | `Reconciler::read_power` | A method that reported `Off` while the node ran (`WrongMachine`) gives no reading, and so gets no command |
//! | `Reconciler::switch` | The method is not `readOnly` |
//! | each [`device::Device::switch`] | Redfish, Proxmox VE and HTTP devices verify the machine's or plug's identity first. A fence agent cannot |

mod cache;
mod config;
mod controller;
mod deletion;
mod device;
mod health;
mod http;
mod leader;
mod node_history;
mod node_status;
mod observe;
mod observed;
mod pause;
mod planned;
mod release;
mod repair;
mod status;

pub use config::FencerConfig;
pub use device::{
    Agent as AgentDevice, Credentials, Device, Http as HttpDevice, Identity, Problem, Proxmox,
    Redfish, State,
};

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context as _;
use kube::runtime::events::{Recorder, Reporter};
use kube::runtime::reflector::{self, Store};
use kube::runtime::watcher;
use kube::{Client, ResourceExt};
use swimlet_fence::Ready;
use swimlet_kube_io::{Clients, ElectionConfig, Leadership, Source, Timing, run_for_leader};
use swimlet_process::{
    Metrics, Readiness, Shutdown, admin_router, bind_admin, catalogue::fencer::LEADER, serve_admin,
    supervise,
};
use swimlet_protocol::lock;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::cache::CachedNode;

/// The longest wait for the API server or an aggregator.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);
/// The duration of a watch, which bounds how long a dead connection goes unnoticed.
const WATCH_SECONDS: u32 = 30;

/// What the fencer's tasks share.
struct Context {
    config: FencerConfig,
    client: Client,
    /// All Nodes, from a watch. The node that is being fenced is always read live.
    nodes: Store<CachedNode>,
    /// The election only avoids duplicate work. Safety comes from the preconditions of each write.
    leadership: watch::Sender<Leadership>,
    /// The unhealthy conditions of all policies, at most ten seconds old.
    unhealthy_conditions: watch::Sender<repair::UnhealthyConditions>,
    /// Past states of the cached Nodes. Followers record them too.
    node_history: Mutex<node_history::NodeHistory>,
    /// The recent repairs, as of at most ten seconds ago.
    recent_repairs: Mutex<repair::RecentRepairs>,
    /// When each Node was last read as neither cordoned nor being removed.
    in_service_reads: Mutex<planned::InServiceReads>,
    /// The nodes whose outage an operator expects.
    planned_nodes: Mutex<leader::PlannedNodes>,
    /// The unreachable nodes whose mark is delayed, as of the leading aggregator's last answer.
    delayed_nodes: Mutex<Vec<String>>,
    pause: pause::Pause,
    events: Recorder,
    logins: device::Logins,
}

impl Context {
    /// Returns whether this fencer holds the fencers' Lease.
    fn leads(&self) -> bool {
        self.leadership.borrow().leads()
    }
}

fn watch_config() -> watcher::Config {
    watcher::Config::default().timeout(WATCH_SECONDS)
}

/// Runs a fencer until shutdown.
///
/// # Errors
/// If it cannot start, or one of its tasks ends.
pub async fn run(config: FencerConfig, shutdown: Shutdown) -> anyhow::Result<()> {
    let metrics = Metrics::install_fencer().context("cannot set up metrics")?;
    let readiness = Readiness::new(&[health::READY]);
    let listener = bind_admin(config.admin_bind).await?;
    let clients = Clients::connect(&Source::new(config.kubeconfig.clone())).await?;
    let identity = format!(
        "{}_{:016x}",
        config.node_name,
        swimlet_process::random_seed()
    );
    tracing::info!(identity, "fencer started");

    let (nodes, cache) = reflector::store();
    let reporter = Reporter {
        controller: "swimlet.dev/fencer".to_owned(),
        instance: Some(identity.chars().take(128).collect()),
    };
    let context = Arc::new(Context {
        config,
        nodes,
        leadership: watch::Sender::default(),
        unhealthy_conditions: watch::Sender::default(),
        node_history: Mutex::default(),
        recent_repairs: Mutex::default(),
        in_service_reads: Mutex::default(),
        planned_nodes: Mutex::default(),
        delayed_nodes: Mutex::default(),
        pause: pause::Pause::default(),
        events: Recorder::new(clients.main.clone(), reporter),
        logins: device::Logins::default(),
        client: clients.main,
    });

    let stop = shutdown.stop_token();
    // Work ends before the Lease is released, so that a successor never overlaps with it.
    let (stop_work, lease_released) = (stop.child_token(), stop.child_token());
    let mut tasks = JoinSet::new();
    let serve = serve_admin(listener, admin_router(metrics, readiness.clone()), stop);
    tasks.spawn(async move {
        serve.await;
        "admin endpoint"
    });
    let (election_context, stop_election, released) =
        (context.clone(), stop_work.clone(), lease_released.clone());
    tasks.spawn(async move {
        let _on_exit = released.drop_guard();
        elect(&election_context, clients.election, identity, stop_election).await;
        "election"
    });
    let fences = stop_work
        .clone()
        .run_until_cancelled_owned(controller::run(cache, context.clone()));
    tasks.spawn(async move {
        fences.await;
        "controller"
    });
    let checks = stop_work
        .clone()
        .run_until_cancelled_owned(health::run(context, readiness));
    tasks.spawn(async move {
        checks.await;
        "device checks"
    });
    supervise(tasks, shutdown, || async move {
        stop_work.cancel();
        lease_released.cancelled().await;
    })
    .await
}

/// Runs for leader until `stop`. A leader whose node or pods swimlet has marked is replaced early.
async fn elect(context: &Context, client: Client, identity: String, stop: CancellationToken) {
    let config = ElectionConfig {
        namespace: context.config.namespace.clone(),
        lease: swimlet_fence::FENCER_LEASE.to_owned(),
        identity,
        timing: Timing::DEFAULT,
    };
    let marked_nodes = || {
        let nodes = context.nodes.state().into_iter();
        let marked = nodes.filter(|node| node_status::ready(node) == Ready::Marked);
        let delayed_nodes = lock(&context.delayed_nodes).clone();
        marked
            .map(|node| node.name_any())
            .chain(delayed_nodes)
            .collect()
    };
    let mut changes = context.leadership.subscribe();
    let gauge = async {
        while changes.changed().await.is_ok() {
            metrics::gauge!(LEADER).set(f64::from(context.leads()));
        }
    };
    let (seed, leadership) = (swimlet_process::random_seed(), context.leadership.clone());
    tokio::select! {
        () = run_for_leader(client, config, seed, leadership, marked_nodes, stop) => {}
        () = gauge => {}
    }
}
