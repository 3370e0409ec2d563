//! Runs all Kubernetes client tasks under one `run()`.

mod handle;

use std::sync::Arc;
use std::time::Duration;

use swimlet_protocol::ClusterId;
use swimlet_verdict::{ApiHealth, Input, WatchHealth};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub use self::handle::{EdgeHandle, EdgeStats, Readiness};
use crate::Backoff;
use crate::access::{self, Access};
use crate::authority::Authority;
use crate::client::Clients;
use crate::election::{Candidate, ElectionConfig, Leadership, Notices, Wish};
use crate::events::{Announcer, EventSender, EventSink};
use crate::fallen::Fallen;
use crate::heartbeats::{HeartbeatRequests, Heartbeats, RequestQueue};
use crate::hold::{self, Holds};
use crate::leases::{LeaseQuestions, LeaseReader, NODE_LEASE_NAMESPACE};
use crate::mode::Mode;
use crate::nodes::{self, Boards, FateTeller, NodeWatch};
use crate::pods::{PodContext, PodMarker};
use crate::regime::{RegimeBoard, RegimeReport, RegimeTask};
use crate::roster::Roster;
use crate::writer::{Queue, Writer, WriterContext};

/// Inputs that wait for the judge. When it is full the watch waits, and with it the server's
/// stream: nothing is lost, and a picture that lags behind counts as stale in the end.
const INPUTS_MAX: usize = 1024;
/// How long the tasks have to end: the election's release takes at most three calls of 3 s.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The configuration of the Kubernetes client tasks.
#[derive(Clone, Debug)]
pub struct EdgeConfig {
    /// The cluster id, from which member keys are derived.
    pub cluster: ClusterId,
    /// Whether to mark nodes or only report.
    pub mode: Mode,
    /// The leader election's Lease, identity and timing.
    pub election: ElectionConfig,
    /// The name of both the Secret and the ConfigMap that store the mesh CA; `None` if certificates
    /// are issued elsewhere.
    pub ca: Option<String>,
    /// The seed for all random jitter.
    pub seed: u64,
}

/// The aggregator's Kubernetes client tasks, built but not yet running.
#[must_use = "the edge does nothing before `run`"]
pub struct Edge {
    clients: Clients,
    config: EdgeConfig,
    candidate: Candidate,
    watch: NodeWatch,
    writer: Writer,
    marker: PodMarker,
    events: EventSender,
    leases: LeaseReader,
    regime: RegimeTask,
    heartbeats: Heartbeats,
    heartbeat_requests: HeartbeatRequests,
    holds: Arc<Holds>,
    sink: EventSink,
    out: mpsc::Sender<Input>,
    board: Board,
}

/// The reason that the Kubernetes client tasks stopped unexpectedly.
#[derive(Debug, thiserror::Error)]
pub enum EdgeError {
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

/// Where the tasks post what others read.
struct Board {
    api: watch::Sender<ApiHealth>,
    watch: watch::Sender<WatchHealth>,
    access: watch::Sender<Option<Arc<[Access]>>>,
    leadership: watch::Receiver<Leadership>,
    pause: watch::Receiver<Option<Arc<str>>>,
    stats: EdgeStats,
}

impl Edge {
    /// Builds the tasks, which do nothing until [`Edge::run`]. The receiver yields the judge's
    /// inputs, in order.
    pub fn new(clients: Clients, config: EdgeConfig) -> (Self, EdgeHandle, mpsc::Receiver<Input>) {
        let (out, inputs) = mpsc::channel(INPUTS_MAX);
        let stats = EdgeStats {
            client: Arc::clone(&clients.stats),
            ..EdgeStats::default()
        };
        let wish = watch::Sender::new(Wish::AT_START);
        let api = watch::Sender::new(ApiHealth::Failing);
        let notices = Notices {
            leadership: watch::Sender::new(Leadership::default()),
            pause: watch::Sender::new(None),
            holder: watch::Sender::new(None),
            uid: watch::Sender::new(None),
            api: api.clone(),
        };
        let board = Board {
            api,
            watch: watch::Sender::new(WatchHealth::Stale),
            access: watch::Sender::new(None),
            leadership: notices.leadership.subscribe(),
            pause: notices.pause.subscribe(),
            stats: stats.clone(),
        };
        let authority = Authority::new(board.leadership.clone(), board.pause.clone());
        let parts = Parts::new(&clients, &config, &stats, authority);
        let (sink, events) = parts.events();
        let report = watch::Sender::new(Arc::new(RegimeReport::default()));
        let (lease_reads, leases) = parts.leases(out.clone(), report.subscribe());
        let (requests, heartbeats) = parts.heartbeats(out.clone());
        let handle = EdgeHandle {
            requests,
            decisions: Arc::clone(&parts.decisions),
            fallen: Arc::clone(&parts.fallen),
            lease_reads,
            announcer: parts.announcer(sink.clone(), notices.uid.subscribe()),
            wish: wish.clone(),
            leadership: board.leadership.clone(),
            pause: board.pause.clone(),
            holder: notices.holder.subscribe(),
            api: board.api.subscribe(),
            watch: board.watch.subscribe(),
            access: board.access.subscribe(),
            regime: report.subscribe(),
            stats: stats.clone(),
        };
        let edge = Self {
            candidate: parts.candidate(wish.subscribe(), notices),
            watch: parts.watch(out.clone()),
            writer: parts.writer(sink.clone(), out.clone()),
            marker: parts.marker(sink.clone()),
            leases,
            regime: parts.regime(report, out.clone()),
            heartbeats,
            heartbeat_requests: HeartbeatRequests::Never,
            holds: Arc::clone(&parts.holds),
            sink,
            events,
            out,
            board,
            config,
            clients,
        };
        (edge, handle, inputs)
    }

    /// Registers a callback that learns, by UID, which Nodes exist and which were deleted.
    pub fn telling(mut self, teller: FateTeller) -> Self {
        self.watch.tell_fates(teller);
        self
    }

    /// Sets when to watch agent pods and send heartbeat requests; without this call, never. The
    /// pods are those in the namespace of the leader election's Lease.
    pub fn with_heartbeat_requests(mut self, setting: HeartbeatRequests) -> Self {
        self.heartbeat_requests = setting;
        self
    }

    /// Runs every task until `stop`, then stops writing, releases the Lease, and returns.
    ///
    /// An API server that is away is no error: everything here keeps trying, and
    /// [`EdgeHandle::readiness`] says so.
    ///
    /// # Errors
    /// If a task ends by itself or panics.
    pub async fn run(self, stop: CancellationToken) -> Result<(), EdgeError> {
        let mut tasks = JoinSet::new();
        let heard = self.watch.heard();
        let Board {
            api,
            watch,
            access,
            leadership,
            pause,
            stats,
        } = self.board;
        tasks.spawn(named("election", self.candidate.run(stop.clone())));
        tasks.spawn(named("node watch", self.watch.run(stop.clone())));
        let health = nodes::tell_health(
            heard,
            self.out.clone(),
            watch,
            Arc::clone(&stats.watch),
            stop.clone(),
        );
        tasks.spawn(named("watch health", health));
        tasks.spawn(named("writer", self.writer.run(stop.clone())));
        tasks.spawn(named("pod marker", self.marker.run(stop.clone())));
        tasks.spawn(named("events", self.events.run(stop.clone())));
        tasks.spawn(named("lease reads", self.leases.run(stop.clone())));
        tasks.spawn(named("regime", self.regime.run(stop.clone())));
        if self.heartbeat_requests.is_on(self.config.mode) {
            tasks.spawn(named("heartbeats", self.heartbeats.run(stop.clone())));
        } else {
            drop(self.heartbeats);
        }
        let unreadable =
            hold::tell_unreadable(self.holds, self.sink, leadership.clone(), stop.clone());
        tasks.spawn(named("holds", unreadable));
        let relay = relay(
            self.out.clone(),
            leadership,
            pause,
            api.subscribe(),
            stop.clone(),
        );
        tasks.spawn(named("relay", relay));
        let check = check_access(self.clients, self.config, access, stop.clone());
        tasks.spawn(named("access check", check));
        drop(self.out);

        let mut ended = Ok(());
        tokio::select! {
            // A task that has already ended for the stop's sake is not missed.
            biased;
            () = stop.cancelled() => {}
            Some(joined) = tasks.join_next() => {
                ended = Err(match joined {
                    Ok(task) => EdgeError::TaskEnded { task },
                    Err(error) => EdgeError::Panicked(error),
                });
                // The others end in order: the Lease is released even now.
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

/// What the parts are built from.
struct Parts<'a> {
    clients: &'a Clients,
    config: &'a EdgeConfig,
    stats: &'a EdgeStats,
    authority: Authority,
    fallen: Arc<Fallen>,
    roster: Arc<Roster>,
    regime: Arc<RegimeBoard>,
    holds: Arc<Holds>,
    decisions: Arc<Queue>,
    backlog: watch::Sender<usize>,
}

impl<'a> Parts<'a> {
    fn new(
        clients: &'a Clients,
        config: &'a EdgeConfig,
        stats: &'a EdgeStats,
        authority: Authority,
    ) -> Self {
        Self {
            clients,
            config,
            stats,
            authority,
            fallen: Arc::default(),
            roster: Arc::default(),
            regime: Arc::new(RegimeBoard::new()),
            holds: Arc::default(),
            decisions: Arc::new(Queue::new(&stats.writer, config.seed.wrapping_add(2))),
            backlog: watch::Sender::new(0),
        }
    }

    fn heartbeats(&self, out: mpsc::Sender<Input>) -> (RequestQueue, Heartbeats) {
        Heartbeats::new(
            self.clients.heartbeats.clone(),
            &self.config.election.namespace,
            self.authority.clone(),
            out,
            self.config.seed.wrapping_add(5),
        )
    }

    fn candidate(&self, wish: watch::Receiver<Wish>, notices: Notices) -> Candidate {
        Candidate::new(
            self.clients.election.clone(),
            self.config.election.clone(),
            wish,
            notices,
            Arc::clone(&self.stats.election),
            self.config.seed,
        )
    }

    fn watch(&self, out: mpsc::Sender<Input>) -> NodeWatch {
        NodeWatch::new(
            self.clients.main.clone(),
            self.config.cluster.clone(),
            out,
            Boards {
                fallen: Arc::clone(&self.fallen),
                roster: Arc::clone(&self.roster),
                holds: Arc::clone(&self.holds),
                regime: Arc::clone(&self.regime),
            },
            Arc::clone(&self.stats.watch),
            self.config.seed.wrapping_add(1),
        )
    }

    fn writer(&self, events: EventSink, out: mpsc::Sender<Input>) -> Writer {
        let context = WriterContext {
            api: kube::Api::all(self.clients.main.clone()),
            leases: kube::Api::namespaced(self.clients.main.clone(), NODE_LEASE_NAMESPACE),
            cluster: self.config.cluster.clone(),
            mode: self.config.mode,
            authority: self.authority.clone(),
            fallen: Arc::clone(&self.fallen),
            roster: Arc::clone(&self.roster),
            events,
        };
        let decisions = Arc::clone(&self.decisions);
        Writer::new(context, decisions, out, self.backlog.clone())
    }

    fn marker(&self, events: EventSink) -> PodMarker {
        let context = PodContext {
            mode: self.config.mode,
            client: self.clients.main.clone(),
            authority: self.authority.clone(),
            fallen: Arc::clone(&self.fallen),
            events,
            stats: Arc::clone(&self.stats.pods),
        };
        let seed = self.config.seed.wrapping_add(3);
        let backlog = self.backlog.subscribe();
        PodMarker::new(context, backlog, seed)
    }

    fn events(&self) -> (EventSink, EventSender) {
        EventSink::new(
            self.clients.main.clone(),
            &self.config.election.identity,
            self.backlog.subscribe(),
            Arc::clone(&self.stats.events),
        )
    }

    fn announcer(
        &self,
        events: EventSink,
        lease_uid: watch::Receiver<Option<Arc<str>>>,
    ) -> Announcer {
        let (roster, holds) = (Arc::clone(&self.roster), Arc::clone(&self.holds));
        Announcer::new(events, roster, holds, &self.config.election, lease_uid)
    }

    fn leases(
        &self,
        out: mpsc::Sender<Input>,
        regime: watch::Receiver<Arc<RegimeReport>>,
    ) -> (LeaseQuestions, LeaseReader) {
        LeaseReader::new(
            self.clients.main.clone(),
            out,
            Arc::clone(&self.roster),
            regime,
            Arc::clone(&self.stats.leases),
        )
    }

    fn regime(
        &self,
        report: watch::Sender<Arc<RegimeReport>>,
        out: mpsc::Sender<Input>,
    ) -> RegimeTask {
        RegimeTask {
            client: self.clients.main.clone(),
            controllers: self.clients.controllers.clone(),
            board: Arc::clone(&self.regime),
            report,
            out,
        }
    }
}

/// A task's future that tells which one it was when it ends.
async fn named(name: &'static str, task: impl Future<Output = ()>) -> &'static str {
    task.await;
    name
}

/// Tells the judge of leadership, pause and the API server's health, when they change.
async fn relay(
    out: mpsc::Sender<Input>,
    mut leadership: watch::Receiver<Leadership>,
    mut pause: watch::Receiver<Option<Arc<str>>>,
    mut api: watch::Receiver<ApiHealth>,
    stop: CancellationToken,
) {
    let mut told = (None, None, None);
    loop {
        let now = *leadership.borrow_and_update();
        let leads = now.leads();
        let paused = pause.borrow_and_update().is_some();
        let health = *api.borrow_and_update();
        let mut news = Vec::new();
        // What forbids comes before what permits.
        if told.0.replace(health) != Some(health) {
            news.push(Input::Api(health));
        }
        if told.1.replace(paused) != Some(paused) {
            news.push(Input::Paused(paused));
        }
        if told.2.replace(leads) != Some(leads) {
            news.push(Input::Leadership(leads));
        }
        for input in news {
            if out.send(input).await.is_err() {
                return;
            }
        }
        // Leadership runs out by the clock, also when the election's task is stuck in a call.
        let expiry = now.remaining().map(|left| Instant::now() + left);
        tokio::select! {
            Ok(()) = leadership.changed() => {}
            Ok(()) = pause.changed() => {}
            Ok(()) = api.changed() => {}
            () = async {
                match expiry {
                    Some(expiry) => tokio::time::sleep_until(expiry).await,
                    None => std::future::pending().await,
                }
            } => {}
            () = stop.cancelled() => return,
        }
    }
}

/// Finds out what RBAC lets us do, says what is missing, and looks again while anything is.
async fn check_access(
    clients: Clients,
    config: EdgeConfig,
    board: watch::Sender<Option<Arc<[Access]>>>,
    stop: CancellationToken,
) {
    let (first, most) = (Duration::from_secs(1), Duration::from_secs(30));
    let mut backoff = Backoff::new(first, most, config.seed.wrapping_add(4));
    let check = async {
        loop {
            let needed = access::needed(&config);
            let mut asked_for = None;
            match access::missing(&clients.main, needed).await {
                Ok(missing) => {
                    for access in &missing {
                        tracing::error!(
                            "the aggregator lacks RBAC permission to {access}; apply the \
                             ClusterRole and Roles shipped with swimlet"
                        );
                    }
                    let complete = missing.is_empty();
                    board.send_replace(Some(missing.into()));
                    if complete {
                        return;
                    }
                }
                Err(crate::Fault::NotFound) => {
                    tracing::warn!(
                        "the API server does not support access reviews; skipping the permission \
                         check"
                    );
                    board.send_replace(Some(Arc::default()));
                    return;
                }
                Err(fault) => {
                    asked_for = fault.retry_after();
                    tracing::warn!("the permission check failed: {fault}");
                }
            }
            tokio::time::sleep(backoff.next(asked_for)).await;
        }
    };
    if stop.run_until_cancelled(check).await.is_some() {
        // Done; the task stays, so that its end means the same as every other task's.
        stop.cancelled().await;
    }
}
