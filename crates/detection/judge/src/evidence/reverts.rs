//! Marks that a kubelet reverted before any peer reached its node: likely false positives.

use std::collections::VecDeque;
use std::time::Duration;

use swimlet_protocol::{Moment, NodeName};

use crate::constants::{REVERT_EXCUSED_WITHIN, REVERTS_KEPT};
use crate::interface::output::Notice;

/// The latest [`REVERTS_KEPT`] reverted marks, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reverts {
    recent: VecDeque<Revert>,
}

#[derive(Clone, Debug)]
struct Revert {
    at: Moment,
    node: NodeName,
}

impl Reverts {
    pub(crate) fn record(&mut self, now: Moment, node: NodeName) {
        if self.recent.len() >= REVERTS_KEPT {
            self.recent.pop_front();
        }
        self.recent.push_back(Revert { at: now, node });
    }

    /// Drops the latest reverts of a node that a peer has reached. After a reboot, the kubelet is
    /// often back before the agent.
    pub(crate) fn dismiss(&mut self, now: Moment, node: &NodeName) {
        let too_old = |revert: &Revert| now.since(revert.at) > REVERT_EXCUSED_WITHIN;
        self.recent
            .retain(|revert| revert.node != *node || too_old(revert));
    }

    pub(crate) fn forget(&mut self, node: &NodeName) {
        self.recent.retain(|revert| revert.node != *node);
    }

    /// Leaves a process pause out of the reverts' ages.
    pub(crate) fn skip_pause(&mut self, now: Moment, missed: Duration) {
        for revert in &mut self.recent {
            revert.at = (revert.at + missed).min(now);
        }
    }

    /// Returns one notice for each revert that is too old to be dismissed.
    pub(crate) fn take_notices(&mut self, now: Moment) -> Vec<Notice> {
        let is_due = |revert: &mut Revert| now.since(revert.at) > REVERT_EXCUSED_WITHIN;
        let due = std::iter::from_fn(|| self.recent.pop_front_if(is_due));
        due.map(|it| Notice::TakenBack { node: it.node }).collect()
    }
}

#[cfg(test)]
mod tests;
