//! Whether a kubelet's heartbeats have expired for the last resort, which needs no agent and no regime.
//!
//! A live kubelet may report hourly, so its silence only makes it *overdue*. The leader then asks it.

use std::time::Duration;

use swimlet_protocol::Moment;

use super::NodeRequest;
use crate::constants::LAST_RESORT_LEAD;
use crate::evidence::state::Node;
use crate::facts::silence::Silence;
use crate::facts::view::{Awaited, View};
use crate::time::Happened;

/// A kubelet that has been silent for as long as the last resort waits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Expiry {
    pub(crate) silence: Silence,
    /// Like those of [`super::Unanswered`], since the kubelet became overdue.
    pub(crate) through_pod: Duration,
    pub(crate) through_node: Option<NodeRequest>,
    /// It was seen to renew its Lease, and has missed two of those periods while others sent heartbeats.
    pub(crate) missed_renewals: bool,
}

impl View<'_> {
    /// Since when the kubelet has been overdue: it has sent no heartbeat, not even a Lease renewal, for almost the 15
    /// minutes of the last resort. `None` if it is not overdue, or the node has opted out of the agent.
    ///
    /// A live kubelet may report hourly, so the leader now sends it a heartbeat request, early enough for the wait to
    /// end with the last resort's. The Lease is checked first, because that costs no write and a new leader has seen no
    /// renewal.
    pub(crate) fn overdue_since(&self, node: &Node) -> Option<Moment> {
        let wait = self.api.last_resort_after() - LAST_RESORT_LEAD;
        let since = node.heartbeats.quiet_since() + wait;
        // The Lease of a marked node is no longer read.
        let has_stopped = || node.is_unknown() || node.heartbeats.lease_has_stopped();
        (since <= self.now && !node.seen.agentless && has_stopped()).then_some(since)
    }

    /// The facts for the last resort, which keeps any dead node from staying Ready for ever; `None` until the kubelet
    /// has sent no heartbeat for its whole wait, usually 15 minutes. They show whether a heartbeat was due, through an
    /// unanswered request or missed Lease renewals, so that a live kubelet that reports rarely is not marked.
    pub(super) fn expiry(&self, node: &Node) -> Option<Expiry> {
        let overdue_since = self.overdue_since(node)?;
        if self.now.since(overdue_since) < LAST_RESORT_LEAD {
            return None;
        }
        let through_node = node.node_request_since();
        let through_node = through_node.and_then(|at| self.overdue_node_silence(node, at));
        // A kubelet with a stuck pod worker lives on beside its open request.
        let is_outlived = |asked_at| node.has_outlived_request(asked_at);
        let pod_counts = !node.requests.open_since().is_some_and(is_outlived);
        Some(Expiry {
            silence: self.silence(node, Awaited::LastResort, Moment::ORIGIN),
            through_pod: self.pod_request_age(node, overdue_since) * u32::from(pod_counts),
            through_node: through_node.map(|silence| self.node_request(silence)),
            missed_renewals: node.heartbeats.missed_two_observed_renewals(self.now)
                && self.census.last_heartbeat.is_after(overdue_since),
        })
    }
}
