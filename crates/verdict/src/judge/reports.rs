//! Inputs from the mesh: failure reports, self-checks, verifiers' answers and membership changes.

use std::time::Duration;

use swimlet_protocol::frame::{AgentAnswer, Check, SUBJECTS_MAX};
use swimlet_protocol::{MemberKey, Moment, NodeName};

use super::Judge;
use crate::constants::{
    AGGREGATORS_MAX, CLAIM_AGE_MAX, HEALTH_COUNTED_MAX, MEMBERS_MAX, OBSERVERS_MAX,
};
use crate::input::{AnswerSeen, Finding, MemberChange, SeenShare};
use crate::output::Output;
use crate::rounds::{self, Request};
use crate::state::{AgentMemory, Node};
use crate::suspicion::Suspicion;

/// How long after a graceful leave an earlier message from the agent may still arrive.
const LEAVE_REORDERING: Duration = Duration::from_secs(1);

impl Judge {
    pub(super) fn on_claim(
        &mut self,
        accuser: MemberKey,
        subject: MemberKey,
        finding: Finding,
        age: Duration,
        health: u8,
    ) {
        self.stats.claims += 1;
        let at = self.now.before(age);
        let Some(name) = self.world.name_of(subject).cloned() else {
            self.stats.claims_unknown += 1;
            return;
        };
        if age > CLAIM_AGE_MAX {
            self.stats.claims_stale += 1;
            return;
        }
        match finding {
            Finding::Answered => {
                if accuser != subject {
                    self.record_answer(&name, at);
                }
            }
            Finding::Missed { silent } => {
                if accuser == subject
                    || health > HEALTH_COUNTED_MAX
                    || self
                        .refutations
                        .distrusts(self.now, accuser, self.census.monitored)
                {
                    self.stats.claims_discredited += 1;
                } else if self.world.host_of(accuser).is_none() {
                    self.stats.claims_unknown += 1;
                } else {
                    self.record_miss(&name, accuser, at, silent);
                }
            }
        }
    }

    fn record_miss(&mut self, name: &NodeName, accuser: MemberKey, at: Moment, silent: Duration) {
        let now = self.now;
        let Some(node) = self.world.nodes.get_mut(name) else {
            return;
        };
        // Failure reports do not count for an agent that left gracefully or never existed.
        if node.agent.left.is_some() || !node.had_agent(now) {
            self.stats.claims_unknown += 1;
            return;
        }
        if node.packet.is_some_and(|packet| packet >= at) || at < node.first_seen {
            self.stats.claims_stale += 1;
            return;
        }
        let since = at.before(silent).max(node.earliest_silence_start());
        let opens = node.suspicion.is_none();
        let case = node.open_case(now);
        if case.host_answered() {
            // The host is known to be up without its agent, so the report adds nothing. Only
            // verifiers check the host itself.
            return;
        }
        if !case.claim(accuser, since) {
            self.stats.accusers_overflow += 1;
        }
        if opens {
            self.on_case_opened(name);
        }
    }

    /// Starts work on a new case: requests the node's observers and brings the next tick forward.
    pub(super) fn on_case_opened(&mut self, name: &NodeName) {
        let Some(node) = self.world.nodes.get(name) else {
            return;
        };
        let subject = node.seen.key;
        if self.leadership.is_leader()
            || self
                .world
                .other_aggregator_hosts(self.config.me)
                .any(|host| host == name)
        {
            self.outbox.push(Output::Observe { subject });
        }
        self.scheduler.tick_soon(self.now);
    }

    pub(super) fn on_self_checks(
        &mut self,
        agent: MemberKey,
        age: Duration,
        kubelet_healthz: Check,
        kubelet_port: Check,
        api: Check,
    ) {
        let at = self.now.before(age);
        if let Some(node) = self.world.by_key_mut(agent)
            && at >= node.first_seen
        {
            node.checks.record(at, kubelet_healthz, kubelet_port, api);
            // A check that has never worked does not fail, but shows no life either.
            let passes = (kubelet_port, api) == (Check::Passing, Check::Passing);
            let alive = passes.then_some(at).or(node.heartbeats.last_heartbeat());
            node.proof.expire(at, alive);
        }
        self.on_heard(agent, age);
    }

    pub(super) fn on_heard(&mut self, member: MemberKey, age: Duration) {
        let at = self.now.before(age);
        if let Some(aggregator) = self.world.aggregators.get_mut(&member) {
            aggregator.heard = aggregator.heard.max(Some(at));
        } else if self.try_record_heard(member, at) {
            // The fast path, which nearly all inputs take.
        } else if let Some(name) = self.world.name_of(member).cloned() {
            self.record_answer(&name, at);
        } else if let Some(memory) = self.unlisted_agent(member) {
            memory.hear(at);
        }
    }

    /// The fast path for an agent that was heard. Returns false and does nothing if that could end
    /// a case, a graceful leave or a queued decision; [`Self::record_answer`] handles those.
    fn try_record_heard(&mut self, agent: MemberKey, at: Moment) -> bool {
        if !self.reverts.is_empty() {
            return false;
        }
        let Some(node) = self.world.by_key_mut(agent) else {
            return false;
        };
        let is_routine = at >= node.first_seen
            && node.agent.left.is_none()
            && node.suspicion.is_none()
            && !node.has_pending_decision();
        if is_routine {
            node.hear(at);
            node.cut_off = None;
        }
        is_routine
    }

    /// Records that the node's agent answered a member at `at`, which ends every earlier silence.
    pub(super) fn record_answer(&mut self, name: &NodeName, at: Moment) {
        let now = self.now;
        let Some(node) = self.world.nodes.get_mut(name) else {
            return;
        };
        if at < node.first_seen {
            return;
        }
        let silent = self.silence_length(name, at);
        let Some(node) = self.world.nodes.get_mut(name) else {
            return;
        };
        if let Some(left) = node.agent.left {
            if at <= left + LEAVE_REORDERING {
                return;
            }
            node.agent.left = None;
        }
        node.hear(at);
        let subject = node.seen.key;
        let case = node.suspicion.as_mut();
        let mut refuted = case.map(|case| case.record_answer(at)).unwrap_or_default();
        if node.silence_confirmed.is_some() {
            // Two hosts confirmed the silence, so its accusers were right.
            refuted.clear();
        }
        let newly_missed = |case: &Suspicion| case.accusers_len() > 0;
        if node.suspicion.as_ref().is_some_and(newly_missed) {
            self.refutations.record(now, &refuted, subject);
            return;
        }
        let closes = node.suspicion.take().is_some();
        if closes {
            node.silence_confirmed = None;
        }
        node.cut_off = None;
        let waits = node.has_pending_decision();
        self.refutations.record(now, &refuted, subject);
        if closes {
            self.scheduler.tick_soon(self.now);
            if let Some(silent) = silent {
                self.silences.note(name, silent);
            }
        }
        self.reverts.dismiss(now, name);
        if waits {
            self.evaluate(name);
        }
    }

    /// How long a missed node had been silent when it answered at `at`.
    fn silence_length(&self, name: &NodeName, at: Moment) -> Option<Duration> {
        let node = self.world.nodes.get(name).filter(|node| node.is_missed())?;
        let began = self.view().silence_began(node, node.suspicion.as_ref()?)?;
        (began < at).then(|| at.since(began))
    }

    pub(super) fn on_member(
        &mut self,
        key: MemberKey,
        change: MemberChange,
        aggregator: bool,
        host: Option<NodeName>,
        heard_age: Option<Duration>,
    ) {
        if aggregator {
            self.on_aggregator(key, change, host);
            return;
        }
        if change == MemberChange::Joined && self.census.open > 0 {
            // The new member may be the only observer that reaches a suspect.
            let missed = |node: &&mut Node| node.suspicion.is_some();
            let missed = self.world.nodes.values_mut().filter(missed);
            missed.for_each(|node| node.observers_old = true);
        }
        let now = self.now;
        let known = heard_age.map(|age| now.before(age));
        let Some(name) = self.world.name_of(key).cloned() else {
            self.on_member_without_node(key, change, known);
            return;
        };
        let Some(node) = self.world.nodes.get_mut(&name) else {
            return;
        };
        match change {
            MemberChange::Joined => {
                node.agent.known = node.agent.known.max(known);
                if node.agent.left.take().is_some() {
                    // The mesh reports the agent as back. Direct checks continue until it is heard.
                    node.agent.known = node.agent.known.max(Some(now));
                }
                if heard_age.is_none() {
                    node.proof.record_restart(now);
                }
            }
            MemberChange::Left => {
                if node.agent.left.is_none() && node.agent.known.is_some() {
                    node.agent.left = Some(now);
                    node.suspicion = None;
                    node.silence_confirmed = None;
                    node.open_case(now);
                    self.on_case_opened(&name);
                }
            }
            // The mesh's conclusion is no evidence. The sweep opens a case for an agent that is not
            // heard.
            MemberChange::Gone => {}
        }
    }

    fn on_member_without_node(
        &mut self,
        key: MemberKey,
        change: MemberChange,
        known: Option<Moment>,
    ) {
        if change == MemberChange::Gone {
            // Forget a member that was never heard, or each deleted Node would leave an entry.
            let unheard = |memory: &AgentMemory| memory.known.is_none();
            if self.world.members.get(&key).is_some_and(unheard) {
                self.world.members.remove(&key);
            }
            return;
        }
        let now = self.now;
        if let Some(memory) = self.unlisted_agent(key) {
            memory.known = memory.known.max(known);
            memory.left = (change == MemberChange::Left).then_some(now);
        }
    }

    fn on_aggregator(&mut self, key: MemberKey, change: MemberChange, host: Option<NodeName>) {
        let now = self.now;
        match change {
            MemberChange::Joined => {
                let known = self.world.aggregators.contains_key(&key);
                if !known && self.world.aggregators.len() >= AGGREGATORS_MAX {
                    self.stats.members_overflow += 1;
                    return;
                }
                let aggregator = self.world.aggregators.entry(key).or_default();
                aggregator.host = host;
                if !known {
                    aggregator.heard = Some(now);
                    // It may have been heard, and stored as an agent, while the mesh considered it
                    // down.
                    self.world.members.remove(&key);
                }
            }
            MemberChange::Left | MemberChange::Gone => {
                if key != self.config.me {
                    let known = self.world.aggregators.remove(&key);
                    self.leadership.forget_view(key);
                    if let Some(known) = known
                        && change == MemberChange::Gone
                    {
                        self.leadership.lose_peer(now, known.host);
                    }
                }
            }
        }
    }

    pub(super) fn on_observers(&mut self, subject: MemberKey, mut observers: Vec<MemberKey>) {
        observers.truncate(OBSERVERS_MAX);
        if let Some(node) = self.world.by_key_mut(subject) {
            if let Some(case) = &mut node.suspicion {
                case.note_observers(&node.observers);
            }
            node.observers = observers;
            node.observers_old = false;
        }
    }

    pub(super) fn on_peer_view(&mut self, aggregator: MemberKey, seen: SeenShare) {
        if self.world.aggregators.contains_key(&aggregator) {
            self.leadership.record_view(self.now, aggregator, seen);
        }
    }

    /// The entry for an agent whose Node has not been listed; `None` if the limit is reached.
    fn unlisted_agent(&mut self, key: MemberKey) -> Option<&mut AgentMemory> {
        let known = self.world.members.contains_key(&key);
        if !known && self.world.members.len() >= MEMBERS_MAX {
            self.stats.members_overflow += 1;
            return None;
        }
        Some(self.world.members.entry(key).or_default())
    }

    pub(super) fn on_verified(
        &mut self,
        verifier: MemberKey,
        round: u32,
        health: u8,
        answers: &[AnswerSeen],
    ) {
        let Some(request) = self.rounds.complete(round, verifier, &mut self.world.nodes) else {
            return;
        };
        for answer in answers.iter().take(SUBJECTS_MAX) {
            self.record_verification(&request, health, answer);
        }
        if answers.is_empty() {
            // One of hundreds of replies to a quorum check.
            self.scheduler.tick_soon(self.now);
        } else {
            self.scheduler.tick_for_awaited(self.now, self.census.open);
        }
    }

    fn record_verification(&mut self, request: &Request, health: u8, answer: &AnswerSeen) {
        let Some(kubelet) = self.rounds.address_of(request, answer) else {
            return;
        };
        let check = rounds::Check {
            answer,
            health,
            own_address: self.world.owns(answer.subject, kubelet),
            needs_baseline: self.switches.baseline,
        };
        let node = self.world.by_key_mut(answer.subject);
        let Some(node) = node.filter(|node| node.suspicion.is_some()) else {
            return;
        };
        if answer.agent == AgentAnswer::Answers {
            let name = node.seen.node.name.clone();
            self.record_answer(&name, self.now);
        } else {
            self.rounds.record(self.now, node, request, check);
        }
    }
}
