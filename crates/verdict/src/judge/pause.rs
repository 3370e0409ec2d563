//! Resuming after a process pause.

use std::time::Duration;

use swimlet_protocol::NodeName;

use super::Judge;
use crate::state::{CutOff, Node};

impl Judge {
    /// Restarts all evidence after a pause of this length.
    pub(super) fn resume(&mut self, missed: Duration) {
        self.keep_contradictions();
        self.pauses.resume(self.now, missed, &mut self.world.nodes);
        self.leadership.restart_minority_timer();
        self.reverts.skip_pause(self.now, missed);
        self.evaluate_pending();
        self.scheduler.tick_soon(self.now);
    }

    /// A heartbeat that contradicts the evidence must still count after the evidence restarts. The
    /// node stays cut off until a peer reaches it or its heartbeats stop.
    fn keep_contradictions(&mut self) {
        let view = self.view();
        let is_contradicted = |node: &Node| {
            let case = node.suspicion.as_ref();
            let began = case.and_then(|case| view.silence_began(node, case));
            began.is_some() && node.heartbeats.last_heartbeat() > began
        };
        let nodes = self.world.nodes.iter();
        let nodes = nodes.filter(|(_, node)| is_contradicted(node));
        let names: Vec<NodeName> = nodes.map(|(name, _)| name.clone()).collect();
        for name in &names {
            if let Some(node) = self.world.nodes.get_mut(name) {
                node.cut_off.get_or_insert(CutOff {
                    after_revert: false,
                });
            }
        }
    }
}
