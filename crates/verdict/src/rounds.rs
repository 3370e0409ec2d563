//! Verification rounds and quorum checks: when to send them, and how to record their answers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use swimlet_protocol::frame::{SUBJECTS_MAX, VerifySubject};
use swimlet_protocol::{MemberKey, Moment, NodeName};

use crate::assess::View;
use crate::constants::{
    ALL_LEFT_WITHIN, ANSWER_WITHIN, ASKS_MAX, CASES_PER_ROUND_MAX, DIRECT_CHECK_INTERVAL,
    FAST_ROUNDS_FOR, FEW_CASES_MAX, HEALTH_COUNTED_MAX, HOST_MAY_FOLLOW_FOR, LEFT_CHECK_INTERVAL,
    ROLL_CALL_EVERY, ROUND_SLACK,
};
use crate::input::AnswerSeen;
use crate::nodes::Nodes;
use crate::outbox::Outbox;
use crate::output::{Ask, Output};
use crate::standing::Stats;
use crate::state::Node;
use crate::suspicion::{Findings, Round, Suspicion};
use crate::table::Port;
use crate::verifiers::{self, rotate};
use crate::world::World;

/// The subjects that each verifier is asked about.
type Batch = BTreeMap<MemberKey, Vec<VerifySubject>>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Rounds {
    /// Unanswered requests by wire round and verifier: at most [`ASKS_MAX`], each kept for
    /// [`ANSWER_WITHIN`].
    pending: BTreeMap<(u32, MemberKey), Request>,
    /// The latest round number on the wire.
    last_id: u32,
    /// The rotation that gives every zone, verifier and Lease read its turn.
    turn: usize,
    next_quorum_check: Moment,
    started: u64,
    answers: u64,
    unsolicited: u64,
    dropped: u64,
    accusers_evicted: u64,
}

/// One datagram to one verifier.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    verifier: MemberKey,
    sent: Moment,
    /// The round as the cases know it; a large round needs several wire rounds.
    round: u32,
    subjects: Vec<VerifySubject>,
}

/// One case's part in the next round.
#[derive(Debug)]
pub(crate) struct Planned {
    node: NodeName,
    verifiers: Vec<MemberKey>,
    /// The time until the case's round after this one.
    interval: Duration,
    /// Whether the round that this one evicts from the case had enough witnesses.
    evicts_full: bool,
    has_quorum: bool,
}

impl Rounds {
    pub(crate) const fn turn(&self) -> usize {
        self.turn
    }

    pub(crate) fn advance_turn(&mut self) {
        self.turn = self.turn.wrapping_add(1);
    }

    pub(crate) fn expire(&mut self, now: Moment) {
        self.pending
            .retain(|_, request| now.since(request.sent) <= ANSWER_WITHIN);
    }

    /// Stops waiting for all answers.
    pub(crate) fn cancel(&mut self) {
        self.pending.clear();
    }

    /// Plans one round for all cases that are due, so that one datagram carries many subjects.
    pub(crate) fn plan(&self, view: &View<'_>) -> Vec<Planned> {
        if !view.switches.verification {
            return Vec::new();
        }
        let turn = self.turn.wrapping_add(1);
        let mut due = due_cases(view);
        // An overloaded verifier skips the last subjects. Cases with the fewest verifiers come
        // first, and the others take turns.
        let start = start_of(turn, due.len());
        rotate(&mut due, start);
        let plan = |(node, case): (&Node, &Suspicion)| {
            let began = view.silence_began(node, case);
            let evicted = case.next_to_evict();
            Planned {
                node: node.seen.node.name.clone(),
                verifiers: verifiers::choose(view.world, node, turn),
                interval: round_interval(view, node, case),
                evicts_full: evicted.is_some_and(|oldest| view.is_full(node, oldest)),
                has_quorum: began.is_some_and(|began| view.has_quorum_since(began)),
            }
        };
        let mut planned: Vec<Planned> = due.into_iter().map(plan).collect();
        planned.sort_by_key(|case| case.verifiers.len());
        planned
    }

    /// Opens the planned round in its cases and sends its requests.
    pub(crate) fn start(
        &mut self,
        now: Moment,
        plan: &[Planned],
        nodes: &mut Nodes,
        outbox: &mut Outbox,
    ) {
        if plan.is_empty() {
            return;
        }
        let round = self.next_id();
        self.advance_turn();
        let mut batch = Batch::new();
        for planned in plan {
            let Some(node) = nodes.get_mut(&planned.node) else {
                continue;
            };
            let subject = node.seen.key;
            let kubelets = node.seen.kubelets();
            let subjects: Vec<_> = kubelets
                .map(|kubelet| VerifySubject { subject, kubelet })
                .collect();
            for verifier in planned.verifiers.iter().filter(|_| !subjects.is_empty()) {
                batch
                    .entry(*verifier)
                    .or_default()
                    .extend_from_slice(&subjects);
            }
            if let Some(case) = &mut node.suspicion {
                let addresses = u8::try_from(subjects.len()).unwrap_or(u8::MAX);
                let opened = Round::new(round, now, addresses, planned.has_quorum);
                case.open_round(opened, planned.evicts_full);
                case.note_asked(&planned.verifiers, self.turn);
                case.next_round = now + planned.interval;
            }
            // The list of observers was lost, was sent to an earlier leader, or is stale.
            if node.observers.is_empty()
                || node.observers_old
                || planned.interval >= DIRECT_CHECK_INTERVAL
            {
                outbox.push(Output::Observe { subject });
            }
        }
        self.started += 1;
        self.send(now, round, batch, outbox);
    }

    /// The agents to poll, if a quorum check is due. Checks run while any node is being verified,
    /// because most of the cluster must be answering when the node is found silent.
    pub(crate) fn plan_quorum_check(&self, view: &View<'_>) -> Option<Vec<MemberKey>> {
        let needs_quorum = |node: &Node| {
            node.suspicion.as_ref().is_some_and(|case| {
                view.verifies(case) && round_interval(view, node, case) < LEFT_CHECK_INTERVAL
            })
        };
        let nodes = &view.world.nodes;
        if view.now < self.next_quorum_check || !nodes.values().any(needs_quorum) {
            return None;
        }
        let size = view.census.population();
        let polled = |node: &&Node| node.is_alive(view.now) && World::is_sampled(node, size);
        Some(
            nodes
                .values()
                .filter(polled)
                .map(|node| node.seen.key)
                .collect(),
        )
    }

    /// Sends each agent an empty request, which it answers at once.
    pub(crate) fn start_quorum_check(
        &mut self,
        now: Moment,
        agents: &[MemberKey],
        outbox: &mut Outbox,
    ) {
        self.next_quorum_check = now + ROLL_CALL_EVERY;
        let round = self.next_id();
        let batch = agents.iter().map(|agent| (*agent, Vec::new())).collect();
        self.send(now, round, batch, outbox);
    }

    /// Sends a round, in as many wire rounds as the busiest verifier needs datagrams.
    ///
    /// If too many requests are pending, some verifiers are skipped. They differ each time, or the
    /// same cases would never get their witnesses.
    fn send(&mut self, now: Moment, round: u32, batch: Batch, outbox: &mut Outbox) {
        let mut batch: Vec<_> = batch.into_iter().collect();
        let start = start_of(self.turn, batch.len());
        rotate(&mut batch, start);
        let mut wire = round;
        while !batch.is_empty() {
            let mut asks = Vec::new();
            for (verifier, subjects) in &mut batch {
                let verifier = *verifier;
                let rest = subjects.split_off(subjects.len().min(SUBJECTS_MAX));
                let subjects = std::mem::replace(subjects, rest);
                if self.pending.len() >= ASKS_MAX {
                    self.dropped += 1;
                    continue;
                }
                let request = Request {
                    verifier,
                    sent: now,
                    round,
                    subjects: subjects.clone(),
                };
                self.pending.insert((wire, verifier), request);
                asks.push(Ask { verifier, subjects });
            }
            batch.retain(|(_, subjects)| !subjects.is_empty());
            outbox.push(Output::Verify { round: wire, asks });
            if !batch.is_empty() {
                wire = self.next_id();
            }
        }
    }

    fn next_id(&mut self) -> u32 {
        self.last_id = self.last_id.wrapping_add(1);
        self.last_id
    }

    /// Returns the request that a verifier has answered; `None` if the reply is unsolicited or late.
    pub(crate) fn complete(
        &mut self,
        round: u32,
        verifier: MemberKey,
        nodes: &mut Nodes,
    ) -> Option<Request> {
        let Some(request) = self.pending.remove(&(round, verifier)) else {
            self.unsolicited += 1;
            return None;
        };
        self.answers += 1;
        if let Some(node) = nodes.by_key_mut(verifier) {
            // The reply may have been queued, so it only proves life at the time of the request.
            node.agent.answered = node.agent.answered.max(Some(request.sent));
        }
        Some(request)
    }

    /// Returns the kubelet address that an answer is about; `None` if the request had no such entry.
    pub(crate) fn address_of(
        &mut self,
        request: &Request,
        answer: &AnswerSeen,
    ) -> Option<SocketAddr> {
        let entry = request.subjects.get(usize::from(answer.index));
        let entry = entry.filter(|entry| entry.subject == answer.subject);
        self.unsolicited += u64::from(entry.is_none());
        entry.map(|entry| entry.kubelet)
    }

    /// Records in the node's case what a verifier found when the agent did not answer.
    pub(crate) fn record(
        &mut self,
        now: Moment,
        node: &mut Node,
        request: &Request,
        check: Check<'_>,
    ) {
        let answer = check.answer;
        if let Some(age) = answer.agent_reached {
            node.record_reached(request.sent.before(age));
        }
        let Some(case) = &mut node.suspicion else {
            return;
        };
        let Some((findings, asked_at)) = case.answer(request.round, request.verifier) else {
            self.unsolicited += 1;
            return;
        };
        findings.degraded |= check.health > HEALTH_COUNTED_MAX;
        let mut at_address = *findings;
        at_address.port = None;
        let ignores_baseline = !check.needs_baseline;
        at_address.add(
            answer.agent,
            answer.agent_reached.is_some() || ignores_baseline,
        );
        at_address.add_port(
            answer.port,
            answer.port_baseline || ignores_baseline,
            check.own_address,
        );
        merge(findings, &at_address);
        let silence = findings.is_silence();
        match at_address.port {
            Some(port @ (Port::AnswersTls | Port::AcceptsOnly | Port::Refuses)) => {
                if port == Port::AnswersTls {
                    case.tls = Some(now);
                    case.dead_port_since = None;
                } else {
                    case.dead_port_since.get_or_insert(now);
                }
                case.forget_silence();
                node.packet = Some(now);
                node.silence_confirmed = None;
            }
            Some(Port::Silent | Port::NeverReachable) | None if silence => {
                if !case.accuse(request.verifier, asked_at.max(node.first_seen)) {
                    self.accusers_evicted += 1;
                }
                if resume_full_rate(case, asked_at, node.profile.round_interval()) {
                    // The Lease may have been renewed between its last read and this silence.
                    node.heartbeats.reset_baseline();
                }
            }
            Some(Port::Silent | Port::NeverReachable) | None => {}
        }
    }

    pub(crate) fn add_to(&self, stats: &mut Stats) {
        stats.asks_open += self.pending.len();
        stats.rounds += self.started;
        stats.answers += self.answers;
        stats.answers_unasked += self.unsolicited;
        stats.asks_overflow += self.dropped;
        stats.accusers_overflow += self.accusers_evicted;
    }
}

/// A verifier's check of one address, and what decides how much it counts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Check<'a> {
    pub(crate) answer: &'a AnswerSeen,
    /// The verifier's local health multiplier.
    pub(crate) health: u8,
    /// Whether the node [owns](crate::world::World::owns) the address.
    pub(crate) own_address: bool,
    /// Whether a failed check counts only on a path that had worked.
    pub(crate) needs_baseline: bool,
}

/// The cases whose round is due. If there is one, those due within [`ROUND_SLACK`] join it.
fn due_cases<'a>(view: &View<'a>) -> Vec<(&'a Node, &'a Suspicion)> {
    let verified = |node: &'a Node| node.suspicion.as_ref().filter(|case| view.verifies(case));
    let nodes = &view.world.nodes;
    if !nodes
        .values()
        .filter_map(verified)
        .any(|case| case.next_round <= view.now)
    {
        return Vec::new();
    }
    let mut due: Vec<(&NodeName, &Node, &Suspicion)> = nodes
        .iter()
        .filter_map(|(name, node)| Some((name, node, verified(node)?)))
        .filter(|(_, _, case)| case.next_round <= view.now + ROUND_SLACK)
        .collect();
    due.sort_unstable_by_key(|(name, _, case)| (case.next_round, *name));
    due.truncate(CASES_PER_ROUND_MAX);
    due.into_iter()
        .map(|(_, node, case)| (node, case))
        .collect()
}

/// A silent node is verified at its profile's rate. One whose kubelet answers, or whose verdict is
/// settled, only gets occasional direct checks.
fn round_interval(view: &View<'_>, node: &Node, case: &Suspicion) -> Duration {
    let now = view.now;
    let asked_last = case.rounds().next_back().map(|round| round.asked);
    let kubelet_answers = case
        .tls
        .is_some_and(|tls| asked_last.is_none_or(|asked| tls >= asked));
    let settled = node.is_marked() || node.cut_off.is_some();
    // The Node's mark at the end of its delay needs evidence as recent as the pods' mark did.
    let old = now.since(case.fast_since) >= FAST_ROUNDS_FOR && !node.has_current_pod_mark();
    let only_left = node.agent.left.is_some() && case.accusers_len() == 0;
    let waits = case.awaits_majority(now);
    let left_recently = |left| now.since(left) <= ALL_LEFT_WITHIN;
    let may_shut_down = node.is_shutting_down()
        || (node.agent.left.is_some_and(left_recently) && node.requests.is_askable());
    let heard_recently = |at| now.since(at) <= HOST_MAY_FOLLOW_FOR;
    let host_may_follow = node.agent.left.is_none()
        && view.census.open <= FEW_CASES_MAX
        && node.agent.heard.is_some_and(heard_recently);
    if !(kubelet_answers || settled || ((old || only_left) && !waits)) {
        node.profile.round_interval()
    } else if (may_shut_down || host_may_follow) && !settled {
        LEFT_CHECK_INTERVAL
    } else {
        DIRECT_CHECK_INTERVAL
    }
}

/// Merges a verifier's result at one address into its results at the others.
fn merge(findings: &mut Findings, at_address: &Findings) {
    findings.tried = at_address.tried;
    findings.agent_silent = at_address.agent_silent;
    findings.port_silent = at_address.port_silent;
    findings.port = match (findings.port, at_address.port) {
        (Some(known), Some(found)) => Some(known.min(found)),
        (known, found) => known.or(found),
    };
}

/// Returns a case to the full rate if a direct check found its node silent, and returns whether it
/// did. An answer that arrives after the next round was sent belongs to a case at that rate already.
fn resume_full_rate(case: &mut Suspicion, asked: Moment, interval: Duration) -> bool {
    let alive_until = case.tls.unwrap_or(case.opened);
    let latest = case.rounds().next_back().map(|round| round.asked);
    let resumes = latest == Some(asked)
        && case.next_round > asked + interval
        && asked > alive_until
        && case.fast_since <= alive_until;
    if resumes {
        case.fast_since = asked;
        case.next_round = asked + interval;
    }
    resumes
}

/// Where a turn starts in a list that may be cut short. Steps of the golden ratio spread the starts
/// evenly over a list of any length, so different entries are cut off each time.
fn start_of(turn: usize, len: usize) -> usize {
    /// 2⁶⁴ divided by the golden ratio (Knuth, TAOCP 3, §6.4).
    const STEP: u64 = 0x9E37_79B9_7F4A_7C15;
    let share = u128::from((turn as u64).wrapping_mul(STEP));
    usize::try_from((share * len as u128) >> 64).unwrap_or_default()
}
