//! One subject under probe.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swimlet_protocol::{MemberKey, Moment};

use crate::constants::{
    ASK_ALL_MISSES, DIAL_PROBE_TIMEOUT, LATE_ACKS_MAX, MISSING_INTERVAL, PROBE_LATE, PROBE_TIMEOUT,
    REPLIES_MAX, REPORT_FRESH, SLOT_MIN,
};

/// What this member knows from its own probes of one subject.
#[derive(Debug)]
pub(crate) struct Watch {
    /// We are its observer: what we find is said aloud.
    pub(crate) observed: bool,
    /// The link carries our claims: it is probed, and nobody is accused by it.
    pub(crate) kept: bool,
    /// Whether the next probe between us is ours to send, for it watches us as well.
    pub(crate) ours: bool,
    /// When that probe is due, whoever sends it; `None` before the first exchange.
    pub(crate) due: Option<Moment>,
    /// Whether the last probes crossed, so that the two ends disagree on `due`.
    pub(crate) crossed: bool,
    /// Its last answer came late, though nothing was lost: so will the next.
    slow: bool,
    /// Since when we watch it.
    pub(crate) since: Moment,
    /// Whether it ever answered us in this generation.
    pub(crate) contact: bool,
    /// The probe that waits for its answer.
    pub(crate) open: Option<Open>,
    /// Send time of the earliest probe unanswered since the last answer.
    pub(crate) first_unanswered: Option<Moment>,
    /// Probes missed in a row.
    pub(crate) in_row: u32,
    /// When the last of them was given up.
    missed_at: Moment,
    /// Probes that stayed unanswered in a row before it ever answered.
    pub(crate) never_answered: u32,
    /// When a co-observer last reached it.
    pub(crate) vouched: Option<Moment>,
    /// Who waits for the outcome.
    pub(crate) replies: Vec<Reply>,
    /// Co-observers that were asked and have not reported.
    pub(crate) asked: BTreeSet<MemberKey>,
    /// How many were asked in this round.
    pub(crate) asked_count: usize,
    /// How many of them reported, whatever they said.
    pub(crate) heard_from: usize,
    /// When another observer last said that it misses it, unasked.
    pub(crate) requested: Option<Moment>,
    /// Whether the last miss was of a probe that somebody asked for.
    pub(crate) indirect: bool,
    /// Whether each co-observer reached it when we last asked, and when it told us;
    /// bounded by whom we ask.
    reports: BTreeMap<MemberKey, (bool, Moment)>,
    /// Whether the aggregators heard an accusation of ours that was not taken back.
    pub(crate) claimed: bool,
    /// How many probes were missed in a row when we last accused it.
    pub(crate) claimed_in_row: u32,
    /// Sequence numbers sent since the last answer, so that a late one counts.
    sent: Sent,
}

/// The newest sequence numbers. They lie in the watch itself, where no further memory has
/// to be fetched for them.
#[derive(Debug, Default)]
struct Sent {
    numbers: [u32; LATE_ACKS_MAX],
    count: usize,
}

/// A probe on its way.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Open {
    /// When it was sent, or the dial for it begun.
    pub(crate) sent: Moment,
    /// It has to wait for a link.
    pub(crate) dialing: bool,
    /// It was made because somebody asked.
    pub(crate) indirect: bool,
    /// Its answer is late: it was sent again, and others were asked.
    pub(crate) late: bool,
}

/// Who asked for a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    /// Another observer.
    Peer {
        /// Which.
        to: MemberKey,
        /// Its number for the request.
        seq: u32,
    },
    /// The edge, for active verification.
    Edge {
        /// Its number for the request.
        token: u64,
    },
}

impl Watch {
    pub(crate) fn new(now: Moment, contact: bool) -> Self {
        Self {
            observed: false,
            kept: false,
            ours: false,
            due: None,
            crossed: false,
            slow: false,
            since: now,
            contact,
            open: None,
            first_unanswered: None,
            in_row: 0,
            missed_at: now,
            never_answered: 0,
            vouched: None,
            replies: Vec::new(),
            asked: BTreeSet::new(),
            asked_count: 0,
            heard_from: 0,
            requested: None,
            indirect: false,
            reports: BTreeMap::new(),
            claimed: false,
            claimed_in_row: 0,
            sent: Sent::default(),
        }
    }

    /// Whether nobody needs it any more.
    pub(crate) fn is_idle(&self) -> bool {
        !self.observed && !self.kept && self.replies.is_empty()
    }

    /// The next scheduled probe, if it is so far ahead that a probe now is an extra one.
    pub(crate) fn turn_ahead(&self, now: Moment) -> Option<Moment> {
        self.due
            .filter(|due| self.observed && !self.crossed && *due > now + SLOT_MIN)
    }

    /// Whether its last probe was missed.
    pub(crate) const fn is_missing(&self) -> bool {
        self.in_row > 0
    }

    /// Whether the open probe is the first unanswered one, and so is repeated before it counts as a miss.
    pub(crate) fn may_be_late(&self) -> bool {
        let first = self.open.is_some_and(|open| !open.dialing && !open.late);
        first && self.observed && self.contact && !self.is_missing() && !self.slow
    }

    /// Whether the open probe was sent again and others were asked.
    pub(crate) fn is_late(&self) -> bool {
        self.open.is_some_and(|open| open.late)
    }

    /// How long its probe waits from now on, at full health.
    pub(crate) fn patience(&self) -> Duration {
        if self.open.is_some_and(|open| open.dialing) {
            DIAL_PROBE_TIMEOUT
        } else if self.is_late() {
            PROBE_TIMEOUT - PROBE_LATE
        } else if self.may_be_late() {
            PROBE_LATE
        } else {
            PROBE_TIMEOUT
        }
    }

    /// How long it has been silent, from the first probe that was given up.
    pub(crate) fn silent(&self, now: Moment) -> Duration {
        self.first_unanswered
            .map_or(Duration::ZERO, |first| now.since(first))
    }

    /// Notes how long the answer with this number took. One to a probe that was sent again tells that the first
    /// was lost, and nothing of the path.
    pub(crate) fn note_pace(&mut self, now: Moment, seq: u32) {
        if let Some(open) = self.open {
            self.slow = self.sent.is_first(seq) && now.since(open.sent) > PROBE_LATE;
        }
    }

    /// Notes a probe that went out.
    pub(crate) fn probe_sent(&mut self, seq: u32) {
        self.sent.push(seq);
    }

    /// Whether an answer with this number answers a probe of ours.
    pub(crate) fn expects(&self, seq: u32) -> bool {
        self.sent.contains(seq)
    }

    /// It answered: everything held against it is void. Gives back who waits for that.
    pub(crate) fn answered(&mut self) -> Vec<Reply> {
        self.contact = true;
        self.never_answered = 0;
        self.forgive();
        std::mem::take(&mut self.replies)
    }

    /// The open probe was missed; gives back who waits for that.
    pub(crate) fn missed(&mut self, now: Moment) -> Vec<Reply> {
        if let Some(open) = self.open.take() {
            self.missed_at = now;
            self.first_unanswered.get_or_insert(open.sent);
            self.indirect = open.indirect;
            self.in_row = self.in_row.saturating_add(1);
        }
        std::mem::take(&mut self.replies)
    }

    /// Forgets misses, without an answer: we were not run, or it is another process now.
    pub(crate) fn forgive(&mut self) {
        self.open = None;
        self.first_unanswered = None;
        self.in_row = 0;
        self.claimed_in_row = 0;
        self.asked.clear();
        self.asked_count = 0;
        self.requested = None;
        self.reports.clear();
        self.sent.count = 0;
    }

    /// Queues somebody who waits for the outcome; `false` if too many do. A peer that asks again gets one answer.
    pub(crate) fn wait(&mut self, reply: Reply) -> bool {
        let asked_before = |waiting: &&mut Reply| match (&**waiting, reply) {
            (Reply::Peer { to, .. }, Reply::Peer { to: by, .. }) => *to == by,
            (waiting, reply) => *waiting == reply,
        };
        if let Some(waiting) = self.replies.iter_mut().find(asked_before) {
            *waiting = reply;
            return true;
        }
        if self.replies.len() >= REPLIES_MAX {
            return false;
        }
        self.replies.push(reply);
        true
    }

    /// A co-observer tells whether it reached it.
    pub(crate) fn report(&mut self, from: MemberKey, reached: bool, now: Moment) {
        self.reports.insert(from, (reached, now));
    }

    /// Whether it has been silent for some probes, the last of them just now.
    pub(crate) fn is_known_missing(&self, now: Moment) -> bool {
        self.in_row > ASK_ALL_MISSES && now.since(self.missed_at) <= MISSING_INTERVAL
    }

    /// Whether this co-observer told us so lately that it does not reach it that it need not be
    /// asked again before its word is too old.
    pub(crate) fn is_missed_by(&self, peer: MemberKey, now: Moment) -> bool {
        let word = self.reports.get(&peer);
        word.is_some_and(|&(reached, at)| !reached && now.since(at) < REPORT_FRESH / 2)
    }

    /// Whether co-observers reached it lately, and not more of them failed to: then our own
    /// path is to blame. One that says so against all others clears nothing.
    pub(crate) fn is_cleared(&self, now: Moment) -> bool {
        let reached = self.count(now, true);
        reached > 0 && reached >= self.count(now, false)
    }

    /// Who was asked about it lately: links to them are in use while it is missing.
    pub(crate) fn confidants(&self) -> impl Iterator<Item = MemberKey> {
        let asked = self.asked.iter().chain(self.reports.keys()).copied();
        asked.filter(|_| self.is_missing())
    }

    /// Whether another observer misses it too.
    pub(crate) fn is_corroborated(&self, now: Moment) -> bool {
        let requested = self
            .requested
            .is_some_and(|at| now.since(at) <= REPORT_FRESH);
        requested || self.count(now, false) > 0
    }

    fn count(&self, now: Moment, reached: bool) -> usize {
        self.reports
            .values()
            .filter(|&&(did, at)| did == reached && now.since(at) <= REPORT_FRESH)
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
