//! Checks a decision against live reads of its Node and Lease.

use swimlet_judge::{
    Decision, LeaseRead, NodeRef, NodeSeen, ReadyCondition, ReadyStatus, Verdict, WriteOutcome,
};

/// Returns the outcome of a decision that a live read of its Node invalidates. `None` means that
/// the Node may be patched, with the read's resourceVersion as a precondition.
///
/// - [`WriteOutcome::Gone`]: the Node was re-created and has another UID.
/// - [`WriteOutcome::Superseded`]: the Ready condition differs from the one that the judge saw, is
///   missing (the startup grace period) or is already Unknown; the Node is on hold; or it is
///   labelled as agentless and the decision does not rest on heartbeats alone.
///
/// It does no I/O, so a simulator can use it.
#[must_use]
pub(crate) fn overtaken(fresh: &NodeSeen, decision: &Decision) -> Option<WriteOutcome> {
    if fresh.node != decision.node {
        return Some(WriteOutcome::Gone);
    }
    let no_agent = fresh.agentless && decision.verdict != Verdict::HeartbeatSilent;
    let stopped = fresh.hold || no_agent;
    let same = match (&fresh.ready, &decision.evidence.ready) {
        (Some(now), Some(then)) => is_unchanged(now, then),
        _ => false,
    };
    (stopped || !same).then_some(WriteOutcome::Superseded)
}

/// Returns whether a live read of the node's Lease shows a renewal since the judge's read, which
/// means that the kubelet is alive. A deleted Lease shows none.
#[must_use]
pub fn renewed(fresh: &LeaseRead, decision: &Decision) -> bool {
    match (fresh, decision.evidence.lease) {
        (LeaseRead::Renewed { fingerprint, .. }, Some(before)) => *fingerprint != before,
        _ => false,
    }
}

/// Returns whether the condition is unchanged and not Unknown. Other fields of a Node say nothing
/// about its kubelet.
pub(crate) fn is_unchanged(now: &ReadyCondition, then: &ReadyCondition) -> bool {
    now.status == then.status
        && now.heartbeat == then.heartbeat
        && now.transition == then.transition
        && now.status != ReadyStatus::Unknown
}

/// Returns whether a live read of a Node still allows the request that the judge made for `node`.
#[must_use]
pub fn may_request(live: &NodeSeen, node: &NodeRef) -> bool {
    let status = live.ready.as_ref().map(|ready| ready.status);
    live.node == *node
        && !(live.hold || live.agentless)
        && matches!(status, Some(ReadyStatus::True | ReadyStatus::False))
}

#[cfg(test)]
mod tests;
