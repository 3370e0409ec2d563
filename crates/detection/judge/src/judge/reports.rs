//! Inputs from the mesh: failure reports, self-checks, verifiers' answers and membership changes.

use std::time::Duration;

use swimlet_protocol::{AgentAnswer, Check, MemberKey, Moment, NodeName, PortAnswer, SUBJECTS_MAX};

use super::Judge;
use crate::asking::rounds::Request;
use crate::constants::{
    AGGREGATORS_MAX, HEALTH_COUNTED_MAX, MEMBERS_MAX, OBSERVERS_MAX, REPORT_AGE_MAX,
};
use crate::evidence::nodes::Slot;
use crate::evidence::state::Contact;
use crate::evidence::suspicion::{self, Suspicion};
use crate::evidence::world::Aggregator;
use crate::interface::input::{AnswerSeen, Finding, MemberChange, SeenShare};
use crate::interface::output::Output;
use crate::time::Happened;

/// How long after a graceful leave an earlier message from the agent may still arrive.
const LEAVE_REORDERING: Duration = Duration::from_secs(1);

impl Judge {
    pub(super) fn on_failure_report(
        &mut self,
        accuser: MemberKey,
        subject: MemberKey,
        finding: Finding,
        age: Duration,
        health: u8,
    ) {
        self.stats.reports += 1;
        let (now, at) = (self.now, self.now.before(age));
        let Some(slot) = self.world.nodes.slot_by_key(subject) else {
            self.stats.reports_unknown += 1;
            return;
        };
        let is_discredited = accuser == subject
            || health > HEALTH_COUNTED_MAX
            || (self.refutations).distrusts(now, accuser, self.census.monitored);
        match finding {
            _ if age > REPORT_AGE_MAX => self.stats.reports_stale += 1,
            Finding::Answered if accuser == subject => {}
            Finding::Answered => self.record_answer(slot, at),
            Finding::Missed { .. } if is_discredited => self.stats.reports_discredited += 1,
            Finding::Missed { silent } => self.record_miss(slot, accuser, at, silent),
        }
    }

    fn record_miss(&mut self, slot: Slot, accuser: MemberKey, at: Moment, silent: Duration) {
        let node = &self.world.nodes[slot];
        let should_answer = node.had_agent(self.now) && !node.contact.has_left();
        let has_answered = node.contact.packet_at().is_some_and(|packet| packet >= at);
        if !should_answer || self.world.host_of(accuser).is_none() {
            self.stats.reports_unknown += 1;
        } else if has_answered || at < node.first_seen_at() {
            self.stats.reports_stale += 1;
        } else {
            let since = at.before(silent).max(node.earliest_silence_start());
            let suspicion = self.open_suspicion(slot);
            // Observers probe only the agent, which adds nothing once the host is known to be up without it.
            if !suspicion.host_answered() && !suspicion.record_report(accuser, since) {
                self.stats.accusers_overflow += 1;
            }
        }
    }

    /// Returns the node's suspicion. For a new one, it requests the observers and brings the next tick forward.
    pub(super) fn open_suspicion(&mut self, slot: Slot) -> &mut Suspicion {
        let node = &self.world.nodes[slot];
        if node.suspicion.is_none() {
            let mut hosts = self.world.other_aggregator_hosts(self.config.me);
            if self.leadership.is_leader() || hosts.any(|host| host == node.name()) {
                let subject = node.seen.key;
                self.outbox.push(Output::Observe { subject });
            }
            self.scheduler.tick_soon(self.now);
        }
        self.world.nodes[slot].open_suspicion(self.now)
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
        if let Some(node) = self.world.nodes.by_key_mut(agent)
            && at >= node.first_seen_at()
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
            aggregator.heard_at = Some(aggregator.heard_at.at_least(at));
        } else if let Some(slot) = self.world.nodes.slot_by_key(member) {
            self.record_answer(slot, at);
        } else if let Some(contact) = self.unlisted_agent(member) {
            contact.hear(at);
        }
    }

    /// Records that the node's agent answered a member at `at`, which ends every earlier silence.
    fn record_answer(&mut self, slot: Slot, at: Moment) {
        let node = &self.world.nodes[slot];
        if at < node.first_seen_at() || node.contact.left_at().is_within(at, LEAVE_REORDERING) {
            return;
        }
        let had_suspicion = node.suspicion.is_some();
        let began = node.is_missed().then(|| self.view().silence_began(node));
        let node = &mut self.world.nodes[slot];
        let refuted = node.hear(at);
        self.refutations.record(self.now, &refuted, node.seen.key);
        if node.suspicion.is_some() {
            return;
        }
        if had_suspicion {
            self.scheduler.tick_soon(self.now);
        }
        if let Some(began) = began.flatten() {
            self.silences.note(node.name(), at.since(began));
        }
        self.reverts.dismiss(self.now, node.name());
        self.evaluate_if_pending(slot);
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
            return self.on_aggregator(key, change, host);
        }
        self.has_new_members |= change == MemberChange::Joined && self.census.open > 0;
        let heard_at = heard_age.map(|age| self.now.before(age));
        let Some(slot) = self.world.nodes.slot_by_key(key) else {
            return self.on_unlisted(key, change, heard_at);
        };
        let node = &mut self.world.nodes[slot];
        match change {
            MemberChange::Joined => {
                node.contact.remember(heard_at);
                if node.contact.rejoin() {
                    // The mesh reports the agent as back. Direct checks continue until it is heard.
                    node.contact.remember(Some(self.now));
                }
                if heard_age.is_none() {
                    node.proof.record_restart(self.now);
                    // The host may have rebooted before its failure was confirmed.
                    if let Some(at) = node.agent_vanished_at.filter(|_| node.control_plane) {
                        self.echoes.lose_api_server(at);
                    }
                }
            }
            MemberChange::Left if !node.contact.has_left() && node.contact.is_known() => {
                node.contact.leave(self.now);
                node.suspicion = None;
                self.open_suspicion(slot);
            }
            // The mesh's conclusion is no evidence. The sweep opens a suspicion for an agent that is not
            // heard.
            MemberChange::Left | MemberChange::Gone => {}
        }
    }

    fn on_unlisted(&mut self, key: MemberKey, change: MemberChange, heard_at: Option<Moment>) {
        let now = self.now;
        if change == MemberChange::Gone {
            // Forget a member that was never heard, or each deleted Node would leave an entry.
            if !self.world.members.get(&key).is_some_and(Contact::is_known) {
                self.world.members.remove(&key);
            }
        } else if let Some(contact) = self.unlisted_agent(key) {
            contact.remember(heard_at);
            contact.rejoin();
            if change == MemberChange::Left {
                contact.leave(now);
            }
        }
    }

    fn on_aggregator(&mut self, key: MemberKey, change: MemberChange, host: Option<NodeName>) {
        let aggregators = &mut self.world.aggregators;
        if change != MemberChange::Joined {
            if key != self.config.me
                && let Some(known) = aggregators.remove(&key)
            {
                self.leadership.forget_view(key);
                if change == MemberChange::Gone {
                    self.leadership.lose_peer(self.now, known.host);
                }
            }
        } else if let Some(known) = aggregators.get_mut(&key) {
            known.host = host;
        } else if aggregators.len() >= AGGREGATORS_MAX {
            self.stats.members_overflow += 1;
        } else {
            let heard_at = Some(self.now);
            aggregators.insert(key, Aggregator { host, heard_at });
            // It may have been heard, and stored as an agent, while the mesh considered it down.
            self.world.members.remove(&key);
        }
    }

    pub(super) fn on_observers(&mut self, subject: MemberKey, mut observers: Vec<MemberKey>) {
        observers.truncate(OBSERVERS_MAX);
        if let Some(node) = self.world.nodes.by_key_mut(subject) {
            if let Some(suspicion) = &mut node.suspicion {
                suspicion.note_observers(&node.observers.members);
            }
            node.observers.members = observers;
            node.observers.is_stale = false;
        }
    }

    pub(super) fn on_peer_view(&mut self, aggregator: MemberKey, seen: SeenShare) {
        if self.world.aggregators.contains_key(&aggregator) {
            self.leadership.record_view(self.now, aggregator, seen);
        }
    }

    /// The entry for an agent whose Node has not been listed; `None` if the limit is reached.
    fn unlisted_agent(&mut self, key: MemberKey) -> Option<&mut Contact> {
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
        let kubelet = self.rounds.address_of(request, answer);
        let slot = self.world.nodes.slot_by_key(answer.subject);
        let (Some(kubelet), Some(slot)) = (kubelet, slot) else {
            return;
        };
        let node = &mut self.world.nodes[slot];
        if let PortAnswer::Tls { .. } = answer.port {
            node.contact.record_kubelet_reply(request.sent_at);
        }
        if node.suspicion.is_none() {
            return;
        }
        if answer.agent == AgentAnswer::Answers {
            return self.record_answer(slot, self.now);
        }
        let check = suspicion::Check {
            answer,
            health,
            is_own_address: self.world.owns(&self.world.nodes[slot], kubelet),
            switches: self.switches,
        };
        let node = &mut self.world.nodes[slot];
        self.rounds.record(self.now, node, request, check);
        if node.suspicion.as_ref().and_then(Suspicion::tls_answered_at) == Some(self.now) {
            // The node is not cut off from its peers, although its agent may take minutes to start.
            node.objections.trust_witnesses();
            self.reverts.dismiss(self.now, node.name());
        }
    }
}
