//! Process pauses: time in which this process did not run.
//!
//! A stopped process (`SIGSTOP`, a suspended VM, CPU starvation) loses packets once its socket
//! buffers are full, so it may miss a node's answers. Evidence from before a pause therefore does
//! not extend over it, and the pause counts towards no threshold.

use std::time::Duration;

use swimlet_protocol::Moment;

use crate::constants::HEARD_WITHIN;
use crate::nodes::Nodes;

#[derive(Clone, Debug)]
pub(crate) struct Pauses {
    running_since: Moment,
    count: u64,
}

impl Pauses {
    pub(crate) const fn new(now: Moment) -> Self {
        Self {
            running_since: now,
            count: 0,
        }
    }

    /// Ends a pause: restarts every silence, and leaves `missed` out of the nodes' time windows.
    pub(crate) fn resume(&mut self, now: Moment, missed: Duration, nodes: &mut Nodes) {
        self.count += 1;
        self.running_since = now;
        let later = |at: Moment| (at + missed).min(now);
        for node in nodes.values_mut() {
            node.heartbeats.restart_silence(now, missed);
            node.silence_confirmed = node.silence_confirmed.map(later);
            node.agent.left = node.agent.left.map(later);
            if let Some(case) = &mut node.suspicion {
                case.restart(now);
            }
        }
    }

    /// The end of the last pause, or the start of the process. No silence is counted from earlier.
    pub(crate) const fn running_since(&self) -> Moment {
        self.running_since
    }

    /// The end of the last pause, if there was one.
    pub(crate) fn resumed(&self) -> Option<Moment> {
        (self.count > 0).then_some(self.running_since)
    }

    /// Whether the process has run for long enough to have heard every live agent.
    pub(crate) fn is_warmed_up(&self, now: Moment) -> bool {
        now.since(self.running_since) > HEARD_WITHIN
    }

    pub(crate) const fn count(&self) -> u64 {
        self.count
    }
}
