//! Process pauses: time in which this process did not run.
//!
//! A stopped process (`SIGSTOP`, a suspended VM, CPU starvation) loses packets once its socket
//! buffers are full, so it may miss a node's answers. Evidence from before a pause therefore does
//! not extend over it, and the pause counts towards no threshold. A sign of life that a full queue has
//! dropped is a pause for its node alone.

use std::time::Duration;

use swimlet_protocol::MemberKey;

use super::Judge;
use crate::evidence::state::Node;
use crate::time::Happened;

impl Judge {
    /// Restarts the evidence against an agent's node.
    pub(super) fn restart_evidence(&mut self, agent: MemberKey) {
        let Some(slot) = self.world.nodes.slot_by_key(agent) else {
            return;
        };
        if self.is_refuted(&self.world.nodes[slot]) {
            self.world.nodes[slot].objections.refute_witnesses();
        }
        self.world.nodes[slot].resume(self.now, Duration::ZERO);
        self.evaluate_if_pending(slot);
    }

    /// Restarts all evidence after a pause of this length.
    pub(super) fn resume(&mut self, missed: Duration) {
        for slot in self.world.nodes.select(|node| self.is_refuted(node)) {
            self.world.nodes[slot].objections.refute_witnesses();
        }
        self.stats.suspensions += 1;
        self.resumed_at = Some(self.now);
        for node in self.world.nodes.values_mut() {
            node.resume(self.now, missed);
        }
        self.leadership.restart_minority_timer();
        self.reverts.skip_pause(self.now, missed);
        self.evaluate_pending();
        self.scheduler.tick_soon(self.now);
    }

    /// Whether a heartbeat has refuted the witnesses. It must still count after their evidence restarts.
    fn is_refuted(&self, node: &Node) -> bool {
        let began = self.view().silence_began(node);
        began.is_some_and(|began| node.heartbeats.last_heartbeat().is_after(began))
    }
}
