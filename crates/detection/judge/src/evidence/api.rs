//! The state of the control plane: the Node watch, API server outages and the heartbeat regime.

use std::time::Duration;

use swimlet_protocol::Moment;

use crate::constants::{LAST_RESORT_AFTER, QUIET_AFTER, SHARED_CAUSE_HOLD_MAX};
use crate::interface::input::{ApiHealth, WatchHealth};
use crate::interface::regime::{Regime, RegimeSeen};

#[derive(Clone, Debug)]
pub(crate) struct Api {
    /// When the first list of Nodes finished.
    listed_at: Option<Moment>,
    /// Since when the Node watch has been stale; `None` while it is fresh.
    stale_since: Option<Moment>,
    /// Since when API calls have failed; `None` while they succeed.
    failing_since: Option<Moment>,
    /// When this aggregator's last API outage ended.
    recovered_at: Option<Moment>,
    working_since: Moment,
    regime: RegimeSeen,
    in_tree_grace: Option<Duration>,
    leases_suffice: bool,
    unsafe_leases_reported: bool,
}

impl Api {
    pub(crate) fn new(now: Moment) -> Self {
        Self {
            listed_at: None,
            stale_since: Some(now),
            failing_since: None,
            recovered_at: None,
            working_since: now,
            regime: RegimeSeen::default(),
            in_tree_grace: None,
            leases_suffice: true,
            unsafe_leases_reported: false,
        }
    }

    /// Records when the first list of Nodes finished. The judge marks nothing before that, because it knows only a part
    /// of the cluster.
    pub(crate) fn finish_list(&mut self, now: Moment) {
        self.listed_at.get_or_insert(now);
    }

    /// Records the Node watch's health. No node is marked while the watch is stale, because it could hide a heartbeat.
    /// If it has just recovered, returns how long it was stale, so that this time counts as no kubelet's silence.
    pub(crate) fn set_watch(&mut self, now: Moment, health: WatchHealth) -> Option<Duration> {
        match health {
            WatchHealth::Fresh => self.stale_since.take().map(|since| now.since(since)),
            WatchHealth::Stale => {
                self.stale_since.get_or_insert(now);
                None
            }
        }
    }

    /// Records whether API calls succeed. No node is marked during an outage. If one has just ended, returns how long
    /// it lasted, so that this time counts as no kubelet's silence.
    pub(crate) fn set_health(&mut self, now: Moment, health: ApiHealth) -> Option<Duration> {
        if health == ApiHealth::Failing {
            self.failing_since.get_or_insert(now);
            return None;
        }
        let began = self.failing_since.take()?;
        self.working_since = now;
        self.recovered_at = Some(now);
        Some(now.since(began))
    }

    pub(crate) fn set_leases_suffice(&mut self, suffice: bool) {
        self.leases_suffice = suffice;
    }

    /// Whether Kubernetes notices within a minute that a kubelet has stopped renewing its Lease. If not, the judge
    /// needs proof checks and heartbeat requests through Nodes to find a failed kubelet in time.
    pub(crate) const fn leases_suffice(&self) -> bool {
        self.leases_suffice
    }

    pub(crate) fn set_regime(&mut self, seen: RegimeSeen) {
        self.regime = seen;
    }

    /// Returns whether to warn operators now that Leases are slower than Kubernetes' node lifecycle controller expects,
    /// which makes live nodes flap. A leader warns once each time that this begins.
    pub(crate) fn take_unsafe_leases_warning(&mut self, leader: bool) -> bool {
        let warns = self.regime.unsafe_leases && !self.unsafe_leases_reported && leader;
        self.unsafe_leases_reported &= self.regime.unsafe_leases;
        self.unsafe_leases_reported |= warns;
        warns
    }

    /// Lets a newly elected leader warn again that Leases are too slow for Kubernetes' grace period.
    pub(crate) fn forget_warning(&mut self) {
        self.unsafe_leases_reported = false;
    }

    pub(crate) const fn listed_at(&self) -> Option<Moment> {
        self.listed_at
    }

    pub(crate) const fn stale_since(&self) -> Option<Moment> {
        self.stale_since
    }

    /// Whether this aggregator's API calls succeed. It reads no Lease and sends no heartbeat request while they fail.
    pub(crate) fn works(&self) -> bool {
        self.failing_since.is_none()
    }

    /// Whether the Node cache is complete and fresh, and API calls succeed. The leader marks nothing otherwise, because
    /// it may have missed a heartbeat.
    pub(crate) fn is_current(&self) -> bool {
        self.listed_at.is_some() && self.stale_since.is_none() && self.works()
    }

    /// When this aggregator's last API outage ended. Its view may be stale for a few seconds after that, so marks wait.
    pub(crate) const fn recovered_at(&self) -> Option<Moment> {
        self.recovered_at
    }

    /// When this aggregator's last API outage ended, or when it started. Heartbeats that were
    /// missing before that are no evidence.
    pub(crate) const fn working_since(&self) -> Moment {
        self.working_since
    }

    pub(crate) const fn set_in_tree_grace(&mut self, grace: Option<Duration>) {
        self.in_tree_grace = grace;
    }

    /// How long Kubernetes alone leaves a node without heartbeats Ready: for ever in the external stage, and 10 minutes
    /// if unknown. A marked node counts towards its shared cause for that long.
    pub(crate) fn in_tree_grace(&self) -> Duration {
        match self.regime.regime {
            Some(Regime::External) => Duration::MAX,
            _ => self.in_tree_grace.unwrap_or(SHARED_CAUSE_HOLD_MAX),
        }
    }

    /// The time without a heartbeat after which the last resort may mark a node: 15 minutes, or longer if Kubernetes'
    /// known grace period would not have ended by then. Kubernetes must get to act first, and counts from the last
    /// renewal, which may be a whole status report period later than the last heartbeat seen here.
    pub(crate) fn last_resort_after(&self) -> Duration {
        match (self.regime.regime, self.in_tree_grace) {
            (Some(Regime::External), _) | (_, None) => LAST_RESORT_AFTER,
            (_, Some(grace)) => LAST_RESORT_AFTER.max(grace.saturating_add(QUIET_AFTER)),
        }
    }

    /// Whether Kubernetes' own failure detection is slow or off. swimlet then also marks the nodes that peers cannot
    /// check, by their heartbeats alone, and leaves no mark to Kubernetes.
    pub(crate) fn is_only_detector(&self) -> bool {
        !self.leases_suffice
            || matches!(self.regime.regime, Some(Regime::Relaxed | Regime::External))
    }
}

#[cfg(test)]
mod tests;
