//! What is to become of each node's pods.
//!
//! | The Node is | Its pods are |
//! | --- | --- |
//! | not Unknown | marked while a decision holds, first the replicas and then all; restored once the host is back |
//! | Unknown by swimlet | marked, unless the node has returned and its kubelet may be about to revert the mark |
//! | Unknown by another writer | marked while the leader finds the host silent, once its kubelet has had a chance to object |
//!
//! No pod is marked for 22 s after a sign that its kubelet is reverting marks.
//!
//! Each evaluation derives the order from the node's state, so it depends on no event. Followers derive it
//! too, so that a new leader spares the same pods.

use swimlet_protocol::MemberKey;

use super::Judge;
use super::pod_mark::delay_began;
use crate::constants::{IN_TREE_MARKS_WITHIN, IN_TREE_REASON, RESTORE_WITHIN, SPARED_FOR};
use crate::evidence::nodes::Slot;
use crate::evidence::state::{Node, PodMark, Progress, Restore};
use crate::facts::Facts;
use crate::interface::config::Step;
use crate::interface::node::NodeRef;
use crate::interface::output::Output;
use crate::interface::pods::{OrderBasis, PodOrder, PodReport};
use crate::interface::verdict::Verdict;
use crate::rules::Ruling;
use crate::time::Happened;

impl Judge {
    /// Sends the node's order if it has changed.
    pub(super) fn order_pods(&mut self, slot: Slot, facts: &Facts, ruling: Option<Ruling>) {
        let marks = self.order_to_mark(&self.world.nodes[slot], facts, ruling);
        self.review_reverts(slot, marks);
        self.review_restore(slot);
        let node = &self.world.nodes[slot];
        let order = match (marks, node.restore.order(self.now)) {
            (Some(_), _) if node.are_pods_spared(self.now) => PodOrder::Wait,
            (Some(order), _) => order,
            (None, PodOrder::Restore) if !self.config.restores_pods => PodOrder::Leave,
            (None, order) => order,
        };
        self.send_order(slot, order);
        let node = &mut self.world.nodes[slot];
        if node.pod_order == PodOrder::Leave {
            node.restore = Restore::NotNeeded;
        }
    }

    /// Returns which pods are to be marked, if the node has failed.
    fn order_to_mark(
        &self,
        node: &Node,
        facts: &Facts,
        ruling: Option<Ruling>,
    ) -> Option<PodOrder> {
        if node.has_own_unknown() {
            return (!self.may_revert(node, facts)).then_some(PodOrder::MarkRemaining);
        }
        if node.is_unknown() {
            // Unless a decision came first, the revert is the kubelet's only chance to object.
            let may_object = !node.pod_order.marks()
                && node.marked_by_another_at.is_younger(self.now, SPARED_FOR);
            let has_failed = !may_object && self.confirms_silent_host(node, facts, ruling);
            return has_failed.then_some(PodOrder::MarkRemaining);
        }
        let mark = (node.marks.pods()).filter(|mark| mark.is_current && mark.is_enforced)?;
        Some(match mark.progress {
            Progress::Replicas => PodOrder::MarkReplicas,
            Progress::MarkingAll { .. } | Progress::AllMarked => PodOrder::MarkAll,
        })
    }

    fn send_order(&mut self, slot: Slot, order: PodOrder) {
        let node = &mut self.world.nodes[slot];
        if order == node.pod_order {
            return;
        }
        let mark = node.marks.pods();
        let failed_at = |mark: PodMark| node.suspected_at().at_least(delay_began(node, mark));
        let basis = OrderBasis {
            ready: node.seen.ready.clone(),
            lease: mark.and_then(|mark| mark.decision.lease),
            is_agentless: node.seen.agentless,
            was_draining: mark.is_some_and(|mark| node.was_draining_at(failed_at(mark))),
            agent_known_for: self.now.since(node.agent_known_since),
        };
        let output = Output::Pods {
            node: node.seen.node.clone(),
            order,
            basis: Box::new(basis),
        };
        if self.outbox.push(output) {
            node.pod_order = order;
        }
    }

    /// Sends the names of the suspected and failed nodes, if pods under a Ready Node may be written.
    pub(super) fn report_suspects(&mut self) {
        use PodOrder::{Leave, MarkAll, MarkReplicas, Restore};
        let is_writing = |node: &Node| matches!(node.pod_order, MarkReplicas | MarkAll | Restore);
        if self.world.nodes.values().any(is_writing) {
            // A node whose kubelet has failed may have no suspicion, and the slices may not show its marks yet.
            let is_open = |node: &&Node| {
                node.suspicion.is_some()
                    || node.has_any_mark()
                    || node.is_unknown()
                    || !matches!(node.pod_order, Leave | Restore)
            };
            let open = self.world.nodes.values().filter(is_open);
            let names = open.map(Node::name).cloned().collect();
            self.outbox.push(Output::SuspectedNodes(names));
        }
    }

    pub(super) fn on_pod_report(&mut self, node: &NodeRef, report: PodReport) {
        let Some(slot) = self.world.nodes.slot(node) else {
            return;
        };
        let (now, node) = (self.now, &mut self.world.nodes[slot]);
        node.marks.record_pod_report(now, report);
        match report {
            PodReport::AllMarked | PodReport::Stuck { .. } => self.pods_reported_at = Some(now),
            PodReport::Restored => node.restore.record_restore(now),
            PodReport::Reverted if node.pod_order.marks() => {
                node.reverting_at = Some(now);
                self.send_order(slot, PodOrder::Wait);
            }
            PodReport::Reverted => {}
        }
        self.scheduler.tick_for_awaited(now, self.census.open);
    }

    pub(super) fn on_agent_started(&mut self, agent: MemberKey) {
        let Some(slot) = self.world.nodes.slot_by_key(agent) else {
            return;
        };
        let node = &mut self.world.nodes[slot];
        node.agent_known_since = self.now;
        if node.pod_order != PodOrder::Leave || node.restore != Restore::NotNeeded {
            node.restore = Restore::Forbidden;
            self.evaluate(slot);
        }
    }

    /// Lets a new leader restore what its predecessor may have marked: the pods of each node whose agent has
    /// been missed recently, if that process was known before.
    pub(super) fn inherit_marks(&mut self) {
        for node in self.world.nodes.values_mut() {
            let missed_at = node.agent_vanished_at;
            let is_recent = missed_at.is_within(self.now, IN_TREE_MARKS_WITHIN + RESTORE_WITHIN);
            if missed_at.is_after(node.agent_known_since) && (is_recent || node.suspicion.is_some())
            {
                node.restore.record_mark();
            }
        }
    }

    /// Starts the kubelet's time to revert when its host returns under swimlet's Unknown. Ends that time once the
    /// node has no mark left, because another failure then needs new evidence.
    fn review_reverts(&mut self, slot: Slot, marks: Option<PodOrder>) {
        let node = &mut self.world.nodes[slot];
        if node.has_own_unknown() && node.pod_order.marks() && marks.is_none() {
            (node.reverting_at, node.outage_ended_at) = (Some(self.now), None);
        } else if !node.is_unknown() && !node.has_own_unknown() && node.marks.pods().is_none() {
            (node.reverting_at, node.outage_ended_at) = (None, None);
        }
    }

    /// Whether the leader's own evidence shows a silent host, under whatever condition. A tripped circuit
    /// breaker casts doubt on that, unless Kubernetes has found that the heartbeats stopped too.
    pub(super) fn confirms_silent_host(
        &self,
        node: &Node,
        facts: &Facts,
        ruling: Option<Ruling>,
    ) -> bool {
        let is_restricted = || {
            let breakers = self.breakers();
            breakers.quorum
                || breakers.pool_limit
                || breakers.zone_confirmation
                || self.shared_cause().is_some()
        };
        let ready = node.seen.ready.as_ref();
        ruling.is_some_and(|ruling| ruling.is_due && ruling.verdict == Verdict::Unreachable)
            && self.may_write(node, facts, ruling, Step::Replicas)
            && (ready.is_some_and(|ready| ready.reason == IN_TREE_REASON) || !is_restricted())
    }

    /// Whether the kubelet of a marked Node may be running. Kubernetes marks no pods under swimlet's Unknown,
    /// so a host that answers does not spare them for ever.
    fn may_revert(&self, node: &Node, facts: &Facts) -> bool {
        let kubelet_fails = facts.missing_proof.is_some() || facts.kubelet.missed_renewal;
        node.back_since()
            .is_some_and(|since| !kubelet_fails || self.now.since(since) < SPARED_FOR)
    }

    /// A restore needs a Ready Node: Kubernetes then marks the pods again if swimlet does not. After a pause of over
    /// 30 s, a kubelet may report `Ready=False` until it has checked its runtime again.
    fn review_restore(&mut self, slot: Slot) {
        let may_hang = self.may_still_hang(&self.world.nodes[slot]);
        let (now, node) = (self.now, &mut self.world.nodes[slot]);
        let mut verified_at = node.contact.verified_at();
        if may_hang {
            verified_at = verified_at.min(node.contact.kubelet_verified_at());
        }
        if !self.leadership.is_leader() || node.is_unknown() || node.has_own_unknown() {
            node.restore = Restore::NotNeeded;
        } else if node.suspicion.is_some()
            || !node.is_ready()
            // A mark for a hang lasts until the kubelet answers, which the probe may show.
            || (node.has_any_mark() && !node.marks.is_marked_as_hung())
            || !node.is_alive(now)
            || node.checks.kubelet_fails_since().is_some()
        {
            node.restore.void_answer();
        } else if node.restore.advance(now, verified_at) {
            let port_verifier = may_hang.then_some(self.config.me);
            (self.rounds).probe(now, node, port_verifier, &mut self.outbox);
        }
    }

    /// Whether its kubelet owes an echo, and this leader or an earlier one may have marked its pods for a hang.
    /// The agent of such a host may run now and then, so the kubelet's port must answer too.
    fn may_still_hang(&self, node: &Node) -> bool {
        node.requests.open_since().is_some_and(|asked_at| {
            self.world.hang_marks.contains_key(&node.seen.key)
                || self.leadership.elected_at().is_after(asked_at)
        })
    }
}
