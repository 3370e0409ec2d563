//! Distinguishes a node that left on purpose from one that failed, and a new unhealthy condition
//! from one that was already repaired.

use std::time::Duration;

use crate::Fence;

/// The facts that show whether touching a machine's power would help. The default is a node that
/// failed without notice and has never been repaired.
#[derive(Clone, Debug, Default)]
pub struct Circumstances {
    /// Whether the kubelet announced a shutdown, or the agent left just before the silence.
    pub shut_down: bool,
    /// Whether the Node is cordoned.
    pub cordoned: bool,
    /// Whether the Node has the condition `DrainInProgress` or `Drained`. That blocks power commands
    /// and the Node's deletion. It blocks no release, because `kubectl drain` can leave it behind.
    pub has_drain_condition: bool,
    /// Whether the Node is deleted, or an autoscaler is about to remove it.
    pub being_removed: bool,
    /// Whether the Node was seen neither cordoned nor being removed after this silence began. With a
    /// node mark delay, an operator can react to the failure before a fence opens.
    pub failed_in_service: bool,
    /// Whether the node is known to have no pods to release, apart from those of DaemonSets. It
    /// matters only before a fence acts, and only if [`may_be_planned`](Self::may_be_planned).
    pub without_workload: bool,
    /// Whether the Node's status lists attached volumes.
    pub has_volumes: bool,
    /// How long a node that left on purpose must be silent and on before its power is cut.
    pub planned_power_off_delay: Duration,
    /// What was stored with the node's fence.
    pub record: Record,
}

/// What is stored with a [`Fence`] because it cannot be read again later.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// Whether the node was shut down, cordoned or being removed before this silence.
    pub planned: bool,
    /// The [onsets](crate::Symptom::onset) that have had their repair; at most one per condition.
    pub repaired_onsets: Vec<String>,
}

impl Circumstances {
    /// Returns whether anything suggests routine work.
    #[must_use]
    pub const fn may_be_planned(&self) -> bool {
        self.shut_down || self.cordoned || self.being_removed || self.record.planned
    }

    /// Returns whether the node left on purpose, which means that something announced its absence
    /// before the silence. The pods left on the node do not matter: the pod that reboots it survives
    /// its drain. A later cordon or removal is a reaction to the failure, whereas a shutdown comes
    /// first even if it is reported later.
    ///
    /// The absence lasts until the kubelet's next heartbeat, even if the host answers between two
    /// reboots.
    pub(crate) fn is_planned(&self, stored: Option<&Fence>, next: &Fence) -> bool {
        let was_planned = if stored.is_some_and(|stored| stored.heartbeat == next.heartbeat) {
            self.record.planned
        } else {
            (self.cordoned || self.being_removed) && !self.failed_in_service
        };
        next.repair.is_none() && (was_planned || self.shut_down)
    }

    /// Returns whether the node is out of use on purpose, and no workload waits for it.
    pub(crate) const fn has_nothing_to_release(&self) -> bool {
        self.may_be_planned() && self.without_workload && !self.has_volumes
    }
}
