//! The time between the mark of a node's replicas and the delayed mark of its Node.
//!
//! The node does not count as marked meanwhile: peers verify it, its kubelet is asked for a
//! heartbeat, and its Lease is read. The Node's mark is a new decision, under all the rules.

use std::time::Duration;

use swimlet_protocol::{Moment, NodeName};

use super::Judge;
use crate::constants::{IN_TREE_GRACE, PROBE_PERIOD};
use crate::evidence::nodes::Slot;
use crate::evidence::state::{Node, PodMark, Write};
use crate::facts::Facts;
use crate::interface::config::Step;
use crate::interface::verdict::Verdict::{AgentMissing, Alive, HeartbeatSilent, Unreachable};
use crate::interface::waiting_pods::{WAITING_POD_DELAY, WaitingPod};
use crate::rules::{self, Ruling, holds};
use crate::time::Happened;

impl Judge {
    /// Returns why a pod lengthens this node's delay to [`WAITING_POD_DELAY`], if one does.
    #[must_use]
    pub fn waiting_pod(&self, node: &NodeName) -> Option<WaitingPod<'_>> {
        let is_shorter = self.configured_delay(self.world.nodes.get(node)?) < WAITING_POD_DELAY;
        self.waiting_pods.on(node).filter(|_| is_shorter)
    }

    /// Returns about how long the Node must still wait, if a decision may mark only its replicas.
    pub(super) fn node_mark_in(
        &self,
        node: &Node,
        facts: &Facts,
        mark: Ruling,
    ) -> Option<Duration> {
        let lease_window = |step| node.profile.timing(step).lease_window;
        let (first, second) = (lease_window(Step::Replicas), lease_window(Step::Node));
        let is_settled = self.is_settled_for_node(node, facts, Some(mark));
        let is_read = (node.heartbeats).has_fresh_read(self.now, second);
        // The first step's waits have passed, so at most the differences remain.
        let waits = [
            self.delay_for(node, facts, mark),
            (!is_settled).then(|| extra_settling(node)),
            (!is_read).then(|| second.saturating_sub(first)),
            self.waits_for_pods(node).then_some(Duration::ZERO),
        ];
        waits.into_iter().flatten().max()
    }

    /// Whether the Node's longer wait after a disruption is over, given that the replicas' is. A node with a
    /// delay waits the difference only once, or disruptions every few seconds would prevent its mark.
    pub(super) fn is_settled_for_node(
        &self,
        node: &Node,
        facts: &Facts,
        ruling: Option<Ruling>,
    ) -> bool {
        let since = node.marks.pods().and_then(|mark| mark.settling_since);
        let has_waited = since.is_some_and(|since| self.now.since(since) >= extra_settling(node));
        (has_waited && self.has_delay(node)) || self.may_write(node, facts, ruling, Step::Node)
    }

    /// Returns what remains of the node's delay for this mark, if anything.
    pub(super) fn delay_for(&self, node: &Node, facts: &Facts, mark: Ruling) -> Option<Duration> {
        let mut delay = self.node_mark_delay(node);
        if mark.is_for_hang() {
            // Even after that time, the Node waits for another rule.
            let failure = facts
                .missing_proof
                .map_or(mark.silence, |it| it.failure.union(mark.silence));
            return Some((delay.max(IN_TREE_GRACE)).saturating_sub(failure.length()));
        }
        let threshold = self.node_threshold(node);
        // Its kubelet has ended its pods, so the host's return would not bring them back.
        if mark.verdict == Unreachable && rules::announced_shutdown(facts) {
            delay = delay.min(threshold);
        }
        // A process pause restarts the evidence. If it restarted the delay too, frequent ones would prevent the mark.
        if let Some(pods) = node.marks.pods()
            && (pods.decision.verdict, mark.verdict) == (Unreachable, Unreachable)
        {
            let served = mark.silence.began().since(delay_began(node, pods));
            delay = delay.min(delay.saturating_sub(served).max(threshold));
        }
        // An older failure of the kubelet can end the delay, but not the threshold of a silent host.
        let is_brief = mark.verdict == Unreachable && !mark.silence.has_lasted(threshold);
        let threshold_left = is_brief.then(|| threshold.saturating_sub(mark.silence.length()));
        holds::node_mark_delay(facts, mark, delay).max(threshold_left)
    }

    fn configured_delay(&self, node: &Node) -> Duration {
        let policy = node.policy.as_ref();
        policy.map_or(self.config.node_mark_delay, |own| own.node_mark_delay)
    }

    fn has_delay(&self, node: &Node) -> bool {
        !self.configured_delay(node).is_zero()
    }

    /// The delay that the settings or one of its pods give the node.
    pub(super) fn requested_delay(&self, node: &Node) -> Duration {
        match self.waiting_pod(node.name()) {
            Some(_) => WAITING_POD_DELAY,
            None => self.configured_delay(node),
        }
    }

    /// No setting shortens the Node's threshold. Proof that ends a configured delay ends it too, because a
    /// machine that is off has no transient outage to outwait.
    fn node_threshold(&self, node: &Node) -> Duration {
        if node.is_proven_off() && self.has_delay(node) {
            return Duration::ZERO;
        }
        node.threshold(Step::Node, self.now)
    }

    fn node_mark_delay(&self, node: &Node) -> Duration {
        let delay = self.requested_delay(node) * u32::from(!node.is_proven_off());
        delay.max(self.node_threshold(node))
    }

    pub(super) fn delay_left(&self, node: &Node, mark: PodMark) -> Duration {
        let grace = IN_TREE_GRACE * u32::from(mark.decision.is_for_hang);
        (delay_began(node, mark) + self.node_mark_delay(node).max(grace)).since(self.now)
    }

    /// Returns a sentence for the node's summary.
    pub(super) fn describe_pod_mark(&self, node: &Node, mark: PodMark) -> String {
        let step = if mark.is_enforced {
            "So far only its replicas may be marked"
        } else {
            "Only its replicas would be marked"
        };
        let left = self.delay_left(node, mark).as_secs_f64().ceil();
        if node.marks.is_marking_all_pods() {
            "All its pods are being marked; the Node waits for them.".to_owned()
        } else if left > 0.0 {
            let pod = self.waiting_pod(&node.seen.node.name);
            let cause = pod.map(|pod| format!(" ({pod})")).unwrap_or_default();
            format!("{step}; the Node follows in {left} s{cause}.")
        } else {
            format!("{step}; the Node's delay has ended.")
        }
    }

    /// Ends a pod mark once the Node is Unknown or the node shows life. Whatever forbids a decision
    /// also forbids further pod writes.
    pub(super) fn review_pod_mark(&mut self, slot: Slot, facts: &Facts, ruling: Option<Ruling>) {
        let node = &self.world.nodes[slot];
        let Some(mark) = node.marks.pods() else {
            return;
        };
        let is_forbidden = (self.rule_against(node, mark.decision, facts, ruling)).is_some();
        let node = &mut self.world.nodes[slot];
        if node.is_unknown() {
            node.marks.end_pod_mark();
        } else if shows_life(node, mark.decision, ruling) {
            node.marks.end_pod_mark();
            // A hang says nothing against witnesses, so it must not delay the marks of a later crash.
            if mark.decision.is_for_hang {
                return;
            }
            node.marks.record_incident(self.now);
            if mark.is_enforced {
                // A live kubelet restores its pods by itself, and no watch shows that here.
                self.count_revert(slot, mark.decision);
            }
        } else if is_forbidden {
            node.marks.stop_marking_pods();
        }
    }
}

/// How much longer than its replicas a Node waits after a disruption.
fn extra_settling(node: &Node) -> Duration {
    let settling = |step| node.profile.timing(step).settling;
    settling(Step::Node).saturating_sub(settling(Step::Replicas))
}

/// When the delay began, as in [`holds::node_mark_delay`].
pub(super) fn delay_began(node: &Node, mark: PodMark) -> Moment {
    let suspected_at = (node.suspected_at()).filter(|_| mark.decision.verdict == Unreachable);
    let earliest = suspected_at.map(|at| at.before(PROBE_PERIOD));
    earliest.at_least(mark.since)
}

/// Whether a heartbeat, a packet from a silent host or a new verdict refutes the mark.
fn shows_life(node: &Node, mark: Write, ruling: Option<Ruling>) -> bool {
    let was_silent = matches!(mark.verdict, Unreachable | HeartbeatSilent);
    node.heartbeats.last_heartbeat().is_after(mark.began)
        || (was_silent && node.contact.packet_at().is_after(mark.at))
        || ruling.is_some_and(|new| new.is_due && matches!(new.verdict, Alive | AgentMissing))
}
