//! Counts the nodes that lack proof of life together. [`crate::rules::holds`] says which marks that suppresses.

use swimlet_protocol::Moment;

use crate::constants::{IN_TREE_GRACE, SHARED_CAUSE_AFTER};
use crate::evidence::nodes::Slot;
use crate::evidence::state::{Node, Write};
use crate::evidence::suspicion::Suspicion;
use crate::evidence::world::is_many;
use crate::facts::MissingProof;
use crate::facts::view::{Awaited, View};
use crate::interface::verdict::Verdict;
use crate::interface::wait::Wait;

/// The counts of one tick.
#[derive(Debug, Default)]
pub(crate) struct Count {
    /// The nodes that need proof of life.
    kubelets: usize,
    /// Those that are marked, or have lacked proof for longer than a working kubelet would.
    failed: usize,
    sharing: Vec<Slot>,
}

impl Count {
    pub(crate) fn add(&mut self, view: &View<'_>, slot: Slot, missing_proof: Option<MissingProof>) {
        let node = &view.world.nodes[slot];
        if has_its_own_cause(view, node, missing_proof) {
            return;
        }
        self.kubelets += usize::from(view.needs_proof(node));
        let Some(missing_proof) = missing_proof else {
            return;
        };
        let lasts = view.has_outlasted_echoes(node, missing_proof.silence.began());
        let is_marked = node.is_marked() || node.is_unknown();
        self.failed += usize::from(lasts || is_marked);
        let shares = match node.marks.write().filter(|_| node.is_marked()) {
            Some(mark) => still_shares_a_cause(view, node, missing_proof, mark),
            None => lasts && !is_marked && may_share_a_cause(view, node, missing_proof),
        };
        if shares {
            self.sharing.push(slot);
        }
    }

    /// The nodes that share a cause; `None` while they are few.
    pub(crate) fn sharing(&self) -> Option<&[Slot]> {
        is_many(self.sharing.len(), self.kubelets).then_some(&self.sharing)
    }

    pub(crate) const fn have_most_failed(&self) -> bool {
        self.failed * 2 > self.kubelets
    }
}

impl View<'_> {
    /// Whether a working kubelet would have restored the proof that ended at `since`.
    pub(crate) fn has_outlasted_echoes(&self, node: &Node, since: Moment) -> bool {
        self.silence(node, Awaited::Answer, since)
            .has_lasted(SHARED_CAUSE_AFTER)
    }
}

/// Whether an unmarked node counts: its host answers, or it is silent and neither a request nor a Lease
/// can check it.
fn may_share_a_cause(view: &View<'_>, node: &Node, missing_proof: MissingProof) -> bool {
    let awaits_node = || {
        view.node_try(node)
            .is_some_and(|silence| !silence.has_lasted(Wait::StalledWatch.duration()))
    };
    node.can_become_unknown()
        && (missing_proof.host_answers
            || !(view.api.leases_suffice() || view.can_ask(node) || awaits_node()))
}

/// Whether a marked node counts. Marking dead kubelets does not end their shared cause, which also keeps the
/// fencer from rebooting them. They count for as long as Kubernetes alone would have left them Ready.
///
/// A follower does not see the cause, so it remembers the dead kubelets that were marked together. A mark
/// that is older than this process may have been one of those, and counts.
fn still_shares_a_cause(
    view: &View<'_>,
    node: &Node,
    missing_proof: MissingProof,
    mark: Write,
) -> bool {
    let is_inherited = mark.at <= node.first_seen_at();
    let is_kubelet_down = mark.verdict == Verdict::KubeletDown;
    if view.api.leases_suffice() {
        false
    } else if view.leadership.is_leader() {
        (node.has_shared_a_cause || (is_inherited && is_kubelet_down))
            && missing_proof.host_answers
            && !missing_proof.silence.has_lasted(view.api.in_tree_grace())
    } else {
        is_kubelet_down && view.now.since(mark.at) < IN_TREE_GRACE
    }
}

/// Whether the node is on hold, or lacks its agent and cannot be asked through its pod. It then counts
/// neither for nor against a shared cause, which would otherwise last as long as the maintenance or a
/// stalled roll-out. A dead kubelet port on a node that never had an agent is a cause of its own too.
fn has_its_own_cause(view: &View<'_>, node: &Node, missing_proof: Option<MissingProof>) -> bool {
    let Some(missing_proof) = missing_proof else {
        return !view.api.leases_suffice() && view.tls_proof_at(node).is_some();
    };
    let lacks_agent = node.contact.has_left()
        || (missing_proof.failed_at.is_none() && missing_proof.host_answers);
    let dead_port_since = node.suspicion.as_ref().and_then(Suspicion::dead_port_since);
    node.seen.hold
        || (lacks_agent && !node.requests.must_echo())
        || (dead_port_since.is_some() && !node.had_agent(view.now))
}

#[cfg(test)]
mod tests;
