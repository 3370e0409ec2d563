//! Carries out [`PodOrder::Restore`]: undoes this leader's marks of replicas, while their Node is Ready.

use std::time::Duration;

use swimlet_judge::{Mode, NodeRef, NodeSeen, PodOrder, ReadyStatus};
use swimlet_protocol::Moment;

use super::{KnownNode, Now, PodMarks};
use crate::limits::{NODES_AT_ONCE, RETRY_AFTER_MAX};

/// The least delay before the rest of an unfinished restore.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// A pod that this leader has changed from `Ready=True` to `Ready=False`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MarkedPod {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its resourceVersion just after the mark, which is the restore's precondition.
    pub version: String,
    /// The `lastTransitionTime` of its former condition. `minReadySeconds` counts from it.
    pub ready_since: Option<String>,
    /// The boot ID that its Node showed.
    pub boot_id: String,
}

/// The pods to restore on one Node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restore {
    /// The Node.
    pub node: NodeRef,
    /// The driver removes each pod that needs no further attempt.
    pub pods: Vec<MarkedPod>,
}

impl Restore {
    /// Checks a live read of the Node, whose labels give it `mode`.
    #[must_use]
    pub fn is_allowed_by(&self, live: &NodeSeen, mode: Mode) -> bool {
        let is_ready = (live.ready.as_ref()).is_some_and(|ready| ready.status == ReadyStatus::True);
        live.node == self.node && !live.hold && mode == Mode::Enforce && is_ready
    }
}

impl PodMarks {
    /// Returns the restores to begin. Call it after each [`Self::due`]. None begins while a `backlog` of
    /// Nodes waits for the writer. The judge's next tick brings those that must wait.
    pub fn restores_due(&mut self, now: Now, backlog: usize) -> Vec<Restore> {
        if backlog > 0 || self.backoff_until > Some(now.moment) {
            return Vec::new();
        }
        let is_due = |node: &&NodeRef| {
            let has_work =
                |known: &KnownNode| !known.marked.is_empty() && known.restore_at <= now.moment;
            self.nodes.get(&node.uid).is_some_and(has_work) && self.may_restore(now, node)
        };
        let due = self.returned.iter().filter(is_due);
        let nodes = Vec::from_iter(due.take(NODES_AT_ONCE - self.restoring).cloned());
        let begin = |node: NodeRef| {
            let pods = std::mem::take(&mut self.nodes.get_mut(&node.uid)?.marked);
            self.restoring += 1;
            Some(Restore { node, pods })
        };
        nodes.into_iter().filter_map(begin).collect()
    }

    /// Returns whether a pod may be restored now, given a recent [`Restore::is_allowed_by`].
    #[must_use]
    pub fn may_restore(&self, now: Now, node: &NodeRef) -> bool {
        let allows = |known: &KnownNode| {
            known.order == PodOrder::Restore && known.may_write(now, &node.name)
        };
        self.nodes.get(&node.uid).is_some_and(allows)
            && self.outage(node).is_none()
            && self.judge_runs(now.moment)
    }

    /// Ends a restore of [`Self::restores_due`]. The pods that are left in it are tried again.
    pub fn restore_ended(&mut self, now: Moment, restore: Restore, retry_after: Option<Duration>) {
        self.restoring -= 1;
        let known = self.nodes.get_mut(&restore.node.uid);
        if let Some(known) = known.filter(|known| known.order != PodOrder::Leave) {
            known.marked.extend(restore.pods);
            let delay = retry_after.unwrap_or_default();
            known.restore_at = now + delay.clamp(RETRY_AFTER, RETRY_AFTER_MAX);
        }
    }
}

#[cfg(test)]
mod tests;
