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
    /// Counts one node: whether it needs proof of life, whether its kubelet has failed, and whether it may share the
    /// cause with others. The totals decide whether a shared cause suppresses marks. A node with a cause of its own,
    /// such as a hold, is left out.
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

    /// The nodes that lack proof of life together, if they are more than a tenth and at least three. The fault is then
    /// probably in the control plane, so those whose pods may still serve are not marked.
    pub(crate) fn sharing(&self) -> Option<&[Slot]> {
        is_many(self.sharing.len(), self.kubelets).then_some(&self.sharing)
    }

    /// Whether more than half of the kubelets are marked or have lacked proof of life for a while. A shared cause then
    /// delays even the marks of dead kubelets, which could otherwise empty every Service.
    pub(crate) const fn have_most_failed(&self) -> bool {
        self.failed * 2 > self.kubelets
    }
}

impl View<'_> {
    /// Whether the node has lacked proof of life, since `since`, for longer than a working kubelet needs to be asked
    /// and to echo. Only then does it count towards a shared cause, or get the request through its Node that precedes
    /// the mark of a host that answers.
    pub(crate) fn has_outlasted_echoes(&self, node: &Node, since: Moment) -> bool {
        self.silence(node, Awaited::Answer, since)
            .has_lasted(SHARED_CAUSE_AFTER)
    }
}

/// Whether an unmarked node without proof of life counts towards a shared cause, which suppresses marks. It does if its
/// host answers, or if neither a heartbeat request nor a default Lease can check its kubelet. Other silent hosts do not
/// count, so that a real mass crash does not look like a fault of the control plane.
fn may_share_a_cause(view: &View<'_>, node: &Node, missing_proof: MissingProof) -> bool {
    let awaits_node = || {
        view.node_try(node)
            .is_some_and(|silence| !silence.has_lasted(Wait::StalledWatch.duration()))
    };
    node.can_become_unknown()
        && (missing_proof.host_answers
            || !(view.api.leases_suffice() || view.can_ask(node) || awaits_node()))
}

/// Whether a marked node still counts towards a shared cause, with slow Leases or none. Marking dead kubelets must not
/// end that cause, which also keeps the fencer from rebooting them. They count for as long as Kubernetes alone would
/// have left them Ready.
///
/// A follower does not see the cause, so it remembers the dead kubelets that were marked together. A mark that is older
/// than this process may have been one of those, and counts.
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

/// Whether to leave the node out of the counts for a shared cause, because its state has another explanation. It is on
/// hold, lacks its agent and cannot be asked through its pod, or has a dead kubelet port and never had an agent.
///
/// Maintenance or a stalled rollout would otherwise suppress the marks of other nodes for as long as it lasts.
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
