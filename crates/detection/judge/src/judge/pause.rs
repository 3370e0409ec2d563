//! Process pauses: time in which this process did not run.
//!
//! A stopped process (`SIGSTOP`, a suspended VM, CPU starvation) loses packets once its socket
//! buffers are full, so it may miss a node's answers. Evidence from before a pause therefore does
//! not extend over it, and the pause counts towards no threshold. A sign of life that a full queue has
//! dropped is a pause for its node alone.

use std::time::Duration;

use swimlet_protocol::{MemberKey, Moment};

use super::Judge;
use crate::state::Node;
use crate::time::Happened;

impl Judge {
    /// Restarts the evidence against an agent's node, because one of its signs of life was dropped. Like
    /// [`Self::handle`], it may produce outputs.
    pub fn restart_evidence(&mut self, now: Moment, agent: MemberKey) {
        self.step(now, None, |judge| {
            let Some(slot) = judge.world.nodes.slot_by_key(agent) else {
                return;
            };
            if judge.is_refuted(&judge.world.nodes[slot]) {
                judge.world.nodes[slot].objections.refute_witnesses();
            }
            judge.world.nodes[slot].resume(judge.now, Duration::ZERO);
            judge.evaluate_if_pending(slot);
        });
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
