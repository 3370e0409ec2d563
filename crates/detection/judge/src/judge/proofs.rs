//! Requests the agents' proof checks, and finds the nodes that lack proof of life.

use std::time::Duration;

use swimlet_protocol::MemberKey;

use super::Judge;
use crate::constants::REPORT_INTERVAL;
use crate::evidence::self_checks::ProofCheck;
use crate::facts::shared_cause::Count;
use crate::interface::output::Output;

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
            // An agent that was away may report a pass from long ago, which must not restart the time without proof.
            let is_waiting = node.lacks_proof() && node.proof.passed_at().is_some();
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
    pub(super) fn update_proofs(&mut self) {
        let (now, view) = (self.now, self.view());
        let (mut count, mut changed) = (Count::default(), Vec::new());
        for (slot, node) in self.world.nodes.entries() {
            let missing_proof = view.missing_proof(node);
            count.add(&view, slot, missing_proof);
            let since = missing_proof.map(|missing_proof| missing_proof.silence.began());
            if since != node.unproven_since() {
                changed.push((slot, since));
            }
        }
        for (slot, since) in changed {
            self.world.nodes[slot].record_missing_proof(now, since);
        }
        let sharing = count.sharing();
        for slot in sharing.into_iter().flatten() {
            self.world.nodes[*slot].has_shared_a_cause = true;
        }
        // Only a leader with a working API server sends the requests that would detect it.
        let can_detect = self.leadership.is_leader() && self.api.works();
        if can_detect && count.have_most_failed() {
            self.breakers.most_kubelets_failed_at = Some(now);
        }
        let sharing = sharing.filter(|_| can_detect).map(<[_]>::len);
        let notice = self.breakers.set_shared_cause(now, sharing);
        self.announce(notice);
    }
}
