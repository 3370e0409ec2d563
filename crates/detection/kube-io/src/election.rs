//! Leader election over swimlet's own Lease. Only the leader writes.
//!
//! This module makes the API calls. The rules are in [`Election`], which does no I/O and reads no
//! clock, so a simulator can drive it too.
//!
//! The election alone does not exclude a second writer: a leader can be frozen between checking its
//! clock and sending a write. The write's resourceVersion precondition covers that case.

pub(crate) mod authority;
mod pause;
mod standalone;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use kube::api::{Api, PostParams};
use swimlet_judge::ApiHealth;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::pause::KnownPause;
pub use self::pause::{pause_parts, pause_value};
pub use self::standalone::run_for_leader;
use crate::connection::fault::{self, Fault};
use crate::tasks::clock::Clock;
use swimlet_kube_logic::CallHealth;
pub use swimlet_kube_logic::Timing;
pub(crate) use swimlet_kube_logic::{
    Election, ElectionAction as Action, LeaseRecord as Record, LeaseSeen as Seen,
};

/// The annotation on the leader Lease that stops all marking, whichever aggregator leads.
///
/// If it is absent or `false`, marking continues. Any other value, including an empty one, is the
/// reason for the pause. It is read at each renewal, so it takes effect within one. If it starts with
/// `expires=TIME`, the leader removes it at that time.
pub const PAUSE_ANNOTATION: &str = "swimlet.dev/pause";

/// Whether this process is the leader, and until when.
///
/// A copy may be kept: it checks the clock, so it never reports an expired leadership.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    until: Option<Instant>,
}

/// The configuration of the leader election.
#[derive(Clone, Debug)]
pub struct ElectionConfig {
    /// Namespace of the Lease.
    pub namespace: String,
    /// Name of the Lease.
    pub lease: String,
    /// The candidate's name, unique among processes, restarts included.
    pub identity: String,
    /// The election's lease duration, renew deadline, retry period and call timeout.
    pub timing: Timing,
}

/// The process's requests to its election task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Candidacy {
    /// Whether to run for leader.
    pub(crate) is_candidate: bool,
    /// Incremented for each request to step down.
    pub(crate) step_downs: u64,
    /// Incremented whenever a control-plane node may have failed.
    pub(crate) servers_lost: u64,
    /// The aggregators whose hosts are silent.
    pub(crate) suspects: Vec<String>,
}

impl Candidacy {
    pub(crate) const INITIAL: Self = Self {
        is_candidate: true,
        step_downs: 0,
        servers_lost: 0,
        suspects: Vec::new(),
    };
}

/// The channels on which the election publishes its state.
#[derive(Clone, Debug, Default)]
pub(crate) struct ElectionStatus {
    pub(crate) leadership: watch::Sender<Leadership>,
    /// The reason for the pause, if marking is paused.
    pub(crate) pause: watch::Sender<Option<Arc<str>>>,
    /// The Lease holder as of the last read.
    pub(crate) holder: watch::Sender<Option<Arc<str>>>,
    /// The UID of the Lease, which Events about it need.
    pub(crate) uid: watch::Sender<Option<Arc<str>>>,
    /// The API server's health, from [`CallHealth`]. The election calls about every 2 s, so it
    /// notices an outage first. `None` until its first call has ended.
    pub(crate) api: watch::Sender<Option<ApiHealth>>,
    /// The latest failed call, until a candidate writes the Lease.
    pub(crate) error: watch::Sender<Option<String>>,
    /// The Lease's last renewal before this process last acquired it.
    pub(crate) earlier_renewal: watch::Sender<Option<Timestamp>>,
    /// Whether the Lease's resourceVersion is lower than an earlier one.
    pub(crate) is_rolled_back: watch::Sender<bool>,
}

/// The counters of the leader election.
#[derive(Debug, Default)]
pub struct ElectionStats {
    /// Times this process became the leader.
    pub acquired: AtomicU64,
    /// Times it stopped being the leader, for whatever reason.
    pub lost: AtomicU64,
    /// Renewals written.
    pub renewals: AtomicU64,
    /// Calls that failed or conflicted.
    pub failures: AtomicU64,
}

/// The election's task.
pub(crate) struct Candidate {
    api: Api<Lease>,
    config: ElectionConfig,
    clock: Clock,
    election: Election,
    /// The Lease as last returned by the API server. The next write starts from it, which preserves
    /// labels, annotations and other writers' fields.
    base: Option<Lease>,
    /// The highest resourceVersion of the Lease so far.
    highest_version: u64,
    pause: Option<KnownPause>,
    health: CallHealth,
    candidacy: watch::Receiver<Candidacy>,
    step_downs: u64,
    servers_lost: u64,
    status: ElectionStatus,
    stats: Arc<ElectionStats>,
}

impl Leadership {
    pub(crate) fn until(until: Instant) -> Self {
        Self { until: Some(until) }
    }

    /// Returns whether the leadership is still valid.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.remaining().is_some()
    }

    /// Returns the time until the leadership expires; `None` without leadership.
    #[must_use]
    pub fn remaining(&self) -> Option<Duration> {
        let left = self.until?.saturating_duration_since(Instant::now());
        (!left.is_zero()).then_some(left)
    }
}

impl Candidate {
    pub(crate) fn new(
        client: kube::Client,
        config: ElectionConfig,
        candidacy: watch::Receiver<Candidacy>,
        status: ElectionStatus,
        stats: Arc<ElectionStats>,
        seed: u64,
    ) -> Self {
        let clock = Clock::new();
        let election = Election::new(clock.now(), config.identity.clone(), config.timing, seed);
        let step_downs = candidacy.borrow().step_downs;
        Self {
            api: Api::namespaced(client, &config.namespace),
            config,
            clock,
            election,
            base: None,
            highest_version: 0,
            pause: None,
            health: CallHealth::new(),
            candidacy,
            step_downs,
            servers_lost: 0,
            status,
            stats,
        }
    }

    /// Runs for leader until `stop`, and then releases the Lease.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut stopping = false;
        self.apply_candidacy();
        loop {
            if stop.is_cancelled() && !stopping {
                stopping = true;
                self.election.stop(self.clock.now());
            }
            let action = self.election.poll(self.clock.now());
            self.publish();
            match action {
                Action::Stopped => return,
                Action::Sleep(until) => {
                    tokio::select! {
                        () = tokio::time::sleep_until(self.clock.instant(until)) => {}
                        () = stop.cancelled(), if !stopping => {}
                        Ok(()) = self.candidacy.changed() => self.apply_candidacy(),
                    }
                }
                call => {
                    if call == Action::Acquire && self.election.suspects_holder() {
                        tracing::info!("taking over early: the leader's node is unreachable");
                    }
                    let sent = self.clock.now();
                    let seen = self.call_while_leading(call).await;
                    self.apply_candidacy();
                    let now = self.clock.now();
                    self.election.handle(sent, now, call, seen);
                }
            }
        }
    }

    /// Makes the call. If leadership expires meanwhile, publishes that without waiting for the
    /// response.
    async fn call_while_leading(&mut self, action: Action) -> Seen {
        let remaining = self.status.leadership.borrow().remaining();
        let leadership = self.status.leadership.clone();
        let call = self.call(action);
        tokio::pin!(call);
        if let Some(remaining) = remaining {
            tokio::select! {
                seen = &mut call => return seen,
                () = tokio::time::sleep(remaining) => {
                    leadership.send_replace(Leadership::default());
                }
            }
        }
        call.await
    }

    async fn call(&mut self, action: Action) -> Seen {
        let name = self.config.lease.clone();
        let timeout = self.config.timing.call;
        let result = match action {
            Action::Read => self.read_and_restore_pause().await,
            Action::Create => {
                let mut lease = Lease {
                    metadata: ObjectMeta {
                        name: Some(name),
                        namespace: Some(self.config.namespace.clone()),
                        ..ObjectMeta::default()
                    },
                    spec: Some(self.spec(action, None)),
                };
                if let Some(pause) = &self.pause {
                    pause.copy_to(&mut lease);
                }
                fault::timed(timeout, self.api.create(&PostParams::default(), &lease)).await
            }
            _ => {
                let Some(base) = &self.base else {
                    return Seen::Conflict;
                };
                let mut lease = Lease {
                    metadata: base.metadata.clone(),
                    spec: Some(self.spec(action, base.spec.as_ref())),
                };
                pause::remove_if_expired(&mut lease, Timestamp::now());
                let params = PostParams::default();
                fault::timed(timeout, self.api.replace(&name, &params, &lease)).await
            }
        };
        self.publish_error(action, &result);
        if let Ok(lease) = &result {
            self.compare_version(lease);
            if action == Action::Acquire {
                let spec = self.base.as_ref().and_then(|base| base.spec.as_ref());
                let renewal = spec.and_then(|spec| spec.renew_time.as_ref());
                self.status
                    .earlier_renewal
                    .send_replace(renewal.map(|time| time.0));
            }
        }
        self.seen(action, result)
    }

    /// These calls reach etcd, so they show a restore even if the API server was not restarted, and
    /// serves watches from its old cache. Versions that are not numbers cannot be compared.
    fn compare_version(&mut self, lease: &Lease) {
        let version = lease.metadata.resource_version.as_deref();
        if let Some(version) = version.and_then(|text| text.parse::<u64>().ok()) {
            let is_rolled_back = version < self.highest_version;
            self.status.is_rolled_back.send_replace(is_rolled_back);
            self.highest_version = self.highest_version.max(version);
        }
    }

    /// A read of an unchanged Lease clears nothing, because one follows each rejected write.
    fn publish_error(&self, action: Action, result: &Result<Lease, Fault>) {
        let error = match result {
            Ok(lease)
                if self
                    .base
                    .as_ref()
                    .is_some_and(|base| base.spec == lease.spec) =>
            {
                return;
            }
            Ok(_) => None,
            Err(Fault::Conflict | Fault::AlreadyExists | Fault::NotFound) => return,
            Err(fault) => Some(format!("cannot {} the Lease: {fault}", action_name(action))),
        };
        self.status.error.send_replace(error);
    }

    /// Reads the Lease, and restores a pause that it lost when it was replaced.
    async fn read_and_restore_pause(&self) -> Result<Lease, Fault> {
        let (name, timeout) = (&self.config.lease, self.config.timing.call);
        let mut lease = fault::timed(timeout, self.api.get(name)).await?;
        if let Some(pause) = &self.pause
            && pause.is_lost_in(&lease, self.clock.now())
        {
            tracing::info!("the leader election Lease was replaced; restoring its pause");
            pause.copy_to(&mut lease);
            let params = PostParams::default();
            return fault::timed(timeout, self.api.replace(name, &params, &lease)).await;
        }
        Ok(lease)
    }

    fn seen(&mut self, action: Action, result: Result<Lease, Fault>) -> Seen {
        let answered = !matches!(&result, Err(fault) if fault.is_passing());
        let health = self.health.note(self.clock.now(), answered);
        self.status
            .api
            .send_if_modified(|seen| seen.replace(health) != Some(health));
        match result {
            Ok(lease) => {
                if action == Action::Renew {
                    self.stats.renewals.fetch_add(1, Ordering::Relaxed);
                }
                self.status.pause.send_if_modified(|pause| {
                    let seen = pause_reason(&lease);
                    let changed = *pause != seen;
                    *pause = seen;
                    changed
                });
                self.status.uid.send_if_modified(|known| {
                    let seen = lease.metadata.uid.as_deref();
                    let changed = known.as_deref() != seen;
                    if changed {
                        *known = seen.map(Arc::from);
                    }
                    changed
                });
                let record = record_of(&lease);
                self.pause = KnownPause::of(&lease, self.clock.now());
                self.base = Some(lease);
                Seen::Record(record)
            }
            Err(Fault::NotFound) => {
                if action == Action::Create {
                    tracing::error!(
                        "cannot create the leader election Lease: namespace {} does not exist; \
                         create it, or set lease-namespace to the namespace that swimlet runs in",
                        self.config.namespace,
                    );
                }
                self.base = None;
                Seen::Absent
            }
            Err(fault) => {
                self.stats.failures.fetch_add(1, Ordering::Relaxed);
                let lease = &self.config.lease;
                match fault {
                    Fault::Conflict | Fault::AlreadyExists => Seen::Conflict,
                    Fault::Forbidden { message } => {
                        tracing::error!(
                            lease,
                            action = action_name(action),
                            "access to the leader election Lease is forbidden; grant get, create \
                             and update on leases.coordination.k8s.io in namespace {}: {message}",
                            self.config.namespace,
                        );
                        let after = Some(self.config.timing.retry);
                        Seen::Failed { after }
                    }
                    other => {
                        let action = action_name(action);
                        tracing::warn!(lease, action, "leader election request failed: {other}");
                        Seen::Failed {
                            after: other.retry_after(),
                        }
                    }
                }
            }
        }
    }

    /// Returns `base` with the election record's fields set for `action`.
    fn spec(&self, action: Action, base: Option<&LeaseSpec>) -> LeaseSpec {
        let now = MicroTime(Timestamp::now());
        let mut spec = base.cloned().unwrap_or_default();
        let transitions = spec.lease_transitions.unwrap_or_default();
        spec.renew_time = Some(now.clone());
        if action == Action::Release {
            // As in client-go: an empty holder and the shortest possible duration.
            spec.holder_identity = Some(String::new());
            spec.lease_duration_seconds = Some(1);
            spec.acquire_time = Some(now);
            return spec;
        }
        spec.holder_identity = Some(self.config.identity.clone());
        let seconds = self.config.timing.lease.as_secs();
        spec.lease_duration_seconds = Some(i32::try_from(seconds).unwrap_or(i32::MAX));
        if action == Action::Acquire {
            spec.lease_transitions = Some(transitions.saturating_add(1));
        }
        if action != Action::Renew || spec.acquire_time.is_none() {
            spec.acquire_time = Some(now);
        }
        spec
    }

    fn apply_candidacy(&mut self) {
        let candidacy = self.candidacy.borrow_and_update().clone();
        let now = self.clock.now();
        self.election.stand(now, candidacy.is_candidate);
        self.election.suspect(now, candidacy.suspects);
        if candidacy.step_downs != self.step_downs {
            self.step_downs = candidacy.step_downs;
            self.election.step_down(now);
        }
        if candidacy.servers_lost != self.servers_lost {
            self.servers_lost = candidacy.servers_lost;
            self.election.read_first();
        }
    }

    fn publish(&self) {
        let now = self.clock.now();
        let next = match self.election.leads_until(now) {
            Some(until) => Leadership::until(self.clock.instant(until)),
            None => Leadership::default(),
        };
        let before = self.status.leadership.send_replace(next);
        if before.until.is_none() && next.leads() {
            self.stats.acquired.fetch_add(1, Ordering::Relaxed);
            tracing::info!(identity = self.config.identity, "became the leader");
        } else if before.until.is_some() && !next.leads() {
            self.stats.lost.fetch_add(1, Ordering::Relaxed);
            tracing::info!(identity = self.config.identity, "stopped leading");
        }
        let holder = self.election.record().map(|record| record.holder.as_str());
        self.status.holder.send_if_modified(|seen| {
            let changed = seen.as_deref() != holder;
            if changed {
                *seen = holder.map(Arc::from);
            }
            changed
        });
    }
}

/// Returns the value of the leader Lease's [`PAUSE_ANNOTATION`]; `None` if swimlet is not paused.
#[must_use]
pub fn pause_annotation(lease: &Lease) -> Option<&str> {
    let value = lease.metadata.annotations.as_ref()?.get(PAUSE_ANNOTATION)?;
    (value != "false").then_some(value.as_str())
}

/// Returns the reason in the Lease's pause annotation; `None` if marking is not paused.
pub(crate) fn pause_reason(lease: &Lease) -> Option<Arc<str>> {
    match pause_annotation(lease)? {
        "" | "true" => Some(Arc::from("no reason given")),
        reason => Some(Arc::from(reason)),
    }
}

pub(crate) fn record_of(lease: &Lease) -> Record {
    let spec = lease.spec.clone().unwrap_or_default();
    let micros = |time: &MicroTime| time.0.as_microsecond();
    let seconds = u64::try_from(spec.lease_duration_seconds.unwrap_or_default());
    Record {
        holder: spec.holder_identity.unwrap_or_default(),
        duration: Duration::from_secs(seconds.unwrap_or_default()),
        renewed: spec.renew_time.as_ref().map(micros),
        acquired: spec.acquire_time.as_ref().map(micros),
        transitions: spec.lease_transitions.unwrap_or_default(),
    }
}

const fn action_name(action: Action) -> &'static str {
    match action {
        Action::Read => "read",
        Action::Create => "create",
        Action::Acquire => "acquire",
        Action::Renew => "renew",
        Action::Release => "release",
        Action::Sleep(_) | Action::Stopped => "none",
    }
}
