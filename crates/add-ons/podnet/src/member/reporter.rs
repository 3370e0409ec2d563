//! A member's link to the leader: when to connect, and what to report.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use swimlet_protocol::{Bounded, MemberKey, Moment, RateLimiter};

use super::checks::Probe;
use super::{Outbox, Output};
use crate::roster::Roster;
use crate::wire::{self, ANOMALIES_MAX, Anomaly, Outcome, Report, SAMPLES_MAX, Sample, ToLeader};

/// The longest time between reports. Each interval is between half of this and all of it.
const REPORT_INTERVAL: Duration = Duration::from_secs(75);
/// The interval on a link that stays open.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// An unanswered report is repeated after this time.
const RESEND: Duration = Duration::from_millis(500);
/// The pause between batches of roster pages, and before closing the link.
const PAUSE: Duration = Duration::from_millis(200);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Targets with unsent samples: two datagrams, or two minutes of probes in a large cluster.
const UNSENT_MAX: usize = 2 * SAMPLES_MAX;

pub(super) struct Reporter {
    address: IpAddr,
    state: State,
    /// When the current state's next step is due.
    next: Moment,
    /// Connections in a row that ended without a complete report.
    failures: u32,
    /// Limits early connections. If all 5,000 members see anomalies, the leader gets 170 per second.
    early: RateLimiter,
    /// The newest anomalies that were not sent yet.
    anomalies: Vec<Anomaly>,
    /// The anomalies in the report that is not acknowledged yet.
    unacknowledged: Vec<Anomaly>,
    samples: BTreeMap<MemberKey, Sample>,
    rng: Xoshiro256PlusPlus,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Idle,
    Connecting,
    Open {
        relayed: bool,
        /// When to give up waiting for the leader's answer, if a report is unanswered.
        deadline: Option<Moment>,
    },
    Closing,
}

impl Reporter {
    pub(super) fn new(address: IpAddr, seed: u64, now: Moment) -> Self {
        let mut reporter = Self {
            address,
            state: State::Idle,
            next: now,
            failures: 0,
            early: RateLimiter::new(Duration::from_secs(30), 2),
            anomalies: Vec::new(),
            unacknowledged: Vec::new(),
            samples: BTreeMap::new(),
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
        };
        reporter.idle(now, Duration::from_secs(1));
        reporter
    }

    pub(super) const fn next_wake(&self) -> Moment {
        self.next
    }

    pub(super) fn tick(&mut self, now: Moment, roster: &Roster, out: &mut Outbox) {
        if now < self.next {
            return;
        }
        match self.state {
            State::Idle => {
                // A periodic report is sent even without a token.
                let _ = self.early.try_take(now, 1);
                (self.state, self.next) = (State::Connecting, now + CONNECT_TIMEOUT);
                out.outputs.push_back(Output::ConnectLeader);
            }
            State::Open { relayed, deadline } if deadline.is_none_or(|at| now < at) => {
                let deadline = deadline.or(Some(now + ANSWER_TIMEOUT));
                (self.state, self.next) = (State::Open { relayed, deadline }, now + RESEND);
                let report = self.report(relayed, roster);
                self.send(&report, out);
            }
            State::Connecting | State::Open { .. } | State::Closing => {
                out.outputs.push_back(Output::CloseLeader);
                self.down(now, roster);
            }
        }
    }

    pub(super) const fn up(&mut self, now: Moment, relayed: bool) {
        let deadline = None;
        (self.state, self.next) = (State::Open { relayed, deadline }, now);
    }

    pub(super) fn down(&mut self, now: Moment, roster: &Roster) {
        match self.state {
            State::Idle => {}
            State::Closing => {
                self.idle(now, REPORT_INTERVAL);
                if !self.anomalies.is_empty() {
                    self.hurry(now + PAUSE);
                }
            }
            State::Connecting | State::Open { .. } => {
                // The limit grows with the cluster, so that a new leader is not overrun.
                let limit = match roster.len() as u64 {
                    0 => 15,
                    members => (members / 50).clamp(4, 60),
                };
                let seconds = 2_u64.saturating_pow(self.failures).min(limit);
                self.failures = self.failures.saturating_add(1);
                self.idle(now, Duration::from_secs(seconds));
            }
        }
    }

    pub(super) fn ack(&mut self, now: Moment, current: bool, stay: bool, out: &mut Outbox) {
        let State::Open { deadline, .. } = &mut self.state else {
            return;
        };
        *deadline = None;
        self.unacknowledged.clear();
        self.next = now + PAUSE;
        if !current {
            return;
        }
        // Samples wait for a current roster, which removes those of replaced pods.
        let mut samples = std::mem::take(&mut self.samples).into_values();
        while samples.len() > 0 {
            self.send(&ToLeader::Samples(Bounded::fill(&mut samples)), out);
        }
        self.failures = 0;
        if !stay {
            self.state = State::Closing;
        } else if self.anomalies.is_empty() {
            self.next = now + KEEPALIVE;
        }
    }

    /// Reports as soon as the rate limit allows, unless the leader is unreachable.
    pub(super) fn hurry(&mut self, now: Moment) {
        match self.state {
            State::Idle if self.failures == 0 => {
                self.next = self.next.min(now + self.early.delay(now, 1));
            }
            State::Open { .. } => self.next = self.next.min(now + PAUSE),
            _ => {}
        }
    }

    pub(super) fn record(&mut self, now: Moment, probe: Probe, out: &mut Outbox) {
        let Probe {
            target,
            address,
            outcome,
            indirect,
            rtt,
        } = probe;
        if matches!(outcome, Outcome::Silent | Outcome::SmallOnly) {
            out.stats.anomalies += 1;
            self.anomalies.retain(|anomaly| anomaly.target != target);
            self.anomalies.insert(
                0,
                Anomaly {
                    target,
                    address,
                    outcome,
                    indirect,
                },
            );
            out.stats.dropped += u64::from(self.anomalies.len() > ANOMALIES_MAX);
            self.anomalies.truncate(ANOMALIES_MAX);
            self.hurry(now);
        }
        let has_room = self.samples.len() < UNSENT_MAX;
        if !(self.samples.get(&target)).map_or(has_room, |sample| sample.sent < u8::MAX) {
            out.stats.dropped += 1;
            return;
        }
        let sample = self.samples.entry(target).or_insert(Sample {
            target,
            sent: 0,
            lost: 0,
            rtt_micros: 0,
        });
        let micros = u32::try_from(rtt.unwrap_or_default().as_micros()).unwrap_or(u32::MAX);
        sample.sent += 1;
        sample.lost += u8::from(rtt.is_none());
        sample.rtt_micros = sample.rtt_micros.saturating_add(micros);
    }

    /// Discards the samples of a pod that is gone or was replaced.
    pub(super) fn forget(&mut self, key: MemberKey) {
        self.samples.remove(&key);
    }

    pub(super) fn send(&self, message: &ToLeader, out: &mut Outbox) {
        if matches!(self.state, State::Open { .. }) {
            out.outputs
                .push_back(Output::SendLeader(wire::encode(message)));
        } else {
            out.stats.dropped += 1;
        }
    }

    fn report(&mut self, relayed: bool, roster: &Roster) -> ToLeader {
        self.unacknowledged.splice(..0, self.anomalies.drain(..));
        self.unacknowledged.truncate(ANOMALIES_MAX);
        ToLeader::Report(Box::new(Report {
            address: self.address,
            relayed,
            anomalies: Bounded::fill(&mut self.unacknowledged.iter().copied()),
            digests: *roster.digests(),
        }))
    }

    /// Waits for between half of `longest` and all of it.
    fn idle(&mut self, now: Moment, longest: Duration) {
        let wait = longest * self.rng.random_range(500..=1000) / 1000;
        (self.state, self.next) = (State::Idle, now + wait);
    }
}
