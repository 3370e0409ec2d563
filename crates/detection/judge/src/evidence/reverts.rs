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
    /// Records that a kubelet reverted a mark before any peer reached its node. Operators are told of this likely false
    /// positive, unless a peer reaches the node soon.
    pub(crate) fn record(&mut self, now: Moment, node: NodeName) {
        if self.recent.len() >= REVERTS_KEPT {
            self.recent.pop_front();
        }
        self.recent.push_back(Revert { at: now, node });
    }

    /// Drops the recent reverts of a node that a peer has now reached, so that they are not reported as false
    /// positives. After a reboot, the kubelet is often back before the agent.
    pub(crate) fn dismiss(&mut self, now: Moment, node: &NodeName) {
        let too_old = |revert: &Revert| now.since(revert.at) > REVERT_EXCUSED_WITHIN;
        self.recent
            .retain(|revert| revert.node != *node || too_old(revert));
    }

    /// Drops all reverts of a deleted Node, so that none is reported as a false positive.
    pub(crate) fn forget(&mut self, node: &NodeName) {
        self.recent.retain(|revert| revert.node != *node);
    }

    /// Leaves a stall of this process out of the reverts' ages. It could not have heard a node return in that time, and
    /// would report a false positive too early.
    pub(crate) fn skip_pause(&mut self, now: Moment, missed: Duration) {
        for revert in &mut self.recent {
            revert.at = (revert.at + missed).min(now);
        }
    }

    /// Removes the reverts after which no peer has reached the node in time, and returns a notice for each. It warns
    /// operators that the mark was probably a false positive.
    pub(crate) fn take_notices(&mut self, now: Moment) -> Vec<Notice> {
        let is_due = |revert: &mut Revert| now.since(revert.at) > REVERT_EXCUSED_WITHIN;
        let due = std::iter::from_fn(|| self.recent.pop_front_if(is_due));
        due.map(|it| Notice::TakenBack { node: it.node }).collect()
    }
}

#[cfg(test)]
mod tests;
