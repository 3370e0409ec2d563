//! Decides when a released Node is deleted, so that its machine is replaced.
//!
//! A Node's fence is deleted with it, and leaves the budget. So a deletion is first reserved in the
//! policy's status, with a write that fails if the policy has changed since it was read.

use super::repair::{RECOVERY_S, has_unhealthy_peer};
use super::{Action, Proof, Step};
use crate::Reason;

/// How long a reservation allows the deletion, in seconds.
const RESERVATION_S: i64 = 30;
/// How long after its decision a deletion may take effect, in seconds.
const LATE_DELETION_S: i64 = 10;
/// How long finalizers may take before the fence is stalled, in seconds.
const FINALIZERS_S: i64 = 900;

impl Step<'_> {
    /// The phase `Released`, for a machine that the fencer does not power on.
    pub(super) fn delete_node(&self) -> Result<Action, Reason> {
        let (facts, node, deletion) = (self.facts, &self.facts.node, &self.facts.deletion);
        let overdue_s = deletion
            .after_s
            .map(|after| deletion.released_for_s - after);
        if overdue_s < Some(0) || node.control_plane || node.heartbeat != self.fence.heartbeat {
            return Err(Reason::AwaitingReturn);
        }
        let reserved_within = |of_this_node, seconds| {
            let last = deletion
                .last
                .filter(|reservation| reservation.of_this_node == of_this_node);
            last.is_some_and(|reservation| facts.now - reservation.time < seconds)
        };
        if deletion.has_begun {
            let is_stuck = overdue_s >= Some(FINALIZERS_S) && !reserved_within(true, FINALIZERS_S);
            return Err(if is_stuck {
                Reason::NotDeleted
            } else {
                Reason::DeletingNode
            });
        }
        self.check_blockers()?;
        self.check_drain()?;
        if node.has_pods || node.has_attachments {
            return Err(Reason::AwaitingDetach);
        }
        // Deleting it would let a bad roll-out take one node after the other.
        if self.fence.repair.is_some() && has_unhealthy_peer(facts) {
            return Err(Reason::OthersUnhealthy);
        }
        if !deletion.permitted {
            return Err(Reason::CannotDelete);
        }
        if reserved_within(false, deletion.interval_s + RESERVATION_S + LATE_DELETION_S) {
            return Err(Reason::DeletionRateLimited);
        }
        // Each reservation blocks the pool's deletions and repairs, so a retry leaves them a gap.
        let retry_after = deletion.interval_s + 2 * RECOVERY_S;
        if !reserved_within(true, RESERVATION_S) && reserved_within(true, retry_after) {
            return Err(Reason::NotDeleted);
        }
        match self.proof() {
            Proof::NeedsReading => Ok(Action::ReadPower),
            // An operator has powered the machine on.
            Proof::On(_) => Err(Reason::AwaitingReturn),
            // This reason records the Event, and shows the error of a failed deletion.
            _ if self.fence.reason != Reason::DeletingNode => Err(Reason::DeletingNode),
            _ if reserved_within(true, RESERVATION_S) => Ok(Action::DeleteNode),
            _ => Ok(Action::ReserveDeletion),
        }
    }
}
