//! Process pauses: time in which this process did not run.
//!
//! A stopped process (`SIGSTOP`, a suspended VM, CPU starvation) loses packets once its socket
//! buffers are full, so it may miss a node's answers. Evidence from before a pause therefore does
//! not extend over it, and the pause counts towards no threshold.

use std::time::Duration;

use super::Judge;
use crate::state::Node;
use crate::time::Happened;

impl Judge {
    /// Restarts all evidence after a pause of this length.
    pub(super) fn resume(&mut self, missed: Duration) {
        // A heartbeat that has refuted the witnesses must still count after their evidence restarts.
        let is_refuted = |node: &Node| {
            let began = self.view().silence_began(node);
            began.is_some_and(|began| node.heartbeats.last_heartbeat().is_after(began))
        };
        for slot in self.world.nodes.select(is_refuted) {
            self.world.nodes[slot].objections.refute_witnesses();
        }
        self.stats.suspensions += 1;
        self.rounds.pace.record_stall();
        self.resumed_at = Some(self.now);
        for node in self.world.nodes.values_mut() {
            node.resume(self.now, missed);
        }
        self.leadership.restart_minority_timer();
        self.reverts.skip_pause(self.now, missed);
        self.evaluate_pending();
        self.scheduler.tick_soon(self.now);
    }
}
