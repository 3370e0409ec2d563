//! The heartbeat history of one kubelet.
//!
//! Times in Leases and conditions come from the node's clock, and are compared only with each
//! other. The arrival of a status report on the watch relates that clock to the local one.

use std::time::Duration;

use swimlet_judge::{
    IN_TREE_REASON, LEASE_DURATION_DEFAULT, LEASE_JITTERED_PERCENT, LEASE_RENEWALS_PER_DURATION,
    NodeRef, NodeSeen, ReadyCondition, ReadyStatus,
};
use swimlet_protocol::Moment;

use super::{
    FREQUENT_REPORTS, FREQUENT_REPORTS_LAST, FREQUENT_REPORTS_MIN, GRACE_DEFAULT_MAX,
    LOOK_INTERVAL, RECHECK_ABSENT_AFTER, REPORT_FREQUENCY, REVERTED_WITHIN, SAMPLE_TTL,
};

/// A kubelet renews an existing Lease within this time of its first status report.
const RENEWS_AFTER_START: Duration = Duration::from_secs(15);

/// The result of sampling a node's Lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Look {
    /// The node has a Lease that has been renewed.
    Lease {
        /// `renewTime` in µs since the Unix epoch, by the node's clock.
        renewed: i64,
        /// The Lease's `leaseDurationSeconds`, if set.
        duration: Option<Duration>,
    },
    /// The node has no Lease, or one that was never renewed.
    None,
    /// The read failed.
    Failed,
}

/// One kubelet's state, under 300 bytes.
#[derive(Clone, Debug)]
pub(super) struct Kubelet {
    pub(super) node: NodeRef,
    /// Its pseudo-random position in the sampling order.
    pub(super) order: u64,
    pub(super) control_plane: bool,
    status: Option<ReadyStatus>,
    /// `lastHeartbeatTime`, in µs by the node's clock.
    heartbeat: Option<i64>,
    /// The `lastHeartbeatTime` of the last report that the watch delivered, and its local arrival
    /// time.
    clock: Option<(i64, Moment)>,
    reports_every: Duration,
    /// Consecutive reports at most [`FREQUENT_REPORTS`] apart, and the seconds that they span.
    frequent: u8,
    frequent_for_s: u16,
    lease: Option<Lease>,
    /// The `renewTime` of the last sample, even if the Lease is no longer in use.
    last_renewal: Option<i64>,
    /// Since when samples have shown that renewal, while the node was healthy.
    unrenewed_since: Option<Moment>,
    /// Whether the node's agent answers.
    agent_answers: bool,
    /// Whether its sample says anything about the cluster's settings: the node has been healthy since.
    pub(super) counts: bool,
    /// Whether the last sample found no Lease in use.
    pub(super) absent: bool,
    pub(super) sampled_at: Option<Moment>,
    /// When its follow-up sample is due.
    pub(super) follow_up_at: Option<Moment>,
    /// When the in-tree controller marked it Unknown, while that lasts.
    pub(super) given_up: Option<Moment>,
}

#[derive(Clone, Copy, Debug)]
struct Lease {
    /// `renewTime`, in µs by the node's clock.
    renewed: i64,
    duration: Duration,
    every: Option<Duration>,
}

/// What a change of the Ready condition reveals about the in-tree controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadyChange {
    None,
    /// The kubelet reported its status.
    Reported {
        /// Set if it promptly reverted the in-tree controller's Unknown, and so had been alive: the
        /// time since its previous report. The controller cannot have waited longer than that.
        flapped_within: Option<Duration>,
    },
    /// The in-tree controller marked the node Unknown.
    MarkedInTree,
}

impl Kubelet {
    pub(super) fn new(seen: &NodeSeen, order: u64, control_plane: bool) -> Self {
        let ready = seen.ready.as_ref();
        Self {
            node: seen.node.clone(),
            order,
            control_plane,
            status: ready.map(|ready| ready.status),
            heartbeat: ready.and_then(|ready| ready.heartbeat),
            clock: None,
            reports_every: REPORT_FREQUENCY,
            frequent: 0,
            frequent_for_s: 0,
            lease: None,
            last_renewal: None,
            unrenewed_since: None,
            agent_answers: false,
            counts: false,
            absent: false,
            sampled_at: None,
            follow_up_at: None,
            given_up: None,
        }
    }

    /// Records a Ready condition from the watch.
    pub(super) fn see(&mut self, now: Moment, ready: &ReadyCondition) -> ReadyChange {
        let before = self.status.replace(ready.status);
        self.set_agent_answers(self.agent_answers);
        if ready.status == ReadyStatus::Unknown {
            let is_new = before != Some(ReadyStatus::Unknown);
            self.given_up = (!ready.ours && ready.reason == IN_TREE_REASON)
                .then(|| self.given_up.filter(|_| !is_new).unwrap_or(now));
            return if is_new && self.given_up.is_some() {
                ReadyChange::MarkedInTree
            } else {
                ReadyChange::None
            };
        }
        let reported = ready.heartbeat != self.heartbeat;
        let reverted = before == Some(ReadyStatus::Unknown);
        if !reported && !reverted {
            return ReadyChange::None;
        }
        let gap = self.heartbeat.zip(ready.heartbeat).and_then(between);
        if let Some(gap) = gap {
            self.reports_every = gap;
            (self.frequent, self.frequent_for_s) = match u16::try_from(gap.as_secs()) {
                Ok(gap_s) if gap <= FREQUENT_REPORTS => (
                    self.frequent.saturating_add(1),
                    self.frequent_for_s.saturating_add(gap_s),
                ),
                _ => (0, 0),
            };
        }
        self.heartbeat = ready.heartbeat;
        self.clock = ready.heartbeat.map(|heartbeat| (heartbeat, now));
        let given_up = self.given_up.take();
        let flapped = given_up.is_some_and(|at| now.since(at) <= REVERTED_WITHIN);
        ReadyChange::Reported {
            flapped_within: flapped.then(|| gap.unwrap_or(Duration::MAX)),
        }
    }

    /// Whether it has reported out of turn since its sample, and has had time to renew its Lease. Each start
    /// brings a report, and new settings need a restart.
    pub(super) fn may_have_restarted(&self, now: Moment) -> bool {
        let is_early =
            self.reports_every < REPORT_FREQUENCY && self.frequent < FREQUENT_REPORTS_MIN;
        let renewed_by = self.clock.map(|(_, at)| at + RENEWS_AFTER_START);
        is_early && renewed_by.is_some_and(|at| self.sampled_at < Some(at) && at <= now)
    }

    pub(super) fn set_agent_answers(&mut self, answers: bool) {
        self.agent_answers = answers;
        if self.is_healthy() {
            self.counts = true;
        } else {
            self.unrenewed_since = None;
        }
    }

    /// Records a sample of the Lease.
    pub(super) fn record_sample(&mut self, now: Moment, look: Look) {
        // The node's failure must not end what its Lease has started.
        self.counts = self.is_healthy() || (self.counts && self.has_slow_lease());
        match look {
            Look::Lease { renewed, duration } => {
                self.record_lease(now, renewed, duration.unwrap_or(LEASE_DURATION_DEFAULT));
            }
            Look::None => {
                self.last_renewal = None;
                self.record_absence(now);
            }
            Look::Failed => {
                // The kubelet's own requests may fail too. Retry later, so that others are sampled first.
                self.unrenewed_since = None;
                self.follow_up_at = Some(now + LOOK_INTERVAL);
            }
        }
    }

    /// A kubelet may create its Lease one renewal period after it starts, so only a second sample proves
    /// that it has none.
    fn record_absence(&mut self, now: Moment) {
        let certain = std::mem::replace(&mut self.absent, true);
        self.follow_up_at = (!certain).then(|| now + RECHECK_ABSENT_AFTER);
        if certain {
            self.lease = None;
            self.sampled_at = Some(now);
        }
    }

    fn record_lease(&mut self, now: Moment, renewed: i64, duration: Duration) {
        let period = duration / LEASE_RENEWALS_PER_DURATION;
        let is_unrenewed = self.last_renewal.replace(renewed) == Some(renewed);
        let since = self.unrenewed_since.filter(|_| is_unrenewed);
        self.unrenewed_since = self.is_healthy().then(|| since.unwrap_or(now));
        // By default, Kubernetes would have marked a failed kubelet by then.
        let abandoned_at = since.map(|since| since + GRACE_DEFAULT_MAX.max(3 * period));
        // `enableNodeLease: false` leaves the old Lease behind.
        self.absent = is_unrenewed && (self.absent || abandoned_at.is_some_and(|at| at <= now));
        let runs_out = renewed.saturating_add(micros(duration));
        if self.absent || self.heartbeat.is_some_and(|heartbeat| heartbeat > runs_out) {
            return self.record_absence(now);
        }
        let before = self.lease.filter(|lease| lease.duration == duration);
        let passed = before.and_then(|lease| between((lease.renewed, renewed)));
        let every = passed.and_then(|passed| renewal_interval(passed, period));
        // Samples come in pairs, one renewal apart, to measure the renewal interval.
        let is_first = self.follow_up_at.is_none() || before.is_none();
        let second_at = is_first.then(|| now + period * LEASE_JITTERED_PERCENT / 100);
        // Waiting hours for a renewal would let the sample expire, and with it the regime.
        let soon = period <= SAMPLE_TTL / 6;
        self.follow_up_at = abandoned_at.or(second_at).filter(|_| soon);
        self.lease = Some(Lease {
            renewed,
            duration,
            every: every.or(before.and_then(|lease| lease.every)),
        });
        self.sampled_at = Some(now);
    }

    /// Returns the time from the last heartbeat until the in-tree controller marked the node. Call
    /// it after sampling the Lease.
    pub(super) fn grace(&self) -> Option<Duration> {
        let given_up = self.given_up?;
        let (heartbeat, seen) = self.clock?;
        let renewed = self.lease.map_or(heartbeat, |lease| lease.renewed);
        let last = seen + between((heartbeat, renewed)).unwrap_or_default();
        (last < given_up).then(|| given_up.since(last))
    }

    /// Returns `nodeLeaseDurationSeconds` if there is a valid sample. The inner `None` means that
    /// no Lease is in use.
    pub(super) fn lease_duration(&self, now: Moment) -> Option<Option<Duration>> {
        self.sampled_at
            .filter(|at| now.since(*at) <= SAMPLE_TTL)
            .map(|_| self.lease.map(|lease| lease.duration))
    }

    /// Returns the observed renewal interval.
    pub(super) fn renews_every(&self) -> Option<Duration> {
        self.lease?.every
    }

    /// Returns the status report interval, if it is configured to be shorter than the default.
    pub(super) fn frequent_report_interval(&self, now: Moment) -> Option<Duration> {
        let has_lasted = u64::from(self.frequent_for_s) >= FREQUENT_REPORTS_LAST.as_secs();
        self.recent_report_interval(now).filter(|_| has_lasted)
    }

    /// Returns the interval of the latest status reports, if they were frequent for any reason.
    fn recent_report_interval(&self, now: Moment) -> Option<Duration> {
        let (_, seen) = self.clock?;
        let frequent = self.frequent >= FREQUENT_REPORTS_MIN && now.since(seen) <= FREQUENT_REPORTS;
        frequent.then_some(self.reports_every)
    }

    /// Returns the longest gap between two heartbeats of this kubelet while it is alive.
    pub(super) fn longest_gap(&self, now: Moment) -> Duration {
        let frequency = self.recent_report_interval(now).unwrap_or(REPORT_FREQUENCY);
        longest_gap(self.lease.map(|lease| lease.duration), frequency)
    }

    /// Returns whether the kubelet wrote the current Ready condition.
    pub(super) fn is_reporting(&self) -> bool {
        matches!(self.status, Some(ReadyStatus::True | ReadyStatus::False))
    }

    pub(super) fn is_ready(&self) -> bool {
        self.status == Some(ReadyStatus::True)
    }

    /// Whether the Node is Ready and its agent answers.
    pub(super) fn is_healthy(&self) -> bool {
        self.is_ready() && self.agent_answers
    }

    /// Whether its last sample found a Lease that is long, missing or no longer renewed.
    pub(super) fn has_slow_lease(&self) -> bool {
        let is_slow = |lease: Lease| lease.duration > LEASE_DURATION_DEFAULT;
        self.sampled_at.is_some() && self.lease.is_none_or(is_slow)
    }

    /// Whether it has a Lease that it no longer renews.
    pub(super) fn has_abandoned_lease(&self) -> bool {
        self.sampled_at.is_some() && self.lease.is_none() && self.last_renewal.is_some()
    }
}

/// Returns the longest gap between two heartbeats of a live kubelet: `min(1.04 × leaseDuration/4,
/// 1.5 × nodeStatusReportFrequency + 10 s)`.
pub(super) fn longest_gap(lease: Option<Duration>, report_frequency: Duration) -> Duration {
    let reports = report_frequency * 3 / 2 + Duration::from_secs(10);
    lease.map_or(reports, |duration| {
        let renewals = duration / LEASE_RENEWALS_PER_DURATION;
        reports.min(renewals * LEASE_JITTERED_PERCENT / 100)
    })
}

/// Returns the time between two timestamps in µs; `None` unless it is positive and at most a day.
fn between((first, second): (i64, i64)) -> Option<Duration> {
    const DAY: Duration = Duration::from_secs(24 * 3600);
    let passed = Duration::from_micros(u64::try_from(second.checked_sub(first)?).ok()?);
    (!passed.is_zero() && passed <= DAY).then_some(passed)
}

/// Estimates the renewal interval from two renewals that are `passed` apart, and may have others
/// between them.
fn renewal_interval(passed: Duration, period: Duration) -> Option<Duration> {
    let renewals = (passed.as_secs_f64() / period.as_secs_f64()).round();
    let renewal_interval = passed.as_secs_f64() / renewals.max(1.0);
    Duration::try_from_secs_f64(renewal_interval).ok()
}

fn micros(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros()).unwrap_or(i64::MAX)
}
