//! Feeds the record of incidents from the judge and the API server, and stores it.
//!
//! The judge task only queues its marks and answers a bounded query, so a slow or failing record
//! cannot delay a mark. Nothing flows back to the judge.

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use kube::{Api, Client};
use swimlet_api::v1::history::CONFIG_MAP;
use swimlet_judge::{ApiHealth, LEASE_DURATION_DEFAULT, Regime, WatchHealth};
use swimlet_kube_io::{KubeClientHandle, pause_parts, timed};
use swimlet_process::{Clock, catalogue};
use swimlet_protocol::{Moment, lock};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, warn};

use crate::incidents::{News, Recorder, Store, TIMEOUT};
use crate::query::{self, JudgeQuery};

/// The pause between two steps of each loop, and so the precision of a return's time.
const TICK: Duration = Duration::from_millis(500);
/// The nodes whose cost is read in one step, one after the other. A third of 5,000 nodes takes a few minutes.
pub(crate) const COSTS_PER_TICK: usize = 10;

pub(crate) struct Task {
    pub(crate) recorder: Arc<Mutex<Recorder>>,
    pub(crate) clock: Clock,
    pub(crate) kube: KubeClientHandle,
    pub(crate) queries: mpsc::Sender<JudgeQuery>,
    /// Not the client that marks nodes.
    pub(crate) client: Client,
    /// Locked during a sync, so that the last one waits for a periodic one.
    pub(crate) store: tokio::sync::Mutex<Store>,
}

impl Task {
    /// Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::join!(
            self.repeat(|| self.follow_judge()),
            self.repeat(|| self.read_lease()),
            self.repeat(|| self.read_costs()),
            self.repeat(|| self.sync(|recorder, now| recorder.sync_is_due(now))),
        );
    }

    /// Stores the record at a leader's shutdown. The handover need not wait for this, because the next
    /// leader reads the record twice before it writes.
    pub(crate) async fn stop(&self) {
        let last_sync = timeout(TIMEOUT, self.sync(Recorder::handle_shutdown));
        if last_sync.await.is_err() {
            warn!(config_map = CONFIG_MAP, "storing the history timed out");
        }
    }

    /// Repeats a step while this aggregator leads and its view of the Nodes is current.
    async fn repeat<F: Future>(&self, step: impl Fn() -> F) {
        loop {
            sleep(TICK).await;
            let state = self.kube.readiness();
            let is_current = state.api == ApiHealth::Working && state.watch == WatchHealth::Fresh;
            if is_current
                && self.kube.leadership().leads()
                && AssertUnwindSafe(step()).catch_unwind().await.is_err()
            {
                warn!("the recorder of incidents panicked; retrying");
            }
        }
    }

    async fn follow_judge(&self) {
        let nodes = lock(&self.recorder).nodes_to_sample();
        // Taken first, so that the report has the decisions that led to them.
        let pods = self.kube.take_pod_changes().into_iter();
        let query = |reply| JudgeQuery::Incidents(nodes, reply);
        if let Some(mut report) = query::send(&self.queries, query).await {
            let at = |instant: Instant| self.clock.now().before(instant.elapsed());
            report.pods = pods.map(|it| (it.node, at(it.at), it.change)).collect();
            let pause = self
                .kube
                .pause()
                .map(|value| (None, pause_parts(&value).1.to_owned()));
            let holds = self
                .kube
                .holds()
                .into_iter()
                .map(|(node, hold)| (Some(node), hold.reason));
            report.restrictions = pause.into_iter().chain(holds).collect();
            let renewal = self.kube.renewal_before_election();
            report.led_until_ms = renewal
                .and_then(|at| at.as_millisecond().try_into().ok())
                .unwrap_or(0);
            let wall_ms = Timestamp::now().as_millisecond().try_into().unwrap_or(0);
            lock(&self.recorder).handle_report(self.clock.now(), wall_ms, report);
        }
    }

    /// Marks come first, so this reads nothing while the pod controller has new orders.
    async fn read_costs(&self) {
        let (due, failed) = lock(&self.recorder).costs_to_read(self.clock.now(), COSTS_PER_TICK);
        for failure in due {
            if self.kube.is_marking_pods() {
                return;
            }
            let (node, read) = (&failure.node, self.kube.read_cost(&failure, &failed).await);
            let cost = read.inspect_err(
                |error| debug!(%node, %error, "cannot read the cost of a failure; retrying"),
            );
            lock(&self.recorder).handle_cost(self.clock.now(), node, cost.ok());
        }
    }

    /// The judge stops reading a node's Lease once it has decided. In observe mode without heartbeat
    /// requests, nothing else would tell a live node from a dead one.
    async fn read_lease(&self) -> Option<()> {
        let regime = self.kube.regime().borrow().regime;
        if matches!(regime, Some(Regime::Relaxed | Regime::External)) {
            return None;
        }
        let node = lock(&self.recorder).lease_to_read(self.clock.now())?;
        let leases = Api::<Lease>::namespaced(self.client.clone(), "kube-node-lease");
        let lease = timed(TIMEOUT, leases.get(node.name.as_str())).await;
        let spec = lease.ok()?.spec?;
        if u64::try_from(spec.lease_duration_seconds?).ok()? <= LEASE_DURATION_DEFAULT.as_secs() {
            let renewal = spec.renew_time?.0.as_microsecond();
            lock(&self.recorder).handle_lease(self.clock.now(), &node, renewal);
        }
        Some(())
    }

    async fn sync(&self, is_due: impl FnOnce(&mut Recorder, Moment) -> bool) {
        let mut store = self.store.lock().await;
        let now = self.clock.now();
        if !is_due(&mut lock(&self.recorder), now) {
            return;
        }
        let result = store.sync(&self.recorder, now).await;
        let result = result.map_err(|error| error.to_string());
        if let Err(error) = &result {
            warn!(error, config_map = CONFIG_MAP, "cannot store the history");
        }
        let mut recorder = lock(&self.recorder);
        recorder.handle_synced(self.clock.now(), result);
        for news in recorder.take_news() {
            match news {
                News::Detected(verdict, after) => {
                    metrics::histogram!(catalogue::DETECTION, "verdict" => verdict).record(after);
                }
                News::BriefMark => metrics::counter!(catalogue::BRIEF_MARKS).increment(1),
            }
        }
    }
}
