//! Proof that a machine is off, which ends its node mark delay. It is no evidence of a failure: the
//! Node's mark still needs every rule.

use swimlet_protocol::{Moment, NodeName};

use super::Judge;
use crate::evidence::state::{Node, PodMark};
use crate::interface::node::NodeRef;
use crate::interface::verdict::Verdict;
use crate::rules;

impl Judge {
    /// Returns the unreachable nodes whose pods are marked, and whose delay such proof would end.
    pub fn delayed_nodes(&self) -> impl Iterator<Item = &NodeName> {
        let is_delayed = |node: &&Node| {
            let waits = |mark: PodMark| {
                mark.is_enforced
                    && mark.is_current
                    && mark.decision.verdict == Verdict::Unreachable
                    && !self.delay_left(node, mark).is_zero()
            };
            node.marks.pods().is_some_and(waits) && !self.requested_delay(node).is_zero()
        };
        self.world.nodes.values().filter(is_delayed).map(Node::name)
    }

    pub(super) fn on_proven_off(&mut self, node: &NodeRef, read_at: Moment) {
        if self.leadership.is_leader()
            && self.is_unreachable_since(node, read_at)
            && let Some(known) = self.world.nodes.get_mut(&node.name)
        {
            known.prove_off(read_at);
            self.scheduler.tick_soon(self.now);
        }
    }

    /// Returns whether the node's machine is proven off, and has shown no life since.
    #[must_use]
    pub fn is_proven_off(&self, node: &NodeRef) -> bool {
        self.world.nodes.find(node).is_some_and(Node::is_proven_off)
    }

    fn is_unreachable_since(&self, node: &NodeRef, since: Moment) -> bool {
        let node = self.world.nodes.find(node);
        let ruling = node.and_then(|node| rules::judge(&self.view().facts(node)));
        ruling.is_some_and(|ruling| {
            ruling.is_due
                && ruling.verdict == Verdict::Unreachable
                && ruling.silence.began() <= since
        })
    }
}
