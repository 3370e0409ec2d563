//! Active verification: on-demand checks of a node's agent and kubelet port.

mod requests;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use swimlet_protocol::{
    Answer, Bounded, MemberKey, Moment, NodeName, PortAnswer, ProbeOutcome, Role, SUBJECTS_MAX,
    Verify,
};

use crate::baseline::{Baseline, KubeletPort, Turns, is_reached};
use crate::sweep::Sweep;
use requests::{Request, Waiting};

/// The timeout of a kubelet port check. It is shorter than the second between two rounds, so one
/// round's answers arrive before the next begins.
pub(crate) const PORT_TIMEOUT: Duration = Duration::from_millis(800);
/// The timeout of an agent probe. Without a link the mesh dials first, and gives up after 1.5 s;
/// the judge accepts an answer up to 5 s after the request.
pub(crate) const AGENT_TIMEOUT: Duration = Duration::from_millis(2_500);
/// The maximum number of concurrent verification requests on an agent: one per round from each
/// aggregator, for a few rounds.
pub(crate) const REQUESTS_MAX_AGENT: usize = 8;
/// The maximum number of concurrent verification requests on an aggregator, which verifies every
/// case for itself and the other aggregators. It covers a few seconds of rounds, at a few dozen
/// requests per round in a mass failure.
pub(crate) const REQUESTS_MAX_AGGREGATOR: usize = 256;
/// The maximum number of concurrent port checks for verification: enough for several aggregators'
/// requests when a zone of that many nodes fails. Each check that waits on a silent port uses one
/// file descriptor.
pub(crate) const CHECKS_MAX: usize = 2_048;
/// The maximum number of concurrent port checks for the baseline, in addition to those for
/// verification.
pub(crate) const BASELINE_CHECKS_MAX: usize = 32;
/// The maximum time that a port check is queued. It is then skipped, because its result would
/// arrive too late.
const WAIT_MAX: Duration = Duration::from_millis(400);
/// The capacity of the output queue: more than the maximum number of requests can produce. The
/// caller drains it after each input.
const OUTPUTS_MAX: usize = 4 * REQUESTS_MAX_AGGREGATOR * SUBJECTS_MAX;

/// The state machine that checks nodes on request and keeps the baseline that decides whether a
/// failed check counts.
///
/// Every member has one, including aggregators. It answers a request once all subjects are checked
/// or have timed out, at most [`AGENT_TIMEOUT`] after the request arrived.
#[derive(Clone, Debug)]
pub struct Verifier {
    requests_max: usize,
    baseline: Baseline,
    turns: Turns,
    sweep: Sweep,
    /// The next token or request ID.
    next: u64,
    /// At most `requests_max`.
    requests: BTreeMap<u64, Request>,
    /// The probes and checks in flight, by token and thus oldest first. At most two per subject of
    /// a request, plus the baseline checks.
    pending: BTreeMap<u64, PendingCheck>,
    /// Port checks queued because of [`CHECKS_MAX`]; at most one per subject of a request.
    waiting: VecDeque<Waiting>,
    checks: usize,
    baseline_checks: usize,
    outputs: VecDeque<Output>,
    stats: Stats,
}

/// An input to the verifier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// A verification request from an aggregator, which may be this member itself.
    Asked {
        /// The aggregator that sent the request.
        by: MemberKey,
        /// The round number and the nodes to check.
        request: Verify,
    },
    /// The answer to [`Output::ProbeAgent`].
    Probed {
        /// The token of the probe.
        token: u64,
        /// The result of the probe; [`ProbeOutcome::NoStatement`] for an unknown member.
        outcome: ProbeOutcome,
        /// When that member had answered last before the probe, if ever.
        contact_before: Option<Moment>,
    },
    /// The answer to [`Output::CheckPort`].
    Checked {
        /// The token of the check.
        token: u64,
        /// The result of the port check.
        answer: PortAnswer,
    },
    /// The answer to [`Output::Subjects`].
    Subjects(Vec<KubeletPort>),
    /// This member's subjects or their kubelet ports changed.
    OtherSubjects,
    /// On aggregators: all kubelet ports in the cluster, to be checked periodically. Replaces the
    /// previous list.
    Sweep(Vec<KubeletPort>),
    /// Time passed. Due at [`Verifier::next_wake`].
    Wake,
}

/// An action for the verifier's caller to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Have the mesh probe this agent now, and answer with [`Input::Probed`].
    ProbeAgent {
        /// The probe's ID, to be echoed in the answer.
        token: u64,
        /// The agent to probe.
        subject: MemberKey,
    },
    /// Complete a TLS handshake with a kubelet port, request its health endpoint, and answer with
    /// [`Input::Checked`].
    CheckPort {
        /// The check's ID, to be echoed in the answer.
        token: u64,
        /// The kubelet address to check.
        port: SocketAddr,
        /// The node whose kubelet is expected at that address.
        of: Subject,
        /// The timeout, measured from now. If it expires without an answer, the port is silent.
        limit: Duration,
    },
    /// Requests the kubelet ports of this member's subjects. Answer with [`Input::Subjects`].
    Subjects,
    /// Send the answer to a verification request.
    Answer {
        /// The aggregator that sent the request.
        to: MemberKey,
        /// The request's round.
        round: u32,
        /// The results, in the order of the request.
        answers: Bounded<Answer, SUBJECTS_MAX>,
    },
}

/// The node whose kubelet a check targets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// The Node of this agent.
    Agent(MemberKey),
    /// The Node of this name.
    Node(NodeName),
}

/// The verifier's counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Requests refused because too many were in progress.
    pub requests_refused: u64,
    /// Port checks that were skipped because too many were in flight.
    pub checks_untried: u64,
    /// Reached ports that were not recorded because the baseline was full.
    pub baseline_overflow: u64,
    /// Outputs dropped because the queue was full.
    pub outputs_overflow: u64,
}

/// A probe or port check in flight.
#[derive(Clone, Debug)]
struct PendingCheck {
    at: Moment,
    kind: CheckKind,
}

#[derive(Clone, Copy, Debug)]
enum CheckKind {
    /// An agent probe for a verification request.
    Agent { request: u64, index: usize },
    /// A port check for a verification request.
    Port {
        request: u64,
        index: usize,
        port: SocketAddr,
    },
    /// A baseline check of the port of one of this member's subjects.
    Turn { port: SocketAddr },
    /// On aggregators: a baseline check of any node's port.
    Sweep { port: SocketAddr },
}

impl Verifier {
    /// Creates a verifier with an empty baseline for a member in `role`.
    #[must_use]
    pub fn new(now: Moment, role: Role) -> Self {
        let requests_max = match role {
            Role::Agent => REQUESTS_MAX_AGENT,
            Role::Aggregator => REQUESTS_MAX_AGGREGATOR,
        };
        Self {
            requests_max,
            baseline: Baseline::default(),
            turns: Turns::new(now),
            sweep: Sweep::default(),
            next: 0,
            requests: BTreeMap::new(),
            pending: BTreeMap::new(),
            waiting: VecDeque::new(),
            checks: 0,
            baseline_checks: 0,
            outputs: VecDeque::new(),
            stats: Stats::default(),
        }
    }

    /// Handles one input. `now` must not go backwards.
    pub fn handle(&mut self, now: Moment, input: Input) {
        match input {
            Input::Asked { by, request } => self.on_request(now, by, request),
            Input::Probed {
                token,
                outcome,
                contact_before,
            } => self.on_probe_result(now, token, outcome, contact_before),
            Input::Checked { token, answer } => self.on_check_result(now, token, answer),
            Input::Subjects(ports) => {
                if let Some(port) = self.turns.next(now, &ports) {
                    let kind = CheckKind::Turn { port: port.address };
                    self.check_baseline(now, port, kind);
                }
            }
            Input::OtherSubjects => self.turns.on_subjects_changed(now),
            Input::Sweep(ports) => self.sweep.set_ports(now, ports),
            Input::Wake => self.wake(now),
        }
    }

    /// Returns the next output, if any. Drain the outputs after each [`Self::handle`].
    pub fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Returns the latest time at which to send [`Input::Wake`].
    #[must_use]
    pub fn next_wake(&self) -> Moment {
        let overdue = self.pending.first_key_value();
        let overdue = overdue.map(|(_, in_flight)| in_flight.at + AGENT_TIMEOUT);
        let waited = self.waiting.front().map(|first| first.asked + WAIT_MAX);
        let due = [overdue, waited, self.sweep.due()].into_iter().flatten();
        due.fold(self.turns.due, Moment::min)
    }

    /// How many ports were reached within the baseline window before `now`.
    #[must_use]
    pub fn paths(&self, now: Moment) -> usize {
        self.baseline.count(now)
    }

    /// Returns the ports that this verifier has reached.
    #[must_use]
    pub const fn baseline(&self) -> &Baseline {
        &self.baseline
    }

    /// Returns a snapshot of the verifier's counters.
    #[must_use]
    pub fn stats(&self) -> Stats {
        Stats {
            baseline_overflow: self.baseline.overflow(),
            ..self.stats
        }
    }

    fn wake(&mut self, now: Moment) {
        self.expire(now);
        if self.turns.due <= now {
            self.turns.postpone(now);
            self.push_output(Output::Subjects);
        }
        if self.sweep.due().is_some_and(|due| due <= now) {
            let has_capacity = self.baseline_checks < BASELINE_CHECKS_MAX;
            if let Some(port) = self.sweep.next(now, has_capacity) {
                let kind = CheckKind::Sweep { port: port.address };
                self.check_baseline(now, port, kind);
            }
        }
    }

    fn check_baseline(&mut self, now: Moment, port: KubeletPort, kind: CheckKind) {
        self.baseline_checks += 1;
        let token = self.register(now, kind);
        self.push_output(Output::CheckPort {
            token,
            port: port.address,
            of: Subject::Node(port.node),
            limit: PORT_TIMEOUT,
        });
    }

    fn on_check_result(&mut self, now: Moment, token: u64, answer: PortAnswer) {
        let Some(in_flight) = self.pending.remove(&token) else {
            // The check has already timed out.
            return;
        };
        match in_flight.kind {
            CheckKind::Port {
                request,
                index,
                port,
            } => {
                self.baseline.note(now, port, answer);
                self.checks = self.checks.saturating_sub(1);
                self.record_result(request, |answers| answers[index].port = answer);
                self.start_queued_checks(now);
            }
            CheckKind::Turn { port } => {
                self.turns.record_result(port, is_reached(answer));
                self.finish_baseline_check(now, port, answer);
            }
            CheckKind::Sweep { port } => {
                self.sweep.record_result(now, port, is_reached(answer));
                self.finish_baseline_check(now, port, answer);
            }
            // The token belongs to a probe, which stays in flight.
            CheckKind::Agent { .. } => drop(self.pending.insert(token, in_flight)),
        }
    }

    fn finish_baseline_check(&mut self, now: Moment, port: SocketAddr, answer: PortAnswer) {
        self.baseline.note(now, port, answer);
        self.baseline_checks = self.baseline_checks.saturating_sub(1);
    }

    /// Ends overdue probes and checks as untried. They have their own timeouts, so a missing result
    /// means that this member is degraded, and is no evidence about the subject.
    fn expire(&mut self, now: Moment) {
        while let Some(first) = self.pending.first_entry()
            && now.since(first.get().at) >= AGENT_TIMEOUT
        {
            let (token, kind) = (*first.key(), first.get().kind);
            match kind {
                CheckKind::Agent { .. } => {
                    self.on_probe_result(now, token, ProbeOutcome::NoStatement, None)
                }
                CheckKind::Port { .. } | CheckKind::Turn { .. } | CheckKind::Sweep { .. } => {
                    self.on_check_result(now, token, PortAnswer::Untried);
                }
            }
        }
        self.start_queued_checks(now);
    }

    fn register(&mut self, now: Moment, kind: CheckKind) -> u64 {
        let token = self.next;
        self.next += 1;
        self.pending.insert(token, PendingCheck { at: now, kind });
        token
    }

    fn push_output(&mut self, output: Output) {
        if self.outputs.len() < OUTPUTS_MAX {
            self.outputs.push_back(output);
        } else {
            self.stats.outputs_overflow += 1;
        }
    }
}

#[cfg(test)]
mod tests;
