//! Runs all Kubernetes client tasks under one `run()`.

pub(crate) mod clock;
pub(crate) mod config;
pub(crate) mod context;
mod handle;
mod inputs;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use swimlet_judge::{Input, Mode, Policy, WaitingPods, WatchHealth};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub use self::handle::{KubeClientHandle, KubeClientStats, Readiness};
use crate::connection::access;
use crate::connection::client::Clients;
use crate::election::authority::Authority;
use crate::election::{Candidacy, Candidate, ElectionStatus};
use crate::heartbeats;
use crate::tasks::clock::sleep_until;
pub use crate::tasks::config::KubeClientConfig;
use crate::tasks::context::Context;
use crate::watches::nodes::{self, Presence, PresenceCallback};
use crate::watches::policy_watch::SharedPolicies;
use crate::watches::store::{Change, NodeStore};
use crate::watches::{leases, mode_switch, policy_watch, regime};
use crate::writes::context::MarkContext;
use crate::writes::events::{EventSink, NoticeRecorder};
use crate::writes::pod_network::{self, PodNetwork};
use crate::writes::pods::shared::SharedController;
use crate::writes::{endpoints, pods, writer};
use swimlet_kube_logic::Deadlines;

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
    marking: Arc<MarkContext>,
    policies: Arc<SharedPolicies>,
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
        let (out, from_tasks) = mpsc::channel(INPUTS_MAX);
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
        let context = Arc::new(Context {
            store: Arc::new(NodeStore::new(config.mode)),
            authority: Authority::new(status.leadership.subscribe(), status.pause.subscribe()),
            clients,
            config,
            backlog,
            out,
        });
        let marking = Arc::new(MarkContext {
            client: context.clients.main.clone(),
            cluster: context.config.cluster.clone(),
            store: Arc::clone(&context.store),
            authority: context.authority.clone(),
            selectors: context.config.pod_selectors.clone(),
            pods: SharedController::following(&context.store, context.seed(3)),
            events,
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
            context,
            marking,
            policies: Arc::default(),
        };
        client.add("events", event_sender.run());
        client.add_optional_tasks();
        let handle = client.add_tasks(&status, candidacy, stats, deadlines);
        let inputs = client.add_inputs(from_tasks, &handle);
        (client, handle, inputs)
    }

    fn add_inputs(
        &mut self,
        from_tasks: mpsc::Receiver<Input>,
        handle: &KubeClientHandle,
    ) -> mpsc::Receiver<Input> {
        let (published, waiting_pods) = watch::channel(Arc::new(WaitingPods::Unknown));
        let task = pods::waiting::run(self.context.clone(), self.policies.clone(), published);
        self.add("waiting pods", task);
        let (to_judge, receiver) = mpsc::channel(INPUTS_MAX);
        let inputs = inputs::Inputs {
            from_tasks,
            to_judge,
            store: Arc::clone(&handle.store),
            router: handle.router.clone(),
            requests: handle.requests.clone(),
            waiting_pods,
        };
        self.add("inputs", inputs.run().map(drop));
        receiver
    }

    /// Adds the tasks that always run, and returns the handle to them.
    fn add_tasks(
        &mut self,
        status: &ElectionStatus,
        candidacy: watch::Sender<Candidacy>,
        stats: KubeClientStats,
        deadlines: Deadlines,
    ) -> KubeClientHandle {
        let (context, marking) = (&self.context.clone(), &self.marking.clone());
        let (health, watch) = watch::channel(WatchHealth::Stale);
        let policies = Arc::clone(&self.policies);
        let task = nodes::run(context.clone(), policies, health, stats.watch.clone());
        self.add("node watch", task);
        let task = policy_watch::run(context.clone(), self.policies.clone());
        self.add("policies", task);
        let (regime, task) = regime::task(context, status.api.subscribe());
        self.add("regime", task);
        let report = regime.report.clone();
        let (decisions, task) = writer::task(context, marking, report, &stats.writer, deadlines);
        self.add("writer", task);
        let task = pods::run(context.clone(), marking.clone(), stats.pods.clone());
        self.add("pod controller", task);
        let (lease_reads, task) = leases::task(context, regime.report.clone(), &stats.leases);
        self.add("lease reads", task);
        let (requests, router, task) = heartbeats::task(context);
        self.add("heartbeats", task);
        let pools = self.policies.pools.subscribe();
        let (access, task) = access::task(context, pools.clone());
        self.add("access check", task);
        let recorder = NoticeRecorder::new(
            marking.events.clone(),
            Arc::clone(&context.store),
            &context.config.election,
            status.uid.subscribe(),
        );
        let leadership = status.leadership.subscribe();
        let holds = recorder.clone().report_invalid_holds(leadership);
        self.add("holds", holds);
        self.add("relay", relay(context.out.clone(), status.clone()));
        KubeClientHandle {
            store: Arc::clone(&context.store),
            pods: Arc::clone(&marking.pods),
            survey: Arc::new(pods::survey::Survey::new(marking)),
            connections: context.clients.generation.clone(),
            recorder,
            election: status.clone(),
            api: status.api.subscribe(),
            pools,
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

    fn add_optional_tasks(&mut self) {
        let context = Arc::clone(&self.context);
        let config = &context.config;
        if let (Some(name), Mode::Enforce) = (&config.mode_config_map, config.mode) {
            let observed = Policy {
                node_mark_delay: config.node_mark_delay,
                ..Policy::new(Mode::Observe, config.profile)
            };
            let task = mode_switch::run(Arc::clone(&context), name.clone(), observed);
            self.add("mode switch", task);
        }
        if config.marks_endpoints {
            let task = endpoints::task(&self.marking, context.seed(11));
            self.add("endpoint marker", task);
        }
    }

    fn add(&mut self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let tasks = self.tasks.get_mut().unwrap_or_else(PoisonError::into_inner);
        tasks.push((name, task.boxed()));
    }

    /// Registers a callback that learns, by UID, which Nodes exist and which were deleted.
    pub fn report_presence(&self, callback: PresenceCallback) {
        self.context.store.subscribe(move |change| match change {
            Change::Applied { seen, .. } => callback(&seen.node.uid, Presence::There),
            Change::Removed(node, presence) => callback(&node.uid, presence),
        });
    }

    /// Watches the network probe pods, and writes the condition that the returned handle asks for.
    pub fn monitor_pod_network(&mut self) -> PodNetwork {
        let (handle, task) = pod_network::task(&self.context, self.marking.events.clone());
        self.add("pod network", task);
        handle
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
        let others = self.tasks.into_inner();
        for (name, task) in others.unwrap_or_else(PoisonError::into_inner) {
            let task = stop.clone().run_until_cancelled_owned(task);
            tasks.spawn(task.map(move |_| name));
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
