//! The second step marks all pods first and the Node last, because Kubernetes marks no pods under swimlet's Unknown.
//!
//! | The pods | The Node waits |
//! | --- | --- |
//! | are being marked | until the pod controller has finished |
//! | cannot be marked | [`STUCK_PODS_WAIT`], and longer if Kubernetes is about to mark both |
//! | are on a machine that is proven off | not at all |

use swimlet_protocol::Moment;

use super::Judge;
use super::pod_mark::delay_began;
use crate::constants::{
    DEFAULT_NODE_MARK_DELAY, IN_TREE_MARKS_WITHIN, STUCK_PODS_WAIT, WRITE_OUTCOME_WITHIN,
};
use crate::evidence::state::{Node, PodMark, Progress};
use crate::time::Happened;

impl Judge {
    /// Whether the Node's mark must still wait for those of its pods.
    pub(super) fn waits_for_pods(&self, node: &Node) -> bool {
        match node.marks.pods() {
            _ if node.is_proven_off() => false,
            None => true,
            // Observe mode marks no pod.
            Some(mark) if !mark.is_enforced => !mark.is_current,
            Some(mark) if mark.progress == Progress::AllMarked => false,
            Some(mark) => self.stuck_since(node, mark).is_none_or(|since| {
                self.now.since(since) < STUCK_PODS_WAIT || self.leaves_it_to_kubernetes(node, mark)
            }),
        }
    }

    /// Since when the second step has been unable to mark the node's pods. Waiting behind other nodes does not
    /// count, as long as the controller reports progress.
    fn stuck_since(&self, node: &Node, mark: PodMark) -> Option<Moment> {
        let (Progress::MarkingAll { since }, true) = (mark.progress, mark.is_current) else {
            return mark.stuck_since;
        };
        let unreported_from = self.pods_reported_at.at_least(since) + WRITE_OUTCOME_WITHIN;
        let is_spared = node.are_pods_spared(self.now);
        (mark.stuck_since)
            .or(is_spared.then_some(since))
            .or((unreported_from <= self.now).then_some(unreported_from))
    }

    /// Whether Kubernetes will mark the Node and its pods soon, and the operator has asked for nothing faster.
    fn leaves_it_to_kubernetes(&self, node: &Node, mark: PodMark) -> bool {
        !self.api.is_only_detector()
            && node.is_ready()
            && self.requested_delay(node) >= DEFAULT_NODE_MARK_DELAY
            && !node.policy.as_ref().is_some_and(|policy| policy.is_fenced)
            && self.now.since(delay_began(node, mark)) < IN_TREE_MARKS_WITHIN
    }
}
