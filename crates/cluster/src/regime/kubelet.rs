//! What is remembered of one kubelet's heartbeats.
//!
//! Times on Leases and conditions are the node's clock, and are compared with each other only.
//! A report that the watch showed as it came tells which moment of ours one of them was.

use std::time::Duration;

use swimlet_protocol::Moment;
use swimlet_verdict::constants::{
    LEASE_DURATION_DEFAULT, LEASE_JITTERED_PERCENT, LEASE_RENEWALS_PER_DURATION,
};
use swimlet_verdict::{NodeRef, NodeSeen, ReadyCondition, ReadyStatus};

use super::{
    ABSENT_AGAIN, EAGER_REPORTS, EAGER_REPORTS_MIN, LOOK_KEPT, REPORT_FREQUENCY, TAKEN_BACK_WITHIN,
};

/// The reason of an Unknown that the in-tree controller wrote; nobody else may write it.
pub const IN_TREE_REASON: &str = "NodeStatusUnknown";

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

/// One kubelet: under 200 bytes.
#[derive(Clone, Debug)]
pub(super) struct Kubelet {
    pub(super) node: NodeRef,
    /// Its place in the order of looks, which has nothing to do with its name.
    pub(super) order: u64,
    pub(super) control_plane: bool,
    status: Option<ReadyStatus>,
    /// `lastHeartbeatTime`, the node's clock in µs.
    heartbeat: Option<i64>,
    /// The same of a report that the watch showed as it came, and when that was.
    clock: Option<(i64, Moment)>,
    reports_every: Duration,
    /// Reports in a row that followed each other quickly.
    eager: u8,
    lease: Option<Lease>,
    /// The last look found no Lease in use.
    pub(super) absent: bool,
    pub(super) looked: Option<Moment>,
    /// When it is to be looked at for the second time.
    pub(super) again: Option<Moment>,
    /// Since when it bears an Unknown of the in-tree controller.
    pub(super) given_up: Option<Moment>,
}

#[derive(Clone, Copy, Debug)]
struct Lease {
    /// `renewTime`, the node's clock in µs.
    renewed: i64,
    duration: Duration,
    every: Option<Duration>,
}

/// What a Node's new Ready condition says of the in-tree controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum News {
    /// Nothing.
    None,
    /// Its kubelet reported.
    Reported {
        /// How long no heartbeat was seen before, if nothing but reports could show one.
        pause: Option<Duration>,
        /// It took an Unknown of the in-tree controller back at once: it had lived all the time.
        flapped: bool,
    },
    /// The in-tree controller has given it up.
    GivenUp,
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
            eager: 0,
            lease: None,
            absent: false,
            looked: None,
            again: None,
            given_up: None,
        }
    }

    /// Takes in a Ready condition as the watch shows it.
    pub(super) fn see(&mut self, now: Moment, ready: &ReadyCondition) -> News {
        let before = self.status.replace(ready.status);
        if ready.status == ReadyStatus::Unknown {
            let news = before != Some(ReadyStatus::Unknown);
            self.given_up = (!ready.ours && ready.reason == IN_TREE_REASON)
                .then(|| self.given_up.filter(|_| !news).unwrap_or(now));
            return if news && self.given_up.is_some() {
                News::GivenUp
            } else {
                News::None
            };
        }
        let reported = ready.heartbeat != self.heartbeat;
        let spoke = before == Some(ReadyStatus::Unknown);
        if !reported && !spoke {
            return News::None;
        }
        let pause = self.heartbeat.zip(ready.heartbeat).and_then(between);
        if let Some(pause) = pause {
            self.reports_every = pause;
            self.eager = if pause <= EAGER_REPORTS {
                self.eager.saturating_add(1)
            } else {
                0
            };
        }
        self.heartbeat = ready.heartbeat;
        self.clock = ready.heartbeat.map(|heartbeat| (heartbeat, now));
        let given_up = self.given_up.take();
        News::Reported {
            pause: pause.filter(|_| !spoke && self.has_no_lease()),
            flapped: given_up.is_some_and(|at| now.since(at) <= TAKEN_BACK_WITHIN),
        }
    }

    /// Takes in a look at its Lease. Gives back the longest pause between two heartbeats that
    /// this look has shown.
    pub(super) fn looked(&mut self, now: Moment, look: Look) -> Option<Duration> {
        let Look::Lease { renewed, duration } = look else {
            // A kubelet's first Lease may come one renewal after its start: only a second look
            // tells that there is none.
            let sure = std::mem::replace(&mut self.absent, true);
            self.again = (!sure).then(|| now + ABSENT_AGAIN);
            if sure {
                self.lease = None;
                self.looked = Some(now);
            }
            return None;
        };
        let duration = duration.unwrap_or(LEASE_DURATION_DEFAULT);
        let left_behind = self
            .heartbeat
            .is_some_and(|heartbeat| heartbeat > renewed.saturating_add(micros(duration)));
        if left_behind {
            // `enableNodeLease: false` leaves the old Lease behind.
            return self.looked(now, Look::None);
        }
        self.absent = false;
        let period = duration / LEASE_RENEWALS_PER_DURATION;
        let before = self.lease.filter(|lease| lease.duration == duration);
        let passed = before.and_then(|lease| between((lease.renewed, renewed)));
        let every = passed.and_then(|passed| single(passed, period));
        // Looks come in pairs, a renewal apart: what lies between two of them is one pause.
        let second = self.again.is_some() && before.is_some();
        // Waiting hours for a renewal would let the sample expire, and with it the regime.
        let soon = period <= LOOK_KEPT / 2;
        self.again = (!second && soon).then(|| now + period * LEASE_JITTERED_PERCENT / 100);
        self.lease = Some(Lease {
            renewed,
            duration,
            every: every.or(before.and_then(|lease| lease.every)),
        });
        self.looked = Some(now);
        let quiet = before.is_some_and(|lease| self.heartbeat <= Some(lease.renewed));
        every.filter(|_| quiet && self.given_up.is_none())
    }

    /// How long after its last heartbeat the in-tree controller gave it up, by a look at its
    /// Lease since.
    pub(super) fn grace(&self) -> Option<Duration> {
        let given_up = self.given_up?;
        let (heartbeat, seen) = self.clock?;
        let renewed = self.lease.map_or(heartbeat, |lease| lease.renewed);
        let last = seen + between((heartbeat, renewed)).unwrap_or_default();
        (last < given_up).then(|| given_up.since(last))
    }

    /// `nodeLeaseDurationSeconds`, by a look that still counts; the inner `None`: it has no
    /// Lease in use.
    pub(super) fn lease_duration(&self, now: Moment) -> Option<Option<Duration>> {
        self.looked
            .filter(|at| now.since(*at) <= LOOK_KEPT)
            .map(|_| self.lease.map(|lease| lease.duration))
    }

    /// How often it was seen to renew.
    pub(super) fn renews_every(&self) -> Option<Duration> {
        self.lease?.every
    }

    /// How often it reports, if that is a setting and not the default.
    pub(super) fn reports_eagerly(&self, now: Moment) -> Option<Duration> {
        let (_, seen) = self.clock?;
        let eager = self.eager >= EAGER_REPORTS_MIN && now.since(seen) <= EAGER_REPORTS;
        eager.then_some(self.reports_every)
    }

    /// The longest pause between two heartbeats of this kubelet while it lives:
    /// `min(1.04 × leaseDuration/4, 1.5 × nodeStatusReportFrequency + 10 s)`.
    pub(super) fn longest_pause(&self, now: Moment) -> Duration {
        let frequency = self.reports_eagerly(now).unwrap_or(REPORT_FREQUENCY);
        let reports = frequency * 3 / 2 + Duration::from_secs(10);
        self.lease.map_or(reports, |lease| {
            let renewals = lease.duration / LEASE_RENEWALS_PER_DURATION;
            reports.min(renewals * LEASE_JITTERED_PERCENT / 100)
        })
    }

    /// Whether it says that it lives.
    pub(super) fn speaks(&self) -> bool {
        matches!(self.status, Some(ReadyStatus::True | ReadyStatus::False))
    }

    fn has_no_lease(&self) -> bool {
        self.looked.is_some() && self.lease.is_none()
    }
}

/// From the first to the second; `None` if a clock stepped back, or by more than a day.
fn between((first, second): (i64, i64)) -> Option<Duration> {
    const DAY: Duration = Duration::from_secs(24 * 3600);
    let passed = Duration::from_micros(u64::try_from(second.checked_sub(first)?).ok()?);
    (!passed.is_zero() && passed <= DAY).then_some(passed)
}

/// The time between two renewals that lie `passed` apart, with others between them maybe.
fn single(passed: Duration, period: Duration) -> Option<Duration> {
    let renewals = (passed.as_secs_f64() / period.as_secs_f64()).round();
    let single = passed.as_secs_f64() / renewals.max(1.0);
    Duration::try_from_secs_f64(single).ok()
}

fn micros(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros()).unwrap_or(i64::MAX)
}
