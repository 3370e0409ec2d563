//! The way from the mark of a node's replicas to their restore.

use swimlet_protocol::Moment;

use crate::constants::{RESTORE_AFTER, RESTORE_WITHIN, RESTORED_WATCHED_FOR, ROUND_INTERVAL};
use crate::interface::pods::PodOrder;

/// How far the restore of a node's replicas has come.
///
/// Any packet ends a silence, but it may have been queued since before the host failed. So the leader sends
/// the agent a probe of its own, which only a running agent can answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Restore {
    /// No replica is marked.
    #[default]
    NotNeeded,
    /// Its agent has restarted or its machine was off, so only its kubelet knows which pods run.
    Forbidden,
    /// Replicas may be marked, and the host is not back.
    AwaitsHost,
    /// The host seems to be back since `since`.
    AwaitsAnswer { since: Moment, probed_at: Moment },
    /// The host has passed a probe from after its return.
    Answered { at: Moment },
    /// Pods were restored. Their kubelet's first report may yet show that one has failed meanwhile.
    Restored { at: Moment },
}

impl Restore {
    /// Records that the node's replicas may be marked, so that they are restored when its host returns. A restore that
    /// a restart or a power-off has forbidden stays forbidden.
    pub(crate) const fn record_mark(&mut self) {
        if !matches!(self, Self::Forbidden) {
            *self = Self::AwaitsHost;
        }
    }

    /// Records that replicas were set back to Ready. They are watched for a while from `now`, because their kubelet's
    /// next report may show that one has failed meanwhile.
    pub(crate) const fn record_restore(&mut self, now: Moment) {
        if matches!(self, Self::Answered { .. } | Self::Restored { .. }) {
            *self = Self::Restored { at: now };
        }
    }

    /// Requires the host to answer a new probe before replicas are restored, because it may have failed again. An old
    /// answer must not put dead pods back into their Services.
    pub(crate) const fn void_answer(&mut self) {
        if !matches!(self, Self::NotNeeded | Self::Forbidden) {
            *self = Self::AwaitsHost;
        }
    }

    /// Advances the restore of replicas while their host seems to be back, and returns whether to probe it now.
    /// `verified_at` is when the latest probe that it has answered was sent. Only a probe from after its return allows
    /// the restore, so that an old packet puts no dead pod back into its Service. The restore ends once the kubelet has
    /// had time to take over.
    pub(crate) fn advance(&mut self, now: Moment, verified_at: Option<Moment>) -> bool {
        let probing = |since| Self::AwaitsAnswer {
            since,
            probed_at: now,
        };
        let next = match *self {
            Self::AwaitsHost => probing(now),
            Self::AwaitsAnswer { since, .. } | Self::Answered { at: since }
                if now.since(since) > RESTORE_WITHIN =>
            {
                Self::NotNeeded
            }
            Self::Restored { at } if now.since(at) > RESTORED_WATCHED_FOR => Self::NotNeeded,
            Self::AwaitsAnswer { since, .. } if verified_at >= Some(since) => {
                Self::Answered { at: now }
            }
            Self::AwaitsAnswer { since, probed_at } if now.since(probed_at) >= ROUND_INTERVAL => {
                probing(since)
            }
            _ => return false,
        };
        *self = next;
        matches!(next, Self::AwaitsAnswer { .. })
    }

    /// Whether the restore of replicas waits only for a probe's answer, or for the short pause after it. The judge then
    /// evaluates the node more often, so that they return to their Services promptly.
    pub(crate) fn is_imminent(self, now: Moment) -> bool {
        match self {
            Self::AwaitsAnswer { .. } => true,
            Self::Answered { at } => now.since(at) < RESTORE_AFTER,
            _ => false,
        }
    }

    /// What the pod controller is to do with the pods of a node that is not being marked: leave them, wait, or restore
    /// the marked replicas. A restore waits for [`RESTORE_AFTER`] after the host's answer, in case that came from a
    /// restarted agent, whose pods may be gone.
    pub(crate) fn order(self, now: Moment) -> PodOrder {
        match self {
            Self::NotNeeded | Self::Forbidden => PodOrder::Leave,
            Self::Answered { .. } | Self::Restored { .. } if !self.is_imminent(now) => {
                PodOrder::Restore
            }
            _ => PodOrder::Wait,
        }
    }
}
