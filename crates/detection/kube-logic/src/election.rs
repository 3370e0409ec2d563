//! Leader election as a state machine without I/O.
//!
//! The rules are those of client-go's `leaderelection` package. A record expires one lease duration
//! after this process last saw it change, so clocks are never compared. Every write carries the
//! resourceVersion that was read. A clean stop empties the record.
//!
//! One rule is stricter: leadership counts from when the last successful write was *sent*. A late
//! response or a frozen process therefore never yields a leadership that has already expired.
//!
//! # Usage
//!
//! [`Election::poll`] returns the next call. The caller makes it, and passes the result to
//! [`Election::handle`] with the time at which the call was *sent*:
//!
//! ```
//! use std::time::Duration;
//! use swimlet_kube_io::election::{Action, Election, Record, Seen, Timing};
//! use swimlet_protocol::Moment;
//!
//! let start = Moment::ORIGIN;
//! let later = start + Duration::from_millis(10);
//! let mut election = Election::new(start, "agg-0".to_owned(), Timing::DEFAULT, 1);
//! assert_eq!(election.poll(start), Action::Read);
//! election.handle(start, later, Action::Read, Seen::Absent);
//! assert_eq!(election.poll(later), Action::Create);
//! // The server responds to a write with the stored record.
//! let record = Record {
//!     holder: "agg-0".to_owned(),
//!     duration: Timing::DEFAULT.lease,
//!     renewed: Some(0),
//!     acquired: Some(0),
//!     transitions: 0,
//! };
//! election.handle(later, later, Action::Create, Seen::Record(record));
//! assert_eq!(election.leads_until(later), Some(later + Timing::DEFAULT.renew_deadline));
//! // The first renewal is due after the retry period.
//! assert_eq!(election.poll(later), Action::Sleep(later + Timing::DEFAULT.retry));
//! ```
//!
//! The caller writes the records: [`Action::Create`] and [`Action::Acquire`] with a new
//! `acquired` (the latter with one transition more), [`Action::Renew`] with a new `renewed` alone,
//! [`Action::Release`] with an empty holder and a duration of 1 s; each under the precondition of
//! the version that was read or written last, whose failure is [`Seen::Conflict`].

mod outages;

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use swimlet_protocol::Moment;

use self::outages::Outages;

/// The election's durations.
///
/// client-go's defaults are 15 s / 10 s / 2 s. No node is marked while there is no leader, so these
/// are shorter. Without a release, a takeover takes at most `lease` + `retry` + jitter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The lease duration: how long a record stays valid after it was last seen to change.
    pub lease: Duration,
    /// How long a leader may act after sending its last successful write. The remainder of `lease`
    /// lets a request that was sent at the last moment finish.
    pub renew_deadline: Duration,
    /// The interval between a leader's renewals, and between a candidate's reads.
    pub retry: Duration,
    /// The timeout for one call. After a timeout, the outcome of a write is unknown.
    pub call: Duration,
}

/// The election record, as in client-go's `LeaderElectionRecord`.
///
/// Its times come from the holder's wall clock, and are only compared for equality.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The identity of the lease holder; empty after a release.
    pub holder: String,
    /// How long the record is respected after it was last seen to change.
    pub duration: Duration,
    /// `renewTime` in µs, opaque.
    pub renewed: Option<i64>,
    /// `acquireTime` in µs, opaque.
    pub acquired: Option<i64>,
    /// How often the holder has changed.
    pub transitions: i32,
}

/// The result of an election call to the API server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Seen {
    /// The call succeeded and returned the current record.
    Record(Record),
    /// There is no Lease object.
    Absent,
    /// The write was rejected because another client wrote first.
    Conflict,
    /// The call failed or timed out. A write may still have been applied.
    Failed {
        /// The server's Retry-After delay, if any.
        after: Option<Duration>,
    },
}

/// The next action for the election's caller to perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Read the Lease.
    Read,
    /// Create the Lease with this candidate as its holder.
    Create,
    /// Update the record that was read last, with this candidate as its holder.
    Acquire,
    /// Write a new `renewTime` over the record that was read or written last.
    Renew,
    /// Empty the record, as client-go does on a clean stop.
    Release,
    /// Poll again at this time, or after the next input.
    Sleep(Moment),
    /// The machine was stopped and has nothing left to release.
    Stopped,
}

/// One candidate's view of the election.
#[derive(Debug)]
pub struct Election {
    me: String,
    timing: Timing,
    rng: SmallRng,
    observed: Option<Observed>,
    leads_until: Option<Moment>,
    stage: Stage,
    is_candidate: bool,
    suspects: Vec<String>,
    abstains_until: Moment,
    stopping: bool,
    releases_left: u8,
    conflicts: u8,
    next_try: Moment,
    outages: Outages,
}

#[derive(Debug)]
struct Observed {
    record: Record,
    changed: Moment,
    /// Whether it is the first record that this process has read.
    is_first: bool,
}

/// The call that is due at `next_try`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The record must be read before any write.
    Read,
    /// The record is this candidate's and is current, so no read is needed.
    Renew,
    /// The record has expired or was released.
    Acquire,
    /// The Lease does not exist.
    Create,
}

/// Attempts to release the Lease. Few are needed, because an unreleased Lease expires.
const RELEASE_TRIES: u8 = 3;
/// Consecutive conflicts that are retried at once. The next waits for the retry period, so that two
/// competing writers do not spin.
const IMMEDIATE_RETRIES_MAX: u8 = 3;

impl Timing {
    /// The default timing: a 10 s lease, a 7 s renew deadline, a 2 s retry period and a 3 s call
    /// timeout.
    pub const DEFAULT: Self = Self {
        lease: Duration::from_secs(10),
        renew_deadline: Duration::from_secs(7),
        retry: Duration::from_secs(2),
        call: Duration::from_secs(3),
    };
}

impl Default for Timing {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl Election {
    /// Creates a candidate named `me`. The name must be unique across processes and restarts,
    /// because the candidate treats any record with that name as its own.
    #[must_use]
    pub fn new(now: Moment, me: String, timing: Timing, seed: u64) -> Self {
        Self {
            me,
            timing,
            rng: SmallRng::seed_from_u64(seed),
            observed: None,
            leads_until: None,
            stage: Stage::Read,
            is_candidate: true,
            suspects: Vec::new(),
            abstains_until: now,
            stopping: false,
            releases_left: 0,
            conflicts: 0,
            next_try: now,
            outages: Outages::default(),
        }
    }

    /// Returns when this candidate's leadership expires, if it leads at `now`.
    #[must_use]
    pub fn leads_until(&self, now: Moment) -> Option<Moment> {
        self.leads_until.filter(|until| *until > now)
    }

    /// Returns the record that was last read or written.
    #[must_use]
    pub fn record(&self) -> Option<&Record> {
        self.observed.as_ref().map(|observed| &observed.record)
    }

    /// Sets whether to run for leader. A leader that stops running releases the Lease. Repeating
    /// the same value has no effect.
    pub fn stand(&mut self, now: Moment, is_candidate: bool) {
        let stops = self.is_candidate && !is_candidate;
        self.is_candidate = is_candidate;
        if stops {
            self.resign(now);
        }
    }

    /// Names the aggregators whose hosts a quorum finds silent, replacing the previous list.
    ///
    /// A candidate of aggregator `a` is named `a_` and a suffix without an underscore. If a suspect
    /// holds the Lease, it is read four times as often and taken after one missed renewal.
    pub fn suspect(&mut self, now: Moment, aggregators: Vec<String>) {
        let before = self.suspects_holder();
        self.suspects = aggregators;
        if self.suspects_holder() && !before {
            self.next_try = self.next_try.min(now);
        }
    }

    /// Reads the Lease before the next renewal, because etcd may have lost its leader. A write that is
    /// forwarded to a dead leader hangs for 7 s, whereas a read returns as soon as there is a new one.
    pub fn read_first(&mut self) {
        if self.stage == Stage::Renew && self.releases_left == 0 {
            self.stage = Stage::Read;
        }
    }

    /// Releases the Lease, and runs again once the slowest candidate could have taken it, because
    /// there may be none. If the release fails, that takes two lease durations.
    pub fn step_down(&mut self, now: Moment) {
        self.abstains_until = now + 2 * self.timing.lease;
        self.resign(now);
    }

    /// Releases the Lease, after which [`Self::poll`] returns [`Action::Stopped`].
    pub fn stop(&mut self, now: Moment) {
        self.stopping = true;
        self.resign(now);
    }

    /// Handles the result of a call that was sent at `sent`.
    ///
    /// A holder whose calls fail again and again steps down, because another candidate may have a better path.
    pub fn handle(&mut self, sent: Moment, now: Moment, action: Action, seen: Seen) {
        let flaps = (self.outages).ends_flap(now, !matches!(seen, Seen::Failed { .. }));
        match action {
            Action::Read => self.handle_read(now, seen),
            Action::Create | Action::Acquire | Action::Renew => {
                self.handle_write(sent, now, seen);
            }
            Action::Release => self.handle_release(now, seen),
            Action::Sleep(_) | Action::Stopped => {}
        }
        if flaps && self.is_holder() {
            tracing::warn!("stepping down: lost the API server three times in two minutes");
            self.step_down(now);
        }
    }

    /// Returns the next action to perform.
    pub fn poll(&mut self, now: Moment) -> Action {
        if self.leads_until.is_some_and(|until| until <= now) {
            // Another candidate may have taken over, so read before writing.
            self.leads_until = None;
            self.stage = Stage::Read;
        }
        if self.releases_left > 0 {
            return match self.stage {
                Stage::Renew => Action::Release,
                _ if self.next_try > now => Action::Sleep(self.next_try),
                _ => Action::Read,
            };
        }
        if self.stopping {
            return Action::Stopped;
        }
        if self.next_try > now {
            return Action::Sleep(self.wake());
        }
        match self.stage {
            Stage::Read => Action::Read,
            Stage::Renew => Action::Renew,
            Stage::Acquire => Action::Acquire,
            Stage::Create => Action::Create,
        }
    }

    fn handle_read(&mut self, now: Moment, seen: Seen) {
        match seen {
            Seen::Record(record) => {
                let is_ours = record.holder == self.me;
                let has_changed = self.record() != Some(&record);
                self.observe(now, record);
                if is_ours && has_changed && !self.may_run(now) {
                    // An earlier write with an unknown outcome was applied.
                    self.releases_left = RELEASE_TRIES;
                }
                if self.releases_left > 0 {
                    self.after_read_before_release(is_ours);
                } else if !self.may_run(now) {
                    self.read_later(now);
                } else if is_ours {
                    // Still the holder after a conflict or a write with an unknown outcome. Like
                    // client-go, keep the old `acquireTime`.
                    self.stage = Stage::Renew;
                    self.next_try = now;
                } else if self.may_take(now) {
                    self.stage = Stage::Acquire;
                    self.next_try = now;
                } else {
                    // Another candidate holds the Lease.
                    self.leads_until = None;
                    self.read_later(now);
                }
            }
            Seen::Absent => {
                self.observed = None;
                self.releases_left = 0;
                if self.may_run(now) {
                    self.stage = Stage::Create;
                    self.next_try = now;
                } else {
                    self.read_later(now);
                }
            }
            Seen::Conflict => self.read_later(now),
            Seen::Failed { after } => self.failed(now, after),
        }
    }

    fn handle_write(&mut self, sent: Moment, now: Moment, seen: Seen) {
        match seen {
            Seen::Record(record) => {
                let is_ours = record.holder == self.me;
                self.observe(now, record);
                self.conflicts = 0;
                let until = sent + self.timing.renew_deadline;
                if !is_ours || until <= now {
                    self.leads_until = None;
                    self.stage = Stage::Read;
                    self.next_try = now;
                } else if self.may_run(now) && !self.stopping {
                    self.leads_until = Some(until);
                    self.stage = Stage::Renew;
                    self.next_try = sent + self.timing.retry;
                } else {
                    // The candidate resigned while the write was in flight.
                    self.stage = Stage::Renew;
                    self.releases_left = RELEASE_TRIES;
                }
            }
            Seen::Conflict | Seen::Absent => {
                self.stage = Stage::Read;
                self.conflicts = self.conflicts.saturating_add(1);
                if self.conflicts > IMMEDIATE_RETRIES_MAX {
                    self.conflicts = 0;
                    self.next_try = now + self.jittered(self.timing.retry);
                } else {
                    self.next_try = now;
                }
            }
            Seen::Failed { after } => {
                if self.stopping || !self.may_run(now) {
                    // The write may have been applied, and must then be undone.
                    self.releases_left = RELEASE_TRIES;
                }
                self.failed(now, after);
            }
        }
    }

    fn handle_release(&mut self, now: Moment, seen: Seen) {
        match seen {
            Seen::Record(record) => {
                self.observe(now, record);
                self.releases_left = 0;
                // A candidate needs a retry period with its jitter, a read and a write.
                let takeover = self.timing.retry * 3 / 2 + 2 * self.timing.call;
                self.abstains_until = self.abstains_until.min(now + takeover);
                self.read_later(now);
            }
            Seen::Absent => {
                self.releases_left = 0;
                self.read_later(now);
            }
            Seen::Conflict => {
                self.releases_left = self.releases_left.saturating_sub(1);
                self.stage = Stage::Read;
                self.next_try = now;
            }
            Seen::Failed { after } => self.failed(now, after),
        }
    }

    fn after_read_before_release(&mut self, is_ours: bool) {
        if is_ours {
            self.stage = Stage::Renew;
        } else {
            self.releases_left = 0;
        }
    }

    fn resign(&mut self, now: Moment) {
        if self.leads_until.take().is_some() || self.is_holder() {
            self.releases_left = RELEASE_TRIES;
            self.next_try = now;
        }
    }

    /// Whether the record names this candidate, whose leadership may have expired.
    fn is_holder(&self) -> bool {
        self.record().is_some_and(|record| record.holder == self.me)
    }

    fn may_run(&self, now: Moment) -> bool {
        self.is_candidate && self.abstains_until <= now
    }

    fn may_take(&self, now: Moment) -> bool {
        self.expires().is_some_and(|expires| expires <= now)
    }

    /// Whether a quorum finds the host of the Lease's holder silent.
    #[must_use]
    pub fn suspects_holder(&self) -> bool {
        let holder = self
            .record()
            .and_then(|record| record.holder.rsplit_once('_'));
        holder.is_some_and(|(name, _)| self.suspects.iter().any(|suspect| suspect == name))
    }

    /// Returns when the observed record may be taken over.
    ///
    /// A new process lets the others read a released Lease first, because only they can restore the pods that
    /// were marked before it started.
    fn expires(&self) -> Option<Moment> {
        let observed = self.observed.as_ref()?;
        let (record, retry) = (&observed.record, self.timing.retry);
        let valid_for = match (record.holder.is_empty(), observed.is_first) {
            (true, true) => 2 * retry,
            (true, false) => Duration::ZERO,
            _ if self.suspects_holder() => record.duration.min(retry * 3 / 2),
            _ => record.duration,
        };
        Some(observed.changed + valid_for)
    }

    /// The time until the next read, which is shorter while a change of leader is due.
    fn read_interval(&mut self, urgent: bool) -> Duration {
        let urgent = urgent || self.suspects_holder();
        self.jittered(self.timing.retry / if urgent { 4 } else { 1 })
    }

    fn observe(&mut self, now: Moment, record: Record) {
        if self.record() != Some(&record) {
            self.observed = Some(Observed {
                record,
                changed: now,
                is_first: self.observed.is_none(),
            });
        }
    }

    fn failed(&mut self, now: Moment, after: Option<Duration>) {
        self.stage = Stage::Read;
        // A holder must renew before its deadline, or others are waiting for its release. A candidate
        // must notice the end of an outage, which may have left no leader. Retry-After is honoured up
        // to one lease duration.
        self.releases_left = self.releases_left.saturating_sub(1);
        let usual = self.read_interval(true);
        let retry_after = after.unwrap_or_default().min(self.timing.lease);
        self.next_try = now + usual.max(retry_after);
    }

    /// Schedules a read after the retry period, or when the holder's record expires if that is
    /// earlier.
    fn read_later(&mut self, now: Moment) {
        self.stage = Stage::Read;
        self.next_try = now + self.read_interval(false);
        if let Some(expires) = self.expires()
            && expires > now
            && self.may_run(now)
        {
            self.next_try = self.next_try.min(expires);
        }
    }

    /// Returns the next try or the expiry of leadership, whichever is earlier.
    fn wake(&self) -> Moment {
        match self.leads_until {
            Some(until) => self.next_try.min(until),
            None => self.next_try,
        }
    }

    /// Adds up to 50%, so that candidates that started together drift apart.
    fn jittered(&mut self, base: Duration) -> Duration {
        base.mul_f64(1.0 + self.rng.random_range(0.0..0.5))
    }
}

#[cfg(test)]
mod tests;
