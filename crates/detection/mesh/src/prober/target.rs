//! The probe state of one peer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swimlet_protocol::{Frame, MemberKey, Moment, ProbeOutcome, ProbeReport};

use crate::api::Output;
use crate::constants::{
    ASK_ALL_MISSES, DIAL_PROBE_TIMEOUT, LATE_ACKS_MAX, MISSING_INTERVAL, PROBE_LATE, PROBE_TIMEOUT,
    REPLIES_MAX, REPORT_FRESH, SLOT_MIN,
};
use crate::health::Health;
use crate::runtime::Runtime;
use crate::timers::{Timer, Timers};

/// What this member knows from its own probes of one peer.
#[derive(Debug)]
pub(super) struct Target {
    /// Whether this member is an observer of the peer, and so reports its failure.
    pub(super) is_subject: bool,
    /// Whether the link is probed because it carries reports to an aggregator.
    pub(super) keepalive: bool,
    /// Whether this end sends the next probe on the link.
    pub(super) our_turn: bool,
    /// When that probe is due, whichever end sends it. `None` before the first exchange.
    pub(super) due: Option<Moment>,
    /// Whether the last probes crossed, so that the two ends disagree on `due`.
    pub(super) crossed: bool,
    /// Whether the last answer was late although no packet was lost.
    slow: bool,
    /// When this member began to probe the peer's current generation.
    pub(super) since: Moment,
    /// Whether the peer has answered in this generation. Only a path that worked can fail.
    pub(super) has_answered: bool,
    pub(super) open: Option<OpenProbe>,
    /// When the earliest probe since the last answer was sent.
    pub(super) first_unanswered: Option<Moment>,
    /// The number of consecutive missed probes.
    pub(super) misses: u32,
    missed_at: Moment,
    /// When a miss last led to indirect probes.
    pub(super) escalated_at: Option<Moment>,
    /// When it was last pursued as a subject that has never answered.
    pub(super) unreached_at: Moment,
    /// The number of probes missed before the first answer.
    pub(super) initial_misses: u32,
    /// When another observer last reached the peer.
    pub(super) vouched_at: Option<Moment>,
    /// The requesters that wait for the outcome of the next probe.
    pub(super) requesters: Vec<Requester>,
    /// The peers that were sent an indirect probe request and have not replied.
    pub(super) pending_helpers: BTreeSet<MemberKey>,
    /// The number of indirect probe requests in this round.
    pub(super) request_count: usize,
    /// The number of replies in this round, with any outcome.
    pub(super) reply_count: usize,
    /// When another observer last requested an indirect probe after a miss of its own.
    pub(super) requested_at: Option<Moment>,
    /// Whether the last missed probe was an indirect one.
    pub(super) missed_indirect: bool,
    /// For each peer that replied, whether it reached this target, and when it replied.
    reports: BTreeMap<MemberKey, (bool, Moment)>,
    /// Whether a failure was reported to the aggregators and not retracted.
    pub(super) reported: bool,
    /// The value of `misses` at the last failure report.
    pub(super) reported_misses: u32,
    sent: Sent,
}

/// The latest sequence numbers sent since the last answer, so that a late answer counts. They are
/// stored inline to avoid a cache miss.
#[derive(Debug, Default)]
struct Sent {
    numbers: [u32; LATE_ACKS_MAX],
    count: usize,
}

/// A probe that waits for its answer.
#[derive(Clone, Copy, Debug)]
pub(super) struct OpenProbe {
    /// When it was sent, or when its dial began.
    pub(super) sent: Moment,
    /// Whether it waits for a link.
    pub(super) dialing: bool,
    /// Whether it was made on request.
    pub(super) indirect: bool,
    /// Whether it was sent again because the answer is late.
    pub(super) late: bool,
}

/// The origin of a request for a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Requester {
    /// Another observer, with its sequence number for the request.
    Peer { to: MemberKey, seq: u32 },
    /// The local verifier, with its token for the request.
    Verifier { token: u64 },
}

impl Requester {
    pub(crate) fn reply(self, subject: MemberKey, outcome: ProbeOutcome, rt: &mut Runtime) {
        match self {
            Self::Peer { to, seq } => {
                let report = ProbeReport {
                    seq,
                    subject,
                    outcome,
                };
                rt.send(to, Frame::ProbeReport(report));
            }
            Self::Verifier { token } => rt.output(Output::Probed {
                token,
                subject,
                outcome,
            }),
        }
    }
}

impl Target {
    pub(super) fn new(now: Moment, has_answered: bool) -> Self {
        Self {
            is_subject: false,
            keepalive: false,
            our_turn: false,
            due: None,
            crossed: false,
            slow: false,
            since: now,
            has_answered,
            open: None,
            first_unanswered: None,
            misses: 0,
            missed_at: now,
            escalated_at: None,
            unreached_at: now,
            initial_misses: 0,
            vouched_at: None,
            requesters: Vec::new(),
            pending_helpers: BTreeSet::new(),
            request_count: 0,
            reply_count: 0,
            requested_at: None,
            missed_indirect: false,
            reports: BTreeMap::new(),
            reported: false,
            reported_misses: 0,
            sent: Sent::default(),
        }
    }

    /// Returns whether there is no more reason to probe the peer.
    pub(super) fn is_idle(&self) -> bool {
        !self.is_subject && !self.keepalive && self.requesters.is_empty()
    }

    /// Returns the next scheduled probe, if it is so far ahead that a probe now is an extra one.
    pub(super) fn turn_ahead(&self, now: Moment) -> Option<Moment> {
        self.due
            .filter(|due| self.is_subject && !self.crossed && *due > now + SLOT_MIN)
    }

    /// Returns whether the last probe was missed.
    pub(super) const fn is_missing(&self) -> bool {
        self.misses > 0
    }

    /// Returns whether the open probe is the first unanswered one, which is sent again before it
    /// counts as a miss.
    pub(super) fn may_be_late(&self) -> bool {
        let first = self.open.is_some_and(|open| !open.dialing && !open.late);
        first && self.is_subject && self.has_answered && !self.is_missing() && !self.slow
    }

    pub(super) fn is_late(&self) -> bool {
        self.open.is_some_and(|open| open.late)
    }

    /// Starts the timeout of the open probe.
    pub(super) fn set_timeout(
        &self,
        now: Moment,
        peer: MemberKey,
        health: Health,
        timers: &mut Timers,
    ) {
        let timeout = if self.open.is_some_and(|open| open.dialing) {
            DIAL_PROBE_TIMEOUT
        } else if self.is_late() {
            PROBE_TIMEOUT - PROBE_LATE
        } else if self.may_be_late() {
            PROBE_LATE
        } else {
            PROBE_TIMEOUT
        };
        timers.set(
            Timer::Timeout(peer),
            now + health.scale(timeout) + timers.delay().patience(),
        );
    }

    /// Returns the time since the first missed probe was sent.
    pub(super) fn silent(&self, now: Moment) -> Duration {
        self.first_unanswered
            .map_or(Duration::ZERO, |first| now.since(first))
    }

    pub(super) fn on_probe_sent(&mut self, seq: u32) {
        self.sent.push(seq);
        if let Some(open) = &mut self.open {
            open.dialing = false;
        }
    }

    pub(super) fn expects(&self, seq: u32) -> bool {
        self.sent.contains(seq)
    }

    pub(super) fn on_ack(&mut self, now: Moment, seq: u32) {
        if let Some(open) = self.open {
            // An answer to the retry shows that a packet was lost, not that the path is slow.
            self.slow = self.sent.is_first(seq) && now.since(open.sent) > PROBE_LATE;
        }
        self.has_answered = true;
        self.initial_misses = 0;
        self.reset();
    }

    pub(super) fn on_miss(&mut self, now: Moment) {
        if let Some(open) = self.open.take() {
            self.missed_at = now;
            self.first_unanswered.get_or_insert(open.sent);
            self.missed_indirect = open.indirect;
            self.misses = self.misses.saturating_add(1);
        }
    }

    /// Discards the open probe and all evidence against the peer.
    pub(super) fn reset(&mut self) {
        self.open = None;
        self.first_unanswered = None;
        self.misses = 0;
        self.reported_misses = 0;
        self.escalated_at = None;
        self.pending_helpers.clear();
        self.request_count = 0;
        self.requested_at = None;
        self.reports.clear();
        self.sent.count = 0;
    }

    /// Queues a requester, or returns `false` if the queue is full. A peer's repeated request
    /// replaces its earlier one.
    pub(super) fn enqueue(&mut self, requester: Requester) -> bool {
        let is_same = |waiting: &&mut Requester| match (**waiting, requester) {
            (Requester::Peer { to, .. }, Requester::Peer { to: other, .. }) => to == other,
            (waiting, requester) => waiting == requester,
        };
        if let Some(waiting) = self.requesters.iter_mut().find(is_same) {
            *waiting = requester;
            return true;
        }
        if self.requesters.len() >= REPLIES_MAX {
            return false;
        }
        self.requesters.push(requester);
        true
    }

    pub(super) fn reply_all(&mut self, peer: MemberKey, outcome: ProbeOutcome, rt: &mut Runtime) {
        for requester in std::mem::take(&mut self.requesters) {
            requester.reply(peer, outcome, rt);
        }
    }

    /// Records whether another observer reached the peer.
    pub(super) fn on_report(&mut self, from: MemberKey, reached: bool, now: Moment) {
        self.reports.insert(from, (reached, now));
    }

    /// Returns whether the peer has missed many probes, the last of them just now.
    pub(super) fn is_known_missing(&self, now: Moment) -> bool {
        self.misses > ASK_ALL_MISSES && now.since(self.missed_at) <= MISSING_INTERVAL
    }

    /// Returns whether this observer reported a miss so recently that a new request is unnecessary.
    pub(super) fn is_missed_by(&self, observer: MemberKey, now: Moment) -> bool {
        let report = self.reports.get(&observer);
        report.is_some_and(|&(reached, at)| !reached && now.since(at) < REPORT_FRESH / 2)
    }

    /// Returns whether this observer's latest report was that it reached the peer.
    pub(super) fn was_reached_by(&self, observer: MemberKey) -> bool {
        self.reports
            .get(&observer)
            .is_some_and(|&(reached, _)| reached)
    }

    /// Returns whether other observers reached the peer recently, and no more of them failed to. A
    /// minority therefore cannot clear a subject.
    pub(super) fn is_cleared(&self, now: Moment) -> bool {
        let reached = self.count(now, true);
        reached > 0 && reached >= self.count(now, false)
    }

    /// Returns the peers that were sent an indirect probe request, while this target misses probes.
    pub(super) fn helpers(&self) -> impl Iterator<Item = MemberKey> {
        let pending_helpers = self
            .pending_helpers
            .iter()
            .chain(self.reports.keys())
            .copied();
        pending_helpers.filter(|_| self.is_missing())
    }

    /// Returns whether another observer misses the peer too.
    pub(super) fn is_corroborated(&self, now: Moment) -> bool {
        let requested = self
            .requested_at
            .is_some_and(|at| now.since(at) <= REPORT_FRESH);
        requested || self.count(now, false) > 0
    }

    fn count(&self, now: Moment, reached: bool) -> usize {
        self.reports
            .values()
            .filter(|&&(was_reached, at)| was_reached == reached && now.since(at) <= REPORT_FRESH)
            .count()
    }
}

impl Sent {
    fn push(&mut self, seq: u32) {
        if self.count >= LATE_ACKS_MAX {
            self.numbers.rotate_left(1);
            self.count -= 1;
        }
        self.numbers[self.count] = seq;
        self.count += 1;
    }

    fn is_first(&self, seq: u32) -> bool {
        self.numbers[..self.count].first() == Some(&seq)
    }

    fn contains(&self, seq: u32) -> bool {
        self.numbers[..self.count].contains(&seq)
    }
}
