//! The time between the mark of a node's pods and the delayed mark of its Node.
//!
//! The node does not count as marked meanwhile: peers verify it, its kubelet is asked for a
//! heartbeat, and its Lease is read. The Node's mark is a new decision, under all the rules.

use std::sync::Arc;
use std::time::Duration;

use swimlet_protocol::{Moment, NodeName};

use super::Judge;
use crate::facts::Facts;
use crate::node::NodeRef;
use crate::nodes::Slot;
use crate::rules::Ruling;
use crate::state::{Node, PodMark, Write};
use crate::time::Happened;
use crate::verdict::Verdict::{AgentMissing, Alive, HeartbeatSilent, Unreachable};
use crate::waiting_pods::{WAITING_POD_DELAY, WaitingPod, WaitingPods};

impl Judge {
    /// Returns whether pods may still be marked on the latest decision about this Node, although the
    /// Node is not Unknown. After a `false`, the judge decides again before more pods are marked.
    #[must_use]
    pub fn confirms_pod_mark(&self, node: &NodeRef) -> bool {
        let node = self.world.nodes.find(node);
        node.is_some_and(|node| node.marks.is_marking_pods() || node.marks.pending().is_some())
    }

    /// Replaces the pods that delay their Node's mark; there are none until the first call. Like
    /// [`Self::handle`], it may produce outputs. It also applies to delays that have begun.
    pub fn set_waiting_pods(&mut self, now: Moment, pods: Arc<WaitingPods>) {
        self.step(now, None, |judge| judge.waiting_pods = pods);
    }

    /// Returns why a pod gives this node a delay of at least [`WAITING_POD_DELAY`], if one does.
    #[must_use]
    pub fn waiting_pod(&self, node: &NodeName) -> Option<WaitingPod<'_>> {
        self.waiting_pods.on(node)
    }

    pub(super) fn node_mark_delay(&self, node: &Node) -> Duration {
        if node.is_proven_off() {
            return Duration::ZERO;
        }
        let policy = node.policy.as_ref();
        let configured = policy.map_or(self.config.node_mark_delay, |own| own.node_mark_delay);
        match self.waiting_pod(&node.seen.node.name) {
            Some(_) => configured.max(WAITING_POD_DELAY),
            None => configured,
        }
    }

    pub(super) fn delay_left(&self, node: &Node, mark: PodMark) -> Duration {
        (mark.decision.began + self.node_mark_delay(node)).since(self.now)
    }

    /// Returns a sentence for the node's summary.
    pub(super) fn describe_pod_mark(&self, node: &Node, mark: PodMark) -> String {
        let are = if mark.is_enforced { "are" } else { "would be" };
        let left = self.delay_left(node, mark).as_secs_f64().ceil();
        if left > 0.0 {
            let pod = self.waiting_pod(&node.seen.node.name);
            let cause = pod.map(|pod| format!(" ({pod})")).unwrap_or_default();
            format!("Only its pods {are} marked; the Node follows in {left} s{cause}.")
        } else {
            format!("Only its pods {are} marked; the Node's delay has ended.")
        }
    }

    /// Ends a pod mark once the Node is Unknown or the node shows life. Whatever forbids a decision
    /// also forbids further pod writes.
    pub(super) fn review_pod_mark(&mut self, slot: Slot, facts: &Facts, ruling: Option<Ruling>) {
        let node = &self.world.nodes[slot];
        let Some(mark) = node.marks.pods() else {
            return;
        };
        let verdict = mark.decision.verdict;
        let is_forbidden = self.rule_against(node, verdict, facts, ruling).is_some();
        let node = &mut self.world.nodes[slot];
        if node.is_unknown() {
            node.marks.end_pod_mark();
        } else if shows_life(node, mark.decision, ruling) {
            node.marks.end_pod_mark();
            node.marks.record_episode(self.now);
            if mark.is_enforced {
                // A live kubelet restores its pods by itself, and no watch shows that here.
                self.count_revert(slot, mark.decision);
            }
        } else if is_forbidden {
            node.marks.stop_marking_pods();
        }
    }
}

/// Whether a heartbeat, a packet from a silent host or a new verdict refutes the mark.
fn shows_life(node: &Node, mark: Write, ruling: Option<Ruling>) -> bool {
    let was_silent = matches!(mark.verdict, Unreachable | HeartbeatSilent);
    node.heartbeats.last_heartbeat().is_after(mark.began)
        || (was_silent && node.contact.packet_at().is_after(mark.at))
        || ruling.is_some_and(|new| new.is_due && matches!(new.verdict, Alive | AgentMissing))
}
