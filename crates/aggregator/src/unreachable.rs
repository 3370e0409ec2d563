//! Decides whether to mark the pods of a Node that another writer set to `Ready=Unknown`.
//!
//! The judge emits no decision for such a Node, because its condition needs no change.

use swimlet_verdict::{Brakes, Explanation, Judge, NodeRef, Verdict};

/// The reason that the node lifecycle controller sets when heartbeats have stopped.
const IN_TREE_REASON: &str = "NodeStatusUnknown";

/// Returns whether the leader's current evidence shows the node as unreachable. Pauses and holds do
/// not count here: the pod marker obeys them, and reports the pods as pending.
pub(super) fn is_confirmed(judge: &Judge, node: &NodeRef) -> bool {
    let explanation = judge.explain(&node.name);
    explanation.is_some_and(|it| it.seen.node == *node && confirms(&it, &judge.brakes()))
}

fn confirms(explanation: &Explanation, brakes: &Brakes) -> bool {
    let found = explanation.found.as_ref();
    let unreachable = found.is_some_and(|it| it.ripe && it.verdict == Verdict::Unreachable);
    // Stopped heartbeats show that the fault is not in the leader's own view of the network.
    let ready = explanation.seen.ready.as_ref();
    let heartbeats_stopped = ready.is_some_and(|ready| ready.reason == IN_TREE_REASON);
    let tripped = brakes.minority || brakes.share || brakes.graded || brakes.covered_by_none;
    unreachable && explanation.may_write && (heartbeats_stopped || !tripped)
}

#[cfg(test)]
mod tests;
