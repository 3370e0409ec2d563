//! Requests the agents' proof checks, and finds the nodes that lack proof of life.

use std::time::Duration;

use swimlet_protocol::MemberKey;

use super::Judge;
use crate::constants::{REPORT_INTERVAL, SHARED_CAUSE_AFTER};
use crate::facts::Doubt;
use crate::output::Output;
use crate::self_checks::ProofCheck;
use crate::state::Node;
use crate::view::View;
use crate::wait::Wait;
use crate::world::is_many;

impl Judge {
    pub(super) fn on_leases_suffice(&mut self, suffice: bool) {
        self.api.set_leases_suffice(suffice);
        if suffice {
            // Results that are no longer requested would soon look overdue.
            for node in self.world.nodes.values_mut() {
                node.proof = ProofCheck::default();
            }
        }
    }

    pub(super) fn on_proof(
        &mut self,
        agent: MemberKey,
        passed: Option<Duration>,
        failing: Option<Duration>,
    ) {
        if !self.api.leases_suffice()
            && let Some(node) = self.world.nodes.by_key_mut(agent)
        {
            if failing.is_some() && node.proof.failing_since().is_none() {
                self.scheduler.tick_soon(self.now);
            }
            // An agent that was away may report a pass from long ago, which must not restart the doubt.
            let is_waiting = node.in_doubt() && node.proof.passed_at().is_some();
            let passed = passed.filter(|age| !is_waiting || *age <= REPORT_INTERVAL);
            node.proof.record(self.now, passed, failing);
        }
    }

    /// Asks an agent that was just heard, and so has a link to this aggregator, if that is due.
    pub(super) fn request_proof(&mut self, agent: MemberKey) {
        if !self.api.leases_suffice()
            && let Some(node) = self.world.nodes.by_key_mut(agent)
            && node.proof.take_request(self.now)
        {
            self.outbox.push(Output::RequestProof(agent));
        }
    }

    /// Flags the nodes that lack proof of life, and checks whether they share a cause.
    pub(super) fn update_doubts(&mut self) {
        let (now, view) = (self.now, self.view());
        let (mut with_agent, mut sharing) = (0, 0);
        let mut changed = Vec::new();
        for (slot, node) in self.world.nodes.entries() {
            let doubt = view.doubt(node);
            if !has_its_own_cause(&view, node, doubt) {
                with_agent += usize::from(view.needs_proof(node));
                let may_share = |doubt| may_share_a_cause(&view, node, doubt);
                sharing += usize::from(doubt.is_some_and(may_share));
            }
            let since = doubt.map(|doubt| doubt.since);
            if since != node.doubted_since() {
                changed.push((slot, since));
            }
        }
        for (slot, since) in changed {
            self.world.nodes[slot].record_doubt(now, since);
        }
        // Only a leader with a working API server sends the requests that would detect it.
        let can_detect = self.leadership.is_leader() && self.api.works();
        let sharing = (can_detect && is_many(sharing, with_agent)).then_some(sharing);
        let notice = self.breakers.set_shared_cause(now, sharing);
        self.announce(notice);
    }
}

/// Whether the node counts towards a shared cause: it lacks proof of life although its host
/// answers, or it is silent and neither a request nor a Lease can check it.
fn may_share_a_cause(view: &View<'_>, node: &Node, doubt: Doubt) -> bool {
    let awaits_node = || {
        view.node_try_age(node)
            .is_some_and(|age| age < Wait::DeafWatch.duration())
    };
    view.now.since(view.after_outages(node, doubt.since)) >= SHARED_CAUSE_AFTER
        && node.can_become_unknown()
        && !node.is_marked()
        && (doubt.host_answers
            || !(view.api.leases_suffice() || view.can_ask(node) || awaits_node()))
}

/// Whether the node is on hold, or lacks its agent and cannot be asked through its pod. It then counts
/// neither for nor against a shared cause, which would otherwise last as long as the maintenance or a
/// stalled roll-out.
fn has_its_own_cause(view: &View<'_>, node: &Node, doubt: Option<Doubt>) -> bool {
    let Some(doubt) = doubt else {
        return !view.api.leases_suffice() && view.tls_proof_at(node).is_some();
    };
    let lacks_agent = node.contact.has_left() || (doubt.failed_at.is_none() && doubt.host_answers);
    node.seen.hold || (lacks_agent && !node.requests.is_bound())
}
