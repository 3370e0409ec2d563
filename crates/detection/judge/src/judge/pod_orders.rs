//! What is to become of each node's pods.
//!
//! | The Node is | Its pods are |
//! | --- | --- |
//! | not Unknown | marked while a decision holds; its replicas are restored once the host is back |
//! | Unknown by swimlet | marked, unless the node has returned and its kubelet may be about to revert the mark |
//! | Unknown by another writer | marked while the leader finds the host silent, once its kubelet has had a chance to object |
//!
//! Each evaluation derives the order from the node's state, so it depends on no event. Followers derive it
//! too, so that a new leader spares the same pods.

use swimlet_protocol::MemberKey;

use super::Judge;
use crate::constants::{IN_TREE_REASON, SPARED_FOR};
use crate::evidence::nodes::Slot;
use crate::evidence::state::{Node, Restore};
use crate::facts::Facts;
use crate::interface::config::Step;
use crate::interface::output::{Output, PodOrder};
use crate::interface::verdict::Verdict;
use crate::rules::Ruling;
use crate::time::Happened;

impl Judge {
    /// Sends the node's order if it has changed.
    pub(super) fn order_pods(&mut self, slot: Slot, facts: &Facts, ruling: Option<Ruling>) {
        let node = &self.world.nodes[slot];
        let has_failed = if node.has_own_unknown() {
            !self.may_revert(node, facts)
        } else if node.is_unknown() {
            // Unless a decision came first, the revert is the kubelet's only chance to object.
            let may_object = node.pod_order != PodOrder::Mark
                && node.marked_by_another_at.is_younger(self.now, SPARED_FOR);
            !may_object && self.confirms_silent_host(node, facts, ruling)
        } else {
            node.marks.pending().is_some() || node.marks.is_marking_pods()
        };
        self.review_restore(slot);
        let node = &mut self.world.nodes[slot];
        let order = match node.restore.order(self.now) {
            _ if has_failed => PodOrder::Mark,
            PodOrder::Restore if !self.config.restores_pods => PodOrder::Leave,
            order => order,
        };
        let output = || Output::Pods {
            node: node.seen.node.clone(),
            order,
        };
        if order != node.pod_order && self.outbox.push(output()) {
            node.pod_order = order;
        }
        if node.pod_order == PodOrder::Leave {
            node.restore = Restore::NotNeeded;
        }
    }

    /// Sends the open cases, if replicas may be marked or restored.
    pub(super) fn report_open_cases(&mut self) {
        let concerns_replicas = |node: &Node| {
            matches!(node.pod_order, PodOrder::Mark | PodOrder::Restore) && !node.is_unknown()
        };
        if self.world.nodes.values().any(concerns_replicas) {
            // A node whose kubelet has failed may have no case.
            let is_open = |node: &&Node| node.case.is_some() || node.pod_order == PodOrder::Mark;
            let open = self.world.nodes.values().filter(is_open);
            let names = open.map(Node::name).cloned().collect();
            self.outbox.push(Output::OpenCases(names));
        }
    }

    pub(super) fn on_agent_started(&mut self, agent: MemberKey) {
        if let Some(slot) = self.world.nodes.slot_by_key(agent)
            && self.world.nodes[slot].pod_order != PodOrder::Leave
        {
            self.world.nodes[slot].restore = Restore::Forbidden;
            self.evaluate(slot);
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
            let brakes = self.brakes();
            brakes.minority || brakes.share || brakes.graded || self.shared_cause().is_some()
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

    /// A restore needs a Ready Node: Kubernetes then marks the pods again if swimlet does not.
    fn review_restore(&mut self, slot: Slot) {
        let (now, node) = (self.now, &mut self.world.nodes[slot]);
        if !self.leadership.is_leader() || !node.is_ready() || node.has_own_unknown() {
            node.restore = Restore::NotNeeded;
        } else if node.case.is_some()
            || node.has_any_mark()
            || !node.is_alive(now)
            || node.checks.kubelet_fails_since().is_some()
        {
            node.restore.void_answer();
        } else if node.restore.advance(now, node.contact.verified_at()) {
            self.rounds.probe(now, &[node.seen.key], &mut self.outbox);
        }
    }
}
