//! Remembers which nodes the leader calls planned, so that their fences page nobody.

use std::collections::HashSet;

/// The UIDs of the Nodes that were planned or on hold at the leader's last answer. They outlast a time without a leader.
#[derive(Debug, Default)]
pub(crate) struct PlannedNodes(HashSet<String>);

impl PlannedNodes {
    pub(super) fn update(&mut self, uid: &str, is_planned: bool) {
        if is_planned {
            self.0.insert(uid.to_owned());
        } else {
            self.0.remove(uid);
        }
    }

    pub(crate) fn retain(&mut self, uids: &HashSet<String>) {
        self.0.retain(|uid| uids.contains(uid));
    }

    pub(crate) fn contains(&self, uid: &str) -> bool {
        self.0.contains(uid)
    }
}
