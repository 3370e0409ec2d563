//! Marks that a kubelet reverted before any peer reached its node: likely false positives.

use std::collections::VecDeque;
use std::time::Duration;

use swimlet_protocol::{Moment, NodeName};

use crate::constants::{
    TAKEN_BACK_EXCUSED_WITHIN, TAKEN_BACK_KEPT, TAKEN_BACK_MAX, TAKEN_BACK_WINDOW,
};
use crate::output::Notice;

/// The latest [`TAKEN_BACK_KEPT`] reverted marks, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reverts {
    recent: VecDeque<Revert>,
}

#[derive(Clone, Debug)]
struct Revert {
    at: Moment,
    node: NodeName,
    /// Whether its notice was due already, whichever aggregator led then.
    reported: bool,
}

impl Reverts {
    pub(crate) fn record(&mut self, now: Moment, node: NodeName) {
        if self.recent.len() >= TAKEN_BACK_KEPT {
            self.recent.pop_front();
        }
        self.recent.push_back(Revert {
            at: now,
            node,
            reported: false,
        });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.recent.is_empty()
    }

    /// Whether so many marks were reverted recently that all evidence counts as weak.
    pub(crate) fn are_frequent(&self, now: Moment) -> bool {
        let recent = |revert: &&Revert| now.since(revert.at) <= TAKEN_BACK_WINDOW;
        self.recent.iter().filter(recent).count() >= TAKEN_BACK_MAX
    }

    /// Drops the latest reverts of a node that a peer has reached. After a reboot, the kubelet is
    /// often back before the agent.
    pub(crate) fn excuse(&mut self, now: Moment, node: &NodeName) {
        let too_old = |revert: &Revert| now.since(revert.at) > TAKEN_BACK_EXCUSED_WITHIN;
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

    /// Returns one notice for each revert that can no longer be excused.
    pub(crate) fn take_notices(&mut self, now: Moment) -> Vec<Notice> {
        let mut notices = Vec::new();
        for revert in &mut self.recent {
            if !revert.reported && now.since(revert.at) > TAKEN_BACK_EXCUSED_WITHIN {
                revert.reported = true;
                let node = revert.node.clone();
                notices.push(Notice::TakenBack { node });
            }
        }
        notices
    }
}
