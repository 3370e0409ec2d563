//! Runs all Kubernetes client tasks under one `run()`.

pub(crate) mod clock;
pub(crate) mod config;
pub(crate) mod context;
mod handle;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use swimlet_verdict::{Input, Mode, Policy, Profile, WaitingPods, WatchHealth};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub use self::handle::{KubeClientHandle, KubeClientStats, Readiness};
use crate::connection::access;
use crate::connection::client::Clients;
use crate::election::authority::Authority;
use crate::election::{Candidacy, Candidate, ElectionStatus};
use crate::heartbeats::{self, HeartbeatRequests, Routing};
use crate::objects::pools::PolicyDefaults;
use crate::tasks::clock::sleep_until;
pub use crate::tasks::config::KubeClientConfig;
use crate::tasks::context::Context;
use crate::watches::nodes::{self, Presence, PresenceCallback};
use crate::watches::store::{Change, NodeStore};
use crate::watches::{leases, mode_switch, policy_watch, regime};
use crate::writes::events::{EventSink, NoticeRecorder};
use crate::writes::pod_network::{self, PodNetwork};
use crate::writes::pods::PodSelectors;
use crate::writes::pods::shared::SharedMarks;
use crate::writes::writer::deadlines::Deadlines;
use crate::writes::{endpoints, pods, writer};

/// The maximum number of inputs that wait for the judge. When the queue is full the watch waits, so
/// nothing is lost, and a cache that lags far behind becomes stale.
const INPUTS_MAX: usize = 1024;
/// The shutdown timeout. Releasing the Lease takes at most three calls of 3 s.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The aggregator's Kubernetes client tasks, built but not yet running.
#[must_use = "the client does nothing before `run`"]
pub struct KubeClient {
    /// The only task that has work to do after the stop: it releases the Lease.
    election: Candidate,
    /// Never locked. The mutex only makes `KubeClient` `Sync`.
    tasks: Mutex<Vec<(&'static str, BoxFuture<'static, ()>)>>,
    context: Arc<Context>,
    heartbeat_requests: watch::Sender<heartbeats::Setting>,
    policy_defaults: watch::Sender<Option<PolicyDefaults>>,
}

/// The reason that the Kubernetes client tasks stopped unexpectedly.
#[derive(Debug, thiserror::Error)]
pub enum KubeClientError {
    /// A task ended unexpectedly, so the process must be restarted.
    #[error("the task {task:?} ended unexpectedly; restart the process")]
    TaskEnded {
        /// The name of the task that ended.
        task: &'static str,
    },
    /// A task panicked.
    #[error("a Kubernetes client task panicked: {0}")]
    Panicked(#[source] tokio::task::JoinError),
}

impl KubeClient {
    /// Builds the tasks, which do nothing until [`KubeClient::run`]. The receiver yields the judge's
    /// inputs, in order.
    pub fn new(
        clients: Clients,
        config: KubeClientConfig,
    ) -> (Self, KubeClientHandle, mpsc::Receiver<Input>) {
        Self::build(clients, config, Deadlines::DEFAULT)
    }

    /// Like [`Self::new`], with other time limits for the writer.
    #[cfg(feature = "test-hooks")]
    pub fn with_deadlines(
        clients: Clients,
        config: KubeClientConfig,
        deadlines: Deadlines,
    ) -> (Self, KubeClientHandle, mpsc::Receiver<Input>) {
        Self::build(clients, config, deadlines)
    }

    fn build(
        clients: Clients,
        config: KubeClientConfig,
        deadlines: Deadlines,
    ) -> (Self, KubeClientHandle, mpsc::Receiver<Input>) {
        let (out, inputs) = mpsc::channel(INPUTS_MAX);
        let stats = KubeClientStats {
            client: Arc::clone(&clients.stats),
            ..KubeClientStats::default()
        };
        let status = ElectionStatus::default();
        let backlog = watch::Sender::new(0);
        let (events, event_sender) = EventSink::new(
            clients.main.clone(),
            &config.election.identity,
            backlog.subscribe(),
            Arc::clone(&stats.events),
        );
        let store = Arc::new(NodeStore::new(config.mode));
        let context = Arc::new(Context {
            pod_marks: SharedMarks::following(&store, config.seed.wrapping_add(3)),
            store,
            authority: Authority::new(status.leadership.subscribe(), status.pause.subscribe()),
            clients,
            config,
            events,
            endpoints: Arc::default(),
            backlog,
            nodes_listed: Notify::new(),
            is_rolled_back: Arc::default(),
            pools: watch::Sender::new(None),
            pod_selectors: watch::Sender::default(),
            out,
        });
        let candidacy = watch::Sender::new(Candidacy::INITIAL);
        let mut client = Self {
            election: Candidate::new(
                context.clients.election.clone(),
                context.config.election.clone(),
                candidacy.subscribe(),
                status.clone(),
                Arc::clone(&stats.election),
                context.config.seed,
            ),
            tasks: Mutex::default(),
            context: Arc::clone(&context),
            heartbeat_requests: watch::Sender::new(heartbeats::Setting {
                when: HeartbeatRequests::Never,
                routing: Routing::default(),
            }),
            policy_defaults: watch::Sender::new(None),
        };
        client.add("events", event_sender.run());
        let handle = client.add_tasks(&context, &status, candidacy, stats, deadlines);
        (client, handle, inputs)
    }

    /// Adds the tasks that work on the context, and returns the handle to them.
    fn add_tasks(
        &mut self,
        context: &Arc<Context>,
        status: &ElectionStatus,
        candidacy: watch::Sender<Candidacy>,
        stats: KubeClientStats,
        deadlines: Deadlines,
    ) -> KubeClientHandle {
        let (health, watch) = watch::channel(WatchHealth::Stale);
        self.add("node watch", nodes::task(context, health, &stats.watch));
        let policies = policy_watch::run(Arc::clone(context), self.policy_defaults.subscribe());
        self.add("policies", policies);
        let (decisions, task) = writer::task(context, &stats.writer, deadlines);
        self.add("writer", task);
        let task = pods::run(Arc::clone(context), Arc::clone(&stats.pods));
        self.add("pod marker", task);
        let (regime, task) = regime::task(context);
        self.add("regime", task);
        let (lease_reads, task) = leases::task(context, regime.clone(), &stats.leases);
        self.add("lease reads", task);
        let (requests, router, task) =
            heartbeats::task(context, self.heartbeat_requests.subscribe());
        self.add("heartbeats", task);
        let (access, task) = access::task(context);
        self.add("access check", task);
        let recorder = NoticeRecorder::new(
            context.events.clone(),
            Arc::clone(&context.store),
            &context.config.election,
            status.uid.subscribe(),
        );
        let holds = recorder
            .clone()
            .report_invalid_holds(status.leadership.subscribe());
        self.add("holds", holds);
        self.add("relay", relay(context.out.clone(), status.clone()));
        KubeClientHandle {
            store: Arc::clone(&context.store),
            pod_marks: Arc::clone(&context.pod_marks),
            connections: context.clients.generation.clone(),
            recorder,
            is_rolled_back: Arc::clone(&context.is_rolled_back),
            endpoints: Arc::clone(&context.endpoints),
            election: status.clone(),
            api: status.api.subscribe(),
            pools: context.pools.subscribe(),
            pod_selectors: context.pod_selectors.subscribe(),
            decisions,
            lease_reads,
            requests,
            router,
            candidacy,
            watch,
            access,
            regime,
            stats,
        }
    }

    fn add(&mut self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let tasks = self.tasks.get_mut().unwrap_or_else(PoisonError::into_inner);
        tasks.push((name, task.boxed()));
    }

    /// Registers a callback that learns, by UID, which Nodes exist and which were deleted.
    pub fn with_presence_callback(self, callback: PresenceCallback) -> Self {
        self.context.store.subscribe(move |change| match change {
            Change::Applied { seen, .. } => callback(&seen.node.uid, Presence::There),
            Change::Removed(node, presence) => callback(&node.uid, presence),
        });
        self
    }

    /// Sets when to watch agent pods and send heartbeat requests; without this call, never. The
    /// pods are those in the namespace of the leader election's Lease.
    pub fn with_heartbeat_requests(self, setting: HeartbeatRequests) -> Self {
        self.heartbeat_requests
            .send_modify(|current| current.when = setting);
        self
    }

    /// Also reports the agent pods that do not run, and with `through_nodes` allows heartbeat requests
    /// through Nodes. The caller must then connect the judge to [`KubeClientHandle::router`].
    pub fn with_routes(self, through_nodes: bool) -> Self {
        let routing = if through_nodes {
            Routing::PodsAndNodes
        } else {
            Routing::Pods
        };
        self.heartbeat_requests
            .send_modify(|current| current.routing = routing);
        self
    }

    /// Follows the cluster's `NodeLivenessPolicy` objects; without this call they are ignored.
    /// `default_profile` applies where a policy sets none.
    pub fn with_policies(self, default_profile: Profile) -> Self {
        self.with_policy_defaults(default_profile, Duration::ZERO)
    }

    /// Like [`Self::with_policies`], with a node mark delay for policies that set none.
    pub fn with_policy_defaults(self, profile: Profile, node_mark_delay: Duration) -> Self {
        let defaults = PolicyDefaults {
            profile,
            node_mark_delay,
        };
        self.policy_defaults.send_replace(Some(defaults));
        self
    }

    /// Follows the `mode` in this ConfigMap of the Lease's namespace, but never above the configured
    /// mode. `profile` and `node_mark_delay` are the judge's settings for Nodes without a policy.
    pub fn follow_mode(&mut self, config_map: String, profile: Profile, node_mark_delay: Duration) {
        if self.context.config.mode == Mode::Enforce {
            let mut observed = Policy::new(Mode::Observe, profile);
            observed.node_mark_delay = node_mark_delay;
            let task = mode_switch::run(Arc::clone(&self.context), config_map, observed);
            self.add("mode switch", task);
        }
    }

    /// Makes the selected pods wait for their Node, and watches them. Pass each value of the returned
    /// channel to [`Judge::set_waiting_pods`](swimlet_verdict::Judge::set_waiting_pods).
    pub fn watch_waiting_pods(
        &mut self,
        selectors: PodSelectors,
    ) -> watch::Receiver<Arc<WaitingPods>> {
        self.context.pod_selectors.send_replace(selectors.clone());
        let (published, mut pods) = watch::channel(Arc::new(WaitingPods::Unknown));
        pods.mark_changed();
        let task = pods::waiting::run(Arc::clone(&self.context), selectors, published);
        self.add("waiting pods", task);
        pods
    }

    /// Watches the network probe pods, and writes the condition that the returned handle asks for.
    pub fn monitor_pod_network(&mut self) -> PodNetwork {
        let (handle, task) = pod_network::task(&self.context);
        self.add("pod network", task);
        handle
    }

    /// Marks the [endpoints] of a failed control-plane node after its pods.
    pub fn mark_endpoints(&mut self) {
        self.add("endpoint marker", endpoints::task(&self.context));
    }

    /// Runs every task until `stop`, then stops writing, releases the Lease, and returns.
    ///
    /// An unreachable API server is not an error: every task keeps retrying, and
    /// [`KubeClientHandle::readiness`] reports it.
    ///
    /// # Errors
    /// If a task ends by itself or panics.
    pub async fn run(self, stop: CancellationToken) -> Result<(), KubeClientError> {
        let mut tasks = JoinSet::new();
        tasks.spawn(self.election.run(stop.clone()).map(|()| "election"));
        for (name, task) in self
            .tasks
            .into_inner()
            .unwrap_or_else(PoisonError::into_inner)
        {
            tasks.spawn(
                stop.clone()
                    .run_until_cancelled_owned(task)
                    .map(move |_| name),
            );
        }
        let mut ended = Ok(());
        tokio::select! {
            // A task that has ended because of the stop is not a failure.
            biased;
            () = stop.cancelled() => {}
            Some(joined) = tasks.join_next() => {
                ended = Err(match joined {
                    Ok(task) => KubeClientError::TaskEnded { task },
                    Err(error) => KubeClientError::Panicked(error),
                });
                // The other tasks stop normally, so the Lease is still released.
                stop.cancel();
            }
        }
        let all = async { while tasks.join_next().await.is_some() {} };
        if tokio::time::timeout(STOP_TIMEOUT, all).await.is_err() {
            tracing::warn!("Kubernetes client tasks did not stop within {STOP_TIMEOUT:?}");
        }
        ended
    }
}

/// Sends each change of leadership, pause and API server health to the judge.
async fn relay(out: mpsc::Sender<Input>, status: ElectionStatus) {
    let mut leadership = status.leadership.subscribe();
    let mut pause = status.pause.subscribe();
    let mut api = status.api.subscribe();
    let mut sent = [None, None, None];
    loop {
        let now = *leadership.borrow_and_update();
        // Read first: if leadership expires after this, the timer below fires at once.
        let expiry = now.remaining().map(|left| Instant::now() + left);
        // Sent in this order, so that the judge learns of an outage or pause before it learns that
        // it leads.
        let inputs = [
            api.borrow_and_update().map(Input::Api),
            Some(Input::Paused(pause.borrow_and_update().is_some())),
            Some(Input::Leadership(now.leads())),
        ];
        for (last, input) in sent.iter_mut().zip(inputs) {
            if let Some(input) = input
                && last.replace(input.clone()).as_ref() != Some(&input)
                && out.send(input).await.is_err()
            {
                return;
            }
        }
        tokio::select! {
            Ok(()) = leadership.changed() => {}
            Ok(()) = pause.changed() => {}
            Ok(()) = api.changed() => {}
            // Leadership expires by the clock, even if the election's task is stuck in a call.
            () = sleep_until(expiry) => {}
        }
    }
}
