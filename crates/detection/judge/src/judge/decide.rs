//! Emits and withdraws decisions.
//!
//! Whatever forbids a decision also forbids its write. The writer keeps the newest decision about a
//! node, so the judge withdraws one by sending a decision that writes nothing.

use super::Judge;
use crate::constants::{AGENT_STARTS_WITHIN, IN_TREE_GRACE};
use crate::evidence::nodes::Slot;
use crate::evidence::state::{Node, Write, WriteState};
use crate::facts::{Facts, Reachability};
use crate::interface::evidence::Evidence;
use crate::interface::output::{Decision, Notice, Output};
use crate::interface::verdict::{Rule, Verdict};
use crate::rules::Ruling;

impl Judge {
    /// Emits a decision to mark the node.
    pub(super) fn decide(&mut self, slot: Slot, facts: &Facts, mark: Ruling) {
        let (now, node) = (self.now, &self.world.nodes[slot]);
        // Each decision gets a new number, so that a withdrawn decision's outcome cannot be
        // mistaken for its successor's.
        let decision_id = self.stats.decisions_written + 1;
        let evidence = self.evidence(node, facts, mark);
        let had_grace = (facts.missing_proof)
            .is_some_and(|missing_proof| missing_proof.silence.has_lasted(IN_TREE_GRACE));
        let is_stuck = (node.marks.pods()).is_some_and(|mark| mark.stuck_since.is_some());
        let decision = Decision {
            is_overdue: had_grace && (node.marks.write().is_some() || is_stuck),
            decision_id,
            node_mark_in: self.node_mark_in(node, facts, mark),
            ..decision(node, (mark.verdict, mark.rule), evidence)
        };
        if !self.emit(slot, decision) {
            return;
        }
        self.stats.decisions_written = decision_id;
        self.census.marked += 1;
        let node = &mut self.world.nodes[slot];
        if node.marks.pods().is_none() {
            self.breakers.pools.add_mark(node);
        }
        if mark.is_for_hang() {
            self.world.hang_marks.insert(node.seen.key, now);
        }
        node.marks.decide(Write {
            decision_id,
            verdict: mark.verdict,
            is_for_hang: mark.is_for_hang(),
            began: mark.silence.began(),
            lease: node.heartbeats.fingerprint(),
            at: now,
            state: WriteState::Pending,
        });
    }

    /// Emits a verdict that marks nothing if it has changed, with a notice if operators need one.
    pub(super) fn publish(
        &mut self,
        slot: Slot,
        new: (Verdict, Rule),
        facts: &Facts,
        ruling: Ruling,
    ) {
        let (node, (verdict, rule)) = (&self.world.nodes[slot], new);
        let last = node.last();
        if last.verdict == verdict && (verdict != Verdict::Withheld || last.rule == rule) {
            return self.report_late_agent(slot);
        }
        // Every node starts as Unmonitored, so its change to Alive is not reported.
        let is_first_answer = last.verdict == Verdict::Unmonitored && verdict == Verdict::Alive;
        if is_first_answer || !self.leadership.is_leader() {
            return self.world.nodes[slot].record_verdict(self.now, verdict, rule);
        }
        let decision = decision(node, new, self.evidence(node, facts, ruling));
        // After a boot, the kubelet answers before it has started the agent.
        let is_booting = verdict == Verdict::AgentMissing
            && (last.verdict == Verdict::Withheld
                || node.was_down_since(self.now.before(AGENT_STARTS_WITHIN)));
        // The failure of a Node that is being removed needs no operator.
        let needs_operator = !node.seen.deleting;
        if needs_operator && !is_booting {
            self.outbox.notify(notice(&decision));
        }
        if self.emit(slot, decision) && needs_operator && is_booting {
            self.world.nodes[slot].agent_notice_at = Some(self.now + AGENT_STARTS_WITHIN);
        }
    }

    /// Tells operators of an agent that has not started after its host's return.
    fn report_late_agent(&mut self, slot: Slot) {
        let node = &mut self.world.nodes[slot];
        let is_due = node.agent_notice_at.take_if(|at| *at <= self.now).is_some();
        if is_due && self.leadership.is_leader() {
            let node = node.name().clone();
            self.outbox.notify([Notice::AgentMissing { node }]);
        }
    }

    /// Withdraws the node's queued decision if the judge would not make it now.
    pub(super) fn reconsider(&mut self, slot: Slot, facts: &Facts, ruling: Option<Ruling>) {
        let node = &self.world.nodes[slot];
        let Some(queued) = node.marks.pending() else {
            return;
        };
        let is_cleared = ruling.is_some_and(|ruling| ruling.is_due && !ruling.is_mark());
        if is_cleared && self.leadership.is_leader() {
            // The leader publishes the new verdict next, which replaces the queued decision.
            self.world.nodes[slot].marks.abandon(self.now);
        } else if let Some(rule) = self.rule_against(node, queued, facts, ruling) {
            let evidence = ruling.map(|ruling| self.evidence(node, facts, ruling));
            self.withdraw(slot, rule, evidence);
        }
    }

    /// Withdraws the node's queued decision, if it has one.
    pub(super) fn withdraw(&mut self, slot: Slot, rule: Rule, evidence: Option<Evidence>) {
        let node = &self.world.nodes[slot];
        if node.marks.pending().is_none() {
            return;
        }
        let empty =
            || self.peers_evidence(node, &self.view().unverified(node, Reachability::TooEarly));
        let evidence = evidence.unwrap_or_else(empty);
        let decision = decision(node, (Verdict::Withheld, rule), evidence);
        let notice = notice(&decision);
        if self.emit(slot, decision) {
            self.outbox.notify(notice);
            self.stats.voided += 1;
            let node = &mut self.world.nodes[slot];
            node.marks.abandon(self.now);
            if let Some(suspicion) = &mut node.suspicion {
                // The node was verified at the slow rate while the decision was queued.
                suspicion.verify_by(self.now);
            }
        }
    }

    /// Restarts verification after a decision was not applied. A decision is never replayed.
    pub(super) fn restart_verification(&mut self, slot: Slot) {
        self.stats.voided += 1;
        self.world.nodes[slot].restart_rounds(self.now);
    }

    /// Returns false if the outbox is full. The next tick then tries again.
    fn emit(&mut self, slot: Slot, decision: Decision) -> bool {
        let (verdict, rule) = (decision.verdict, decision.rule);
        let is_queued = self.outbox.push(Output::Decide(Box::new(decision)));
        if is_queued {
            self.world.nodes[slot].record_verdict(self.now, verdict, rule);
        }
        is_queued
    }
}

/// A decision with the ID of the node's current write.
fn decision(node: &Node, (verdict, rule): (Verdict, Rule), evidence: Evidence) -> Decision {
    Decision {
        node: node.seen.node.clone(),
        decision_id: node.marks.write().map_or(0, |write| write.decision_id),
        verdict,
        evidence,
        rule,
        node_mark_in: None,
        policy: node.policy.as_deref().cloned(),
        is_overdue: false,
    }
}

/// The notice for operators that a decision needs, if any.
fn notice(decision: &Decision) -> Option<Notice> {
    let (node, rule) = (decision.node.name.clone(), decision.rule);
    match decision.verdict {
        Verdict::AgentMissing => Some(Notice::AgentMissing { node }),
        Verdict::MeshCutOff => Some(Notice::MeshCutOff { node }),
        Verdict::Unverifiable => Some(Notice::Unverifiable {
            node,
            witnesses: decision.evidence.witnesses.len(),
            need: decision.evidence.need,
        }),
        Verdict::Withheld if rule != Rule::Overtaken => Some(Notice::Withheld { node, rule }),
        _ => None,
    }
}
