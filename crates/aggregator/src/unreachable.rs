//! Decides whether to mark the pods of a Node that another writer set to `Ready=Unknown`.
//!
//! The judge emits no decision for such a Node, because its condition needs no change.

use swimlet_verdict::{Brakes, Explanation, Judge, NodeRef};

/// The reason that the node lifecycle controller sets when heartbeats have stopped.
pub(crate) const IN_TREE_REASON: &str = "NodeStatusUnknown";

/// Returns whether the leader's current evidence shows the node as unreachable. Pauses and holds do
/// not count here: the pod marker obeys them, and reports the pods as pending.
pub(super) fn is_confirmed(judge: &Judge, node: &NodeRef) -> bool {
    let restricted = is_restricted(judge);
    let explanation = judge.explain(&node.name);
    explanation.is_some_and(|known| known.seen.node == *node && confirms(&known, restricted))
}

pub(super) fn is_restricted(judge: &Judge) -> bool {
    is_tripped(&judge.brakes()) || judge.shared_cause().is_some()
}

/// Whether a circuit breaker restricts marking. `covered_by_none` only warns.
const fn is_tripped(brakes: &Brakes) -> bool {
    brakes.minority || brakes.share || brakes.graded
}

pub(super) fn confirms(explanation: &Explanation, restricted: bool) -> bool {
    // Stopped heartbeats show that the fault is not in the leader's own view of the network.
    let ready = explanation.seen.ready.as_ref();
    let heartbeats_stopped = ready.is_some_and(|ready| ready.reason == IN_TREE_REASON);
    explanation.is_confirmed_unreachable() && (heartbeats_stopped || !restricted)
}

#[cfg(test)]
pub(super) mod tests;
