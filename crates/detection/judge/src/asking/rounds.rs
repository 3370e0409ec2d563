//! Verification rounds and quorum checks: when to send them, and how to record their answers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use swimlet_protocol::{Delay, MemberKey, Moment, SUBJECTS_MAX, VerifySubject};

use crate::asking::pace::{ALL_NODES_WITHIN_S, Pace};
use crate::asking::verifiers::{self, rotate};
use crate::constants::{
    ALL_LEFT_WITHIN, ANSWER_WITHIN, ASKS_MAX, DIRECT_CHECK_INTERVAL, FAST_ROUNDS_FOR,
    FEW_SUSPICIONS_MAX, HOST_MAY_FOLLOW_FOR, LEFT_CHECK_INTERVAL, MANY_SUSPICIONS,
    QUORUM_CHECK_EVERY, ROUND_SLACK, ROUNDS_KEPT, SUSPICIONS_PER_ROUND_MAX,
};
use crate::evidence::nodes::{Nodes, Slot};
use crate::evidence::state::Node;
use crate::evidence::suspicion::{Check, Round, Suspicion};
use crate::evidence::world::World;
use crate::facts::view::View;
use crate::interface::input::AnswerSeen;
use crate::interface::outbox::Outbox;
use crate::interface::output::{Ask, Output};
use crate::interface::standing::Stats;
use crate::time::Happened;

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
    pub(crate) pace: Pace,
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
    pub(crate) sent_at: Moment,
    /// The round's ID in each suspicion; a large round needs several wire rounds.
    round: u32,
    subjects: Vec<VerifySubject>,
}

/// One suspicion's part in the next round.
#[derive(Debug)]
pub(crate) struct Planned {
    slot: Slot,
    verifiers: Vec<MemberKey>,
    surviving_hosts: Option<usize>,
    /// The time until the suspicion's round after this one.
    interval: Duration,
    /// Whether the round that this one evicts from the suspicion had enough witnesses.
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
            .retain(|_, request| now.since(request.sent_at) <= ANSWER_WITHIN);
    }

    /// Stops waiting for all answers.
    pub(crate) fn cancel(&mut self) {
        self.pending.clear();
    }

    /// Plans one round for all suspicions that are due, so that one datagram carries many subjects.
    pub(crate) fn plan(&self, view: &View<'_>, delay: Delay) -> Vec<Planned> {
        let turn = self.turn.wrapping_add(1);
        let mut due = due_suspicions(view, self.pace.budget(view.world.nodes.len(), delay), delay);
        // An overloaded verifier skips the last subjects. Suspicions with the fewest verifiers come
        // first, and the others take turns.
        let start = start_of(turn, due.len());
        rotate(&mut due, start);
        let plan = |(slot, suspicion): (Slot, &Suspicion)| {
            let node = &view.world.nodes[slot];
            let began = view.silence_began(node);
            let evicted = suspicion.next_to_evict();
            Planned {
                slot,
                verifiers: verifiers::choose(view.world, node, turn),
                surviving_hosts: verifiers::surviving_hosts(view.world, node),
                interval: round_interval(view, node, suspicion),
                evicts_full: evicted.is_some_and(|oldest| view.is_full(node, oldest)),
                has_quorum: began.is_some_and(|began| view.has_quorum_since(began)),
            }
        };
        let mut planned: Vec<Planned> = due.into_iter().map(plan).collect();
        planned.sort_by_key(|suspicion| suspicion.verifiers.len());
        planned
    }

    /// Opens the planned round in its suspicions and sends its requests.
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
            let node = &mut nodes[planned.slot];
            let (subject, subjects) = (node.seen.key, subjects(node));
            if !subjects.is_empty() {
                for verifier in &planned.verifiers {
                    batch.entry(*verifier).or_default().extend(&subjects);
                }
            }
            if let Some(suspicion) = &mut node.suspicion {
                let addresses = u8::try_from(subjects.len()).unwrap_or(u8::MAX);
                let mut opened = Round::new(round, now, addresses, planned.has_quorum);
                opened.surviving_hosts = planned.surviving_hosts;
                suspicion.open_round(opened, planned.evicts_full, planned.interval);
                suspicion.note_asked(&planned.verifiers, self.turn);
            }
            // The list of observers was lost, was sent to an earlier leader, or is stale.
            if node.observers.members.is_empty()
                || node.observers.is_stale
                || planned.interval >= DIRECT_CHECK_INTERVAL
            {
                outbox.push(Output::Observe { subject });
            }
        }
        self.started += 1;
        self.pace.spend(plan.len());
        self.send(now, round, batch, outbox);
    }

    /// The agents to poll, if a quorum check is due. Checks run while a silent node is verified,
    /// because most of the cluster must be answering when the node is found silent.
    pub(crate) fn plan_quorum_check(&self, view: &View<'_>) -> Option<Vec<MemberKey>> {
        let is_at_full_rate = |node: &&Node| {
            node.suspicion.as_ref().is_some_and(|suspicion| {
                let is_frequent = || round_interval(view, node, suspicion) < LEFT_CHECK_INTERVAL;
                view.verifies(suspicion) && (node.marks.is_marking_pods() || is_frequent())
            })
        };
        let nodes = &view.world.nodes;
        if view.now < self.next_quorum_check {
            return None;
        }
        // A suspicion that the first verifiers close costs no check.
        let needs_quorum = nodes
            .values()
            .filter(is_at_full_rate)
            .any(|node| view.leadership.acts_on(node.name()) && view.silence_began(node).is_some());
        if !needs_quorum {
            return None;
        }
        let size = view.census.population();
        // A reply stays fresh for three checks, so it may skip one.
        let has_just_replied = |node: &Node| {
            node.contact
                .last_known_alive()
                .is_younger(view.now, QUORUM_CHECK_EVERY * 3 / 2)
        };
        let polled = |node: &&Node| {
            node.is_alive(view.now) && World::is_sampled(node, size) && !has_just_replied(node)
        };
        let polled = nodes.values().filter(polled);
        Some(polled.map(|node| node.seen.key).collect())
    }

    pub(crate) fn start_quorum_check(
        &mut self,
        now: Moment,
        agents: &[MemberKey],
        outbox: &mut Outbox,
    ) {
        self.next_quorum_check = now + QUORUM_CHECK_EVERY;
        // An agent answers an empty request at once.
        let batch = agents.iter().map(|agent| (*agent, Vec::new())).collect();
        let round = self.next_id();
        self.send(now, round, batch, outbox);
    }

    /// Probes the agent of a host that seems to be back. `port_verifier` checks its kubelet's port too.
    pub(crate) fn probe(
        &mut self,
        now: Moment,
        node: &Node,
        port_verifier: Option<MemberKey>,
        outbox: &mut Outbox,
    ) {
        let mut batch = Batch::from([(node.seen.key, Vec::new())]);
        batch.extend(port_verifier.map(|verifier| (verifier, subjects(node))));
        let round = self.next_id();
        self.send(now, round, batch, outbox);
    }

    /// Sends a round, in as many wire rounds as the busiest verifier needs datagrams.
    ///
    /// If too many requests are pending, some verifiers are skipped. They differ each time, or the same nodes would
    /// never get enough witnesses.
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
                    sent_at: now,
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
            node.contact.record_reply(request.sent_at);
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

    /// Records in the node's suspicion what a verifier found when the agent did not answer.
    pub(crate) fn record(
        &mut self,
        now: Moment,
        node: &mut Node,
        request: &Request,
        check: Check<'_>,
    ) {
        if let Some(age) = check.answer.agent_reached {
            node.record_reached(request.sent_at.before(age));
        }
        let Some(suspicion) = &mut node.suspicion else {
            return;
        };
        let Some(findings) = suspicion.findings(request.round, request.verifier) else {
            self.unsolicited += 1;
            return;
        };
        if let Some(response) = findings.add(check) {
            suspicion.record_packet(now, request.sent_at, response);
            node.contact.record_packet(now);
        } else if findings.is_silence() {
            self.accusers_evicted +=
                u64::from(!suspicion.accuse(request.verifier, request.sent_at));
            if !node.marks.is_marking_pods()
                && suspicion.resume_full_rate(request.sent_at, node.profile.round_interval())
            {
                // The Lease may have been renewed between its last read and this silence.
                node.heartbeats.reset_baseline();
            }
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

/// What a verifier is to check of a node.
fn subjects(node: &Node) -> Vec<VerifySubject> {
    let (subject, kubelets) = (node.seen.key, node.seen.kubelets());
    Vec::from_iter(kubelets.map(|kubelet| VerifySubject { subject, kubelet }))
}

/// The suspicions whose round is due. If there is one, those due within [`ROUND_SLACK`] join it.
///
/// If they exceed the `budget`, those that have begun come first, so that some finish. Those that have finished
/// wait for something else, and follow those that have not begun. Nodes whose replicas are marked come after
/// those whose replicas still get traffic, and marked Nodes come last.
fn due_suspicions<'a>(view: &View<'a>, budget: usize, delay: Delay) -> Vec<(Slot, &'a Suspicion)> {
    let nodes = &view.world.nodes;
    let due_by = |time| {
        let suspicion_of = |(slot, node): (Slot, &'a Node)| Some((slot, node.suspicion.as_ref()?));
        let suspicions = nodes.entries().filter_map(suspicion_of);
        suspicions.filter(move |(_, suspicion)| {
            view.verifies(suspicion) && suspicion.next_round_at() <= time
        })
    };
    if budget == 0 || due_by(view.now).next().is_none() {
        return Vec::new();
    }
    let mut due: Vec<_> = due_by(view.now + ROUND_SLACK).collect();
    // A late process would not return to a suspicion that has all its rounds before they expire.
    let finished_yield = due.len() > budget && delay.slowdown() == 1;
    due.sort_by_cached_key(|(slot, suspicion)| {
        let node = &nodes[*slot];
        let has_begun = (1..ROUNDS_KEPT).contains(&suspicion.rounds().count());
        (
            node.is_marked(),
            !node.is_undecided(),
            node.marks.pods().is_some(),
            finished_yield && view.has_all_rounds(node),
            !has_begun,
            suspicion.next_round_at(),
            node.name(),
        )
    });
    due.truncate(budget.min(SUSPICIONS_PER_ROUND_MAX));
    due
}

/// A silent node is verified at its profile's rate. The others only get occasional direct checks.
fn round_interval(view: &View<'_>, node: &Node, suspicion: &Suspicion) -> Duration {
    if node.is_marked() || node.objections.cut_off().is_some() {
        DIRECT_CHECK_INTERVAL
    } else if needs_witnesses(view.now, node, suspicion) {
        silent_interval(view, node)
    } else if may_go_down_soon(view, node) {
        LEFT_CHECK_INTERVAL
    } else {
        DIRECT_CHECK_INTERVAL
    }
}

/// The interval between the rounds of a silent node. Among many suspicions, a mark gets the two rounds that it
/// needs instead of four, and the Nodes that wait for their delay leave room for the others.
fn silent_interval(view: &View<'_>, node: &Node) -> Duration {
    let interval = node.profile.round_interval();
    if view.census.undecided <= MANY_SUSPICIONS {
        interval
    } else if node.marks.is_marking_pods() {
        Duration::from_secs(ALL_NODES_WITHIN_S as u64)
    } else {
        // Twice the interval would pass for a direct check.
        interval * 19 / 10
    }
}

/// Whether a mark may be waiting for the next rounds.
fn needs_witnesses(now: Moment, node: &Node, suspicion: &Suspicion) -> bool {
    let asked_at = suspicion.rounds().next_back().map(Round::asked_at);
    let is_current = |answered_at| !asked_at.is_after(answered_at);
    if suspicion.tls_answered_at().is_some_and(is_current) {
        return false;
    }
    let is_suspect = suspicion.is_accused() || !node.contact.has_left();
    // The Node's mark at the end of its delay needs evidence as recent as the pods' mark did.
    let is_recent =
        now.since(suspicion.fast_since()) < FAST_ROUNDS_FOR || node.marks.is_marking_pods();
    (is_suspect && is_recent) || suspicion.awaits_majority(now)
}

/// Whether the host may follow its agent, in a shutdown or because it runs out of memory.
fn may_go_down_soon(view: &View<'_>, node: &Node) -> bool {
    let just_crashed = node
        .contact
        .heard_at()
        .is_within(view.now, HOST_MAY_FOLLOW_FOR);
    match node.contact.left_at() {
        _ if node.is_shutting_down() => true,
        // In a rollout, the pod is deleted first.
        Some(left_at) => view.now.since(left_at) <= ALL_LEFT_WITHIN && node.requests.is_askable(),
        None => just_crashed && view.census.open <= FEW_SUSPICIONS_MAX,
    }
}

/// Where a turn starts in a list that may be cut short. Steps of the golden ratio spread the starts
/// evenly over a list of any length, so different entries are cut off each time.
fn start_of(turn: usize, len: usize) -> usize {
    /// 2⁶⁴ divided by the golden ratio (Knuth, TAOCP 3, §6.4).
    const STEP: u64 = 0x9E37_79B9_7F4A_7C15;
    let share = u128::from((turn as u64).wrapping_mul(STEP));
    usize::try_from((share * len as u128) >> 64).unwrap_or_default()
}
