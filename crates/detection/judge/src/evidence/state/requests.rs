//! What a node's heartbeat requests show, by either route.

use swimlet_protocol::Moment;

use super::Node;
use crate::constants::{ECHO_WITHIN, LEASE_READ_INTERVAL};
use crate::interface::wait::Wait;
use crate::time::Happened;

impl Node {
    /// Whether the leader may send the kubelet a heartbeat request. That write is worth making only if it could prevent
    /// a mark, so not for a node that is Unknown, marked, on hold or opted out of the agent.
    pub(crate) fn may_be_asked(&self) -> bool {
        self.can_become_unknown() && !(self.seen.hold || self.seen.agentless || self.is_marked())
    }

    /// Whether its kubelet has echoed a heartbeat request from `since` or later, through its pod or its Node. That
    /// proves that it lived after that time, whatever peers found.
    pub(crate) fn echoed_since(&self, since: Moment) -> bool {
        self.requests.echoed_since(since) || self.node_requests.echoed_since(since)
    }

    /// Since when an accepted heartbeat request through its pod has been unanswered, if that is evidence against the
    /// kubelet. A live kubelet may not echo while the agent's container is not running, so it must then also have
    /// missed the renewal of a default Lease.
    pub(crate) fn pod_request_since(&self) -> Option<Moment> {
        let (open_since, must_echo_since) =
            (self.requests.open_since()?, self.requests.must_echo_since());
        (must_echo_since.is_some() || self.heartbeats.missed_default_renewal())
            .then(|| must_echo_since.at_least(open_since))
    }

    /// Since when an accepted heartbeat request through its Node has been unanswered, if that is evidence against the
    /// kubelet. It is not if the kubelet's version is not known to answer such requests, or if it has kept sending
    /// heartbeats without answering.
    pub(crate) fn node_request_since(&self) -> Option<Moment> {
        let open_since = self.node_requests.open_since();
        let must_echo = self.node_requests.unproven_minor().is_none();
        open_since.filter(|_| must_echo && !self.ignores_node_requests())
    }

    /// Whether its kubelet sent a heartbeat long after a request through its Node without answering that, as one might
    /// whose version no longer resets the field. Such requests are then neither sent to it nor counted against it.
    pub(crate) fn ignores_node_requests(&self) -> bool {
        let asked_at = self.node_requests.open_since();
        asked_at.is_some_and(|at| self.has_outlived_request(at))
    }

    /// Whether its kubelet sent a heartbeat more than 46 s after a heartbeat request from `asked_at`. It then lives
    /// without echoing, so that request must not count as evidence of a later failure.
    pub(crate) fn has_outlived_request(&self, asked_at: Moment) -> bool {
        (self.heartbeats.last_heartbeat()).is_after(asked_at + Wait::Full.duration())
    }

    /// Since when the heartbeat request through its pod counts as unanswered, for the kubelet's chance to object and
    /// the shorter waits until it is silent. `None` if the kubelet sent another heartbeat after the echo was due,
    /// because it then runs and merely does not echo.
    pub(crate) fn unanswered_since(&self) -> Option<Moment> {
        let made_at = self.pod_request_since()?;
        let since = self.heartbeats.last_heartbeat().at_least(made_at);
        // A renewal may be older than the read that shows it, by up to the interval between reads.
        let is_polled = self.heartbeats.last_renewal() == Some(since);
        if since > made_at + ECHO_WITHIN + LEASE_READ_INTERVAL * u32::from(is_polled) {
            return None;
        }
        // A request from before peers lost the node is no evidence for that loss. The suspicion's own age
        // would not do: a new leader may open it later than its predecessor did.
        match self.suspicion {
            Some(_) => Some(self.reached_at().at_least(since)),
            None => Some(since),
        }
    }
}
