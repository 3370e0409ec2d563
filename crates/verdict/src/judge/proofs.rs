//! Requests the agents' proof checks, and finds the nodes that lack proof of life.

use std::time::Duration;

use swimlet_protocol::MemberKey;

use super::Judge;
use crate::constants::{HEARTBEAT_LOOK, REPORT_INTERVAL};
use crate::output::Output;
use crate::rules;
use crate::self_checks::ProofCheck;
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
        let wanted = !self.api.leases_suffice();
        if let Some(node) = self.world.by_key_mut(agent).filter(|_| wanted) {
            if failing.is_some() && node.proof.failing_since.is_none() {
                self.scheduler.tick_soon(self.now);
            }
            // An agent that was away may report a pass from long ago, which must not restart the doubt.
            let is_waiting = node.in_doubt() && node.proof.passed.is_some();
            let passed = passed.filter(|age| !is_waiting || *age <= REPORT_INTERVAL);
            node.proof.record(self.now, passed, failing);
        }
    }

    /// Asks an agent that was just heard, and so has a link to this aggregator, if that is due.
    pub(super) fn request_proof(&mut self, agent: MemberKey) {
        if !self.api.leases_suffice()
            && let Some(node) = self.world.by_key_mut(agent)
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
        for node in self.world.nodes.values() {
            let doubt = view.doubt(node);
            if !doubt.is_some_and(|it| rules::has_its_own_cause(&view, node, it)) {
                with_agent += usize::from(node.had_agent(now) || node.requests.is_askable());
                sharing +=
                    usize::from(doubt.is_some_and(|it| rules::may_share_a_cause(&view, node, it)));
            }
            let since = doubt.map(|it| it.since);
            if since != node.doubted_since {
                changed.push((node.seen.node.name.clone(), since));
            }
        }
        for (name, since) in changed {
            let Some(node) = self.world.nodes.get_mut(&name) else {
                continue;
            };
            let is_new = std::mem::replace(&mut node.doubted_since, since).is_none();
            // A change since an old Lease read may predate the loss of proof.
            let is_read = node.heartbeats.was_read_within(now, HEARTBEAT_LOOK);
            if is_new && node.suspicion.is_none() && !is_read {
                node.heartbeats.reset_baseline();
            }
        }
        // Only a leader with a working API server sends the requests that would detect it.
        let can_detect = self.leadership.is_leader() && self.api.works();
        let sharing = (can_detect && is_many(sharing, with_agent)).then_some(sharing);
        let notice = self.breakers.set_shared_cause(now, sharing);
        self.announce(notice);
    }
}
