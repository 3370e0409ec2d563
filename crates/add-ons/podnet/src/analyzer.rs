//! The leader's analysis of the pod network.
//!
//! A member's report is only a hint. While there are hints or open cases, the analyzer runs a round
//! every 3 s, in which verifiers check the suspected nodes and a random sample of all nodes.
//! Findings are raised and cleared on the results of several rounds.

mod cases;
mod evidence;
mod pods;
mod round;
mod sessions;

use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;
use swimlet_protocol::{MemberKey, Moment, NodeName, RateLimiter, Zone};

use self::cases::Cases;
use self::pods::Pods;
use self::round::Round;
use self::sessions::Sessions;
use crate::wire::{self, Malformed, Report, ToLeader, ToMember};
use crate::{Finding, Kind, Summary};

/// Roster pages in answer to one report. They hold more than the fullest bucket of 20,000 members.
const PAGES_PER_REPORT: usize = 8;
/// How often idle links are closed, and silent pods are counted.
const SWEEP_PERIOD: Duration = Duration::from_secs(1);

/// A probe pod, as the leader knows it from the API server and the host mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pod {
    /// The node that the pod runs on.
    pub node: NodeName,
    /// The key of the node's member in the pod network.
    pub key: MemberKey,
    /// The node's zone.
    pub zone: Zone,
    /// The pod's IP. `None` unless its container is running and the pod is not terminating.
    pub address: Option<IpAddr>,
    /// The node answers in the host mesh. This must turn false within 12 s of a host's failure,
    /// because a finding takes as little as 15 s.
    pub host_answers: bool,
}

/// An event for [`Analyzer::handle`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// [`Analyzer::next_wake`] has passed.
    Tick,
    /// A pod was added or changed. Repeating an unchanged pod has no effect.
    Pod(Pod),
    /// A node has no probe pod any more.
    PodGone {
        /// The key of the node's member.
        key: MemberKey,
    },
    /// A former leader's finding, from a Node's condition. It appears in [`Analyzer::findings`]
    /// without an [`Output::Raised`], and is cleared like any other.
    Inherited {
        /// The node with the condition.
        node: NodeName,
        /// The condition's reason.
        kind: Kind,
    },
    /// A Node was deleted and created again. Its findings are cleared.
    NodeReplaced {
        /// The name of both Nodes.
        node: NodeName,
    },
    /// A member connected.
    LinkUp {
        /// The authenticated member.
        peer: MemberKey,
    },
    /// A member's link was closed or lost.
    LinkDown {
        /// The member at the other end.
        peer: MemberKey,
    },
    /// A datagram arrived on a link.
    Datagram {
        /// The authenticated member.
        from: MemberKey,
        /// The payload.
        bytes: Bytes,
    },
}

/// An action for the runtime.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send an unreliable datagram. Up to nine go to one member at once.
    Send {
        /// The member at the other end of an open link.
        to: MemberKey,
        /// At most 1,100 bytes.
        bytes: Bytes,
    },
    /// Close a link. At most 800 are open at once.
    Close {
        /// The member at the other end.
        peer: MemberKey,
    },
    /// A fault was confirmed.
    Raised(Finding),
    /// A finding ended: the fault is repaired, is part of a wider finding, or its pod or host has
    /// been gone for 5 minutes.
    Cleared(Finding),
}

/// The analyzer's counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Reports accepted from members.
    pub reports: u64,
    /// Verification rounds finished.
    pub rounds: u64,
    /// Datagrams that were invalid or of an unknown version.
    pub malformed: u64,
    /// Datagrams of unknown pods, and datagrams, links, hints and pods dropped at a limit.
    pub dropped: u64,
}

/// What the parts of the analyzer produce.
#[derive(Default)]
struct Outbox {
    outputs: VecDeque<Output>,
    stats: Stats,
}

/// The state machine that turns members' reports into findings.
pub struct Analyzer {
    pods: Pods,
    sessions: Sessions,
    cases: Cases,
    round: Option<Round>,
    /// Roster pages to all members: at most 5 MB/s.
    pages: RateLimiter,
    next_sweep: Moment,
    rng: Xoshiro256PlusPlus,
    out: Outbox,
}

impl Outbox {
    fn send(&mut self, to: MemberKey, message: &ToMember) {
        let bytes = wire::encode(message);
        self.outputs.push_back(Output::Send { to, bytes });
    }
}

impl Analyzer {
    /// An analyzer that knows no pods. `seed` determines its choice of verifiers.
    #[must_use]
    pub fn new(seed: u64, now: Moment) -> Self {
        Self {
            pods: Pods::new(),
            sessions: Sessions::default(),
            cases: Cases::default(),
            round: None,
            pages: RateLimiter::new(Duration::from_micros(200), 2000),
            next_sweep: now + SWEEP_PERIOD,
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
            out: Outbox::default(),
        }
    }

    /// Handles one event, and then everything that is due.
    pub fn handle(&mut self, now: Moment, input: Input) {
        match input {
            Input::Tick => {}
            Input::Pod(pod) => self.out.stats.dropped += u64::from(!self.pods.set(now, pod)),
            Input::PodGone { key } => self.pods.remove(key),
            Input::Inherited { node, kind } => self.cases.inherit(now, node, kind, &mut self.out),
            Input::NodeReplaced { node } => self.cases.forget(&node, &mut self.out),
            Input::LinkUp { peer } => self.sessions.up(now, peer, &mut self.out),
            Input::LinkDown { peer } => self.sessions.down(peer),
            Input::Datagram { from, bytes } => {
                self.out.stats.malformed += u64::from(self.receive(now, from, &bytes).is_err());
            }
        }
        let sweeps = now >= self.next_sweep;
        if sweeps {
            self.next_sweep = now + SWEEP_PERIOD;
            self.sessions.sweep(now, &mut self.out);
        }
        if let Some(round) = self.round.take_if(|round| round.ends() <= now) {
            self.conclude(now, &round);
        }
        if self.round.is_none()
            && (self.cases.need_round() || (sweeps && self.pods.most_fell_silent(now)))
        {
            let plan = self.cases.plan(now, &self.pods);
            let round = Round::new(now, plan, &self.pods, &self.sessions, &mut self.rng);
            round.send(&self.pods, &mut self.out);
            self.round = Some(round);
        }
    }

    /// The next action, if any.
    pub fn poll(&mut self) -> Option<Output> {
        self.out.outputs.pop_front()
    }

    /// When the next [`Input::Tick`] is due.
    #[must_use]
    pub fn next_wake(&self) -> Moment {
        (self.round.iter().map(Round::ends)).fold(self.next_sweep, Moment::min)
    }

    /// The current findings, sorted by kind and scope.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        self.cases.findings()
    }

    /// Which pods report, and the quality of the paths between them.
    #[must_use]
    pub fn summary(&self, now: Moment) -> Summary {
        self.pods.summary(now)
    }

    /// The counters.
    #[must_use]
    pub const fn stats(&self) -> Stats {
        self.out.stats
    }

    fn receive(&mut self, now: Moment, from: MemberKey, bytes: &[u8]) -> Result<(), Malformed> {
        let message = wire::decode(bytes)?;
        if !self.pods.admit_datagram(now, from) {
            self.out.stats.dropped += 1;
            return Ok(());
        }
        match message {
            ToLeader::Report(report) => self.answer(now, from, &report),
            ToLeader::Samples(samples) => self.pods.record(now, from, &samples),
            ToLeader::Verified { round, outcomes } => {
                if let Some(current) = &mut self.round {
                    current.answer(from, round, &outcomes)?;
                }
            }
        }
        Ok(())
    }

    fn answer(&mut self, now: Moment, from: MemberKey, report: &Report) {
        let Some(node) = self.pods.reported(now, from, report) else {
            self.out.stats.dropped += 1;
            return;
        };
        self.out.stats.reports += 1;
        for anomaly in &report.anomalies {
            if self.pods.roster().address(anomaly.target) != Some(anomaly.address) {
                continue;
            }
            let noted =
                self.pods.admit_hint(now, from) && self.cases.hint(now, from, anomaly, &self.pods);
            self.out.stats.dropped += u64::from(!noted);
        }
        let roster = self.pods.roster();
        for page in roster.pages(&report.digests).take(PAGES_PER_REPORT) {
            if !self.pages.try_take(now, 1) {
                self.out.stats.dropped += 1;
                break;
            }
            self.out.send(from, &ToMember::Page(page));
        }
        let candidate = sessions::Candidate {
            witness: self.cases.need_witness(&node),
            has_anomalies: !report.anomalies.is_empty(),
            members: roster.len(),
        };
        let ack = ToMember::Ack {
            current: *roster.digests() == report.digests,
            stay: self.sessions.reported(now, from, candidate),
        };
        self.out.send(from, &ack);
    }

    fn conclude(&mut self, now: Moment, round: &Round) {
        self.out.stats.rounds += 1;
        let results = round.results(now, &self.pods);
        self.cases
            .conclude(now, &results, &self.pods, &mut self.out);
        (self.sessions).replace(now, results.isolated(), self.pods.roster().len());
    }
}
