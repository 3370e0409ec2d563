//! Evaluates one node: gathers its facts, applies the rules, and carries out the result.

use std::time::Duration;

use swimlet_protocol::Moment;

use super::Judge;
use super::gate::Gate;
use crate::constants::{
    ECHO_WITHIN, HEARTBEAT_LOOK, LEASE_FRESH, LEASE_READ_INTERVAL, LEASE_READS_MAX,
    RENEWAL_SEEN_WITHIN,
};
use crate::evidence::nodes::Slot;
use crate::evidence::state::Node;
use crate::facts::Facts;
use crate::interface::config::Step;
use crate::interface::table::{Agent, Port};
use crate::interface::verdict::Verdict;
use crate::rules::{self, Basis, Ruling};

/// The interval that reads a Lease only if no read is stored.
const ONCE: Duration = Duration::MAX;

impl Judge {
    pub(super) fn evaluate(&mut self, slot: Slot) {
        self.expire(slot);
        let node = &mut self.world.nodes[slot];
        let suspicion = node.suspicion.as_ref().filter(|_| !node.contact.has_left());
        if suspicion.is_some_and(|suspicion| suspicion.has_lost_only_agent(self.now)) {
            node.lost_only_agent_at = Some(self.now);
        }
        let facts = self.view().facts(&self.world.nodes[slot]);
        if facts.peers.has_lost_agent_and_kubelet {
            self.world.nodes[slot].lost_agent_and_kubelet_at = Some(self.now);
        }
        let ruling = rules::judge(&facts);
        self.reconsider(slot, &facts, ruling);
        self.review_pod_mark(slot, &facts, ruling);
        if let Some(ruling) = ruling {
            self.watch_lease(slot, &facts, ruling);
            if ruling.is_mark() {
                self.try_to_mark(slot, &facts, ruling);
            } else if ruling.is_due {
                self.conclude(slot, &facts, ruling);
            }
        } else {
            self.read_lease(slot, ONCE);
        }
        self.order_pods(slot, &facts, ruling);
    }

    /// Evaluates every node with a queued decision, after a change that concerns all of them.
    pub(super) fn evaluate_pending(&mut self) {
        let is_pending = |node: &Node| node.marks.pending().is_some();
        for slot in self.world.nodes.select(is_pending) {
            self.evaluate(slot);
        }
    }

    pub(super) fn evaluate_if_pending(&mut self, slot: Slot) {
        if self.world.nodes[slot].marks.pending().is_some() {
            self.evaluate(slot);
        }
    }

    /// Gives up a Lease read, a self-check or a write whose result never arrived.
    fn expire(&mut self, slot: Slot) {
        let node = &mut self.world.nodes[slot];
        self.leases.expire(self.now, node);
        node.checks.expire(self.now);
        if node.marks.expire(self.now) {
            self.stats.outcomes_lost += 1;
            self.restart_verification(slot);
        }
    }

    fn try_to_mark(&mut self, slot: Slot, facts: &Facts, mark: Ruling) {
        let gate = self.gate(&self.world.nodes[slot], facts, mark);
        let awaits = self.awaited(&self.world.nodes[slot], facts, mark, gate);
        let node = &mut self.world.nodes[slot];
        node.awaits = awaits;
        match gate {
            Gate::Open => self.decide(slot, facts, mark),
            Gate::MarkPods => (node.marks).mark_all_pods(self.now, node.heartbeats.fingerprint()),
            Gate::Wait => {}
            Gate::Settle => node.marks.await_settling(self.now),
            Gate::Unchanged => node.record_verdict(self.now, mark.verdict, mark.rule),
            Gate::Suppress(rule) => {
                self.read_lease(slot, LEASE_READ_INTERVAL);
                self.publish(slot, (Verdict::Withheld, rule), facts, mark);
            }
            // Among that many, the read before each Node's mark must do.
            Gate::Delay | Gate::AwaitPods if self.census.undecided > LEASE_READS_MAX => {}
            Gate::Delay | Gate::AwaitPods => self.read_lease(slot, LEASE_READ_INTERVAL),
            Gate::AwaitQuorum => {
                if let Some(suspicion) = &mut node.suspicion {
                    suspicion.await_majority(self.now);
                }
                self.read_lease(slot, LEASE_READ_INTERVAL);
            }
            Gate::AwaitRenewal => {
                let overdue_in = node.heartbeats.renewal_overdue_in(self.now);
                self.read_lease(slot, overdue_in.min(LEASE_READ_INTERVAL));
            }
            Gate::ReadLease => self.read_lease(slot, LEASE_FRESH),
        }
    }

    /// Records and publishes a verdict that does not mark the node.
    fn conclude(&mut self, slot: Slot, facts: &Facts, ruling: Ruling) {
        let node = &mut self.world.nodes[slot];
        if ruling.verdict == Verdict::Unverifiable && node.is_marked() {
            // A marked node is verified less often, so it normally lacks witnesses after a pause or
            // a failover. A new leader reports the verdict that its predecessor wrote.
            if let (Some(write), None) = (node.marks.write(), node.last().verdict.reason()) {
                node.record_verdict(self.now, write.verdict, ruling.rule);
            }
            return;
        }
        node.marks.end_unapplied();
        if ruling.verdict == Verdict::MeshCutOff {
            node.objections.refute_witnesses();
        }
        self.publish(slot, (ruling.verdict, ruling.rule), facts, ruling);
    }

    /// Reads the node's Lease as often as its ruling needs.
    fn watch_lease(&mut self, slot: Slot, facts: &Facts, ruling: Ruling) {
        if let Some(interval) = self.lease_interval(&self.world.nodes[slot], facts, ruling) {
            self.read_lease(slot, interval);
        }
        let is_unchecked = ruling.basis == Basis::Peers && facts.peers.cannot_check();
        if facts.is_only_detector && is_unchecked && self.may_read_lease(slot) {
            let (node, outbox) = (&mut self.world.nodes[slot], &mut self.outbox);
            if self.leases.request_for_fallback(self.now, node, outbox) {
                // Nodes that got no read from this budget come first in the next tick.
                self.rounds.advance_turn();
            }
        }
    }

    /// The shortest interval that the node's suspicion, its lack of proof, the last resort or its pods' order asks for.
    fn lease_interval(&self, node: &Node, facts: &Facts, ruling: Ruling) -> Option<Duration> {
        let for_suspicion = if !heartbeats_matter(self.now, node, facts) {
            None
        } else if ruling.needs_silence(facts) || ruling.agent(facts) == Agent::Answers {
            Some(LEASE_READ_INTERVAL)
        } else if (2..=LEASE_READS_MAX).contains(&self.census.failed_recently) {
            // One renewal weakens the evidence against all nodes that failed together. With more of
            // them, the read before each mark is enough to find one.
            Some(node.profile.timing(Step::Replicas).lease_window)
        } else {
            Some(ONCE)
        };
        // An echo usually restores proof of life before a Lease read is needed.
        let lacks_proof = ruling.verdict != Verdict::Unreachable
            && node.can_become_unknown()
            && (facts.missing_proof)
                .is_some_and(|missing_proof| missing_proof.silence.has_lasted(ECHO_WITHIN));
        let for_proof = match node.heartbeats.renews_within(RENEWAL_SEEN_WITHIN) {
            _ if !lacks_proof => None,
            true => Some(LEASE_READ_INTERVAL),
            false => Some(HEARTBEAT_LOOK),
        };
        // A node on hold is read too, so that no alert takes it for silent.
        let is_quiet =
            node.can_become_unknown() && !node.seen.agentless && node.heartbeats.is_quiet(self.now);
        let for_last_resort = is_quiet.then_some(HEARTBEAT_LOOK);
        let awaits_kubelet = node.owes_revert(self.now) || node.marks.is_marked_as_hung();
        let for_pods = awaits_kubelet.then_some(LEASE_READ_INTERVAL);
        [for_suspicion, for_proof, for_last_resort, for_pods]
            .into_iter()
            .flatten()
            .min()
    }

    /// Requests a read of the node's Lease if the last one is older than `interval`.
    fn read_lease(&mut self, slot: Slot, interval: Duration) {
        if self.may_read_lease(slot) {
            let (node, outbox) = (&mut self.world.nodes[slot], &mut self.outbox);
            self.leases.request(self.now, node, interval, outbox);
        }
    }

    /// The leader reads any node's Lease; a follower reads only those of the nodes that it verifies.
    fn may_read_lease(&self, slot: Slot) -> bool {
        let suspicion = self.world.nodes[slot].suspicion.as_ref();
        let is_verified = suspicion.is_some_and(|suspicion| suspicion.hosts_aggregator());
        self.api.works() && (self.leadership.is_leader() || is_verified)
    }
}

/// Heartbeats do not matter if the kubelet's port answers, or if the agent only left gracefully.
fn heartbeats_matter(now: Moment, node: &Node, facts: &Facts) -> bool {
    match &node.suspicion {
        Some(_) if facts.peers.port == Port::AnswersTls => false,
        Some(suspicion) => suspicion.is_accused() || suspicion.dead_port_since().is_some(),
        None if node.contact.heard_at().is_none() => false,
        None => node.checks.is_failing() || node.heartbeats.status_is_overdue(now),
    }
}

#[cfg(test)]
mod tests;
