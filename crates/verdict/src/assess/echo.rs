//! What a missing echo of a heartbeat request proves about a node (ADR 39).

use std::time::Duration;

use swimlet_protocol::Moment;

use super::View;
use crate::constants::{
    ECHO_FLOOR, LEASE_WATCHED_CAUTIOUS, NO_ECHO_ALONE, NO_ECHO_BREAKER, NO_ECHO_LONG, NO_ECHO_WEAK,
};
use crate::state::Node;

impl View<'_> {
    /// For how long a request has been unanswered while other kubelets answered theirs.
    pub(crate) fn no_echo_for(&self, node: &Node) -> Duration {
        self.measured(node.unanswered_since())
    }

    fn measured(&self, since: Option<Moment>) -> Duration {
        let floor = self.resumed.max(self.api_floor);
        since.map_or(Duration::ZERO, |since| {
            self.echoes.worked_for(since.max(floor))
        })
    }

    /// Whether a missing echo, the node's own or its sample's, completes weak evidence.
    pub(crate) fn no_echo_confirms(&self, node: &Node) -> bool {
        let sampled = || self.echoes.sample_unanswered(node);
        self.measured(node.unanswered_since().or_else(sampled)) >= NO_ECHO_WEAK
            && !self.awaits_renewal(node)
    }

    /// Whether the kubelet may have a deaf watch, and would soon show itself by renewing its Lease.
    fn awaits_renewal(&self, node: &Node) -> bool {
        let made = node.requests.open;
        let renewed = made.is_some() && node.heartbeats.renewed() > made;
        (renewed || (self.api_server_was_lost() && !node.control_plane))
            && node.heartbeats.renews_within(LEASE_WATCHED_CAUTIOUS)
            && node.heartbeats.silent_for(self.now) < LEASE_WATCHED_CAUTIOUS
    }

    /// Whether the echo has been missing for longer than a kubelet's watch can be deaf.
    pub(crate) fn no_echo_for_long(&self, node: &Node) -> bool {
        self.no_echo_for(node) >= NO_ECHO_LONG
    }

    /// Whether a missing echo exempts the node from the circuit breakers. In a minority partition it
    /// is the only evidence, and control requests do not reveal a single deaf watch.
    pub(crate) fn no_echo_lifts_breakers(&self, node: &Node) -> bool {
        let needed = if self.echoes.is_partitioned(self.now) {
            NO_ECHO_LONG
        } else {
            NO_ECHO_BREAKER
        };
        !self.api_server_was_lost() && self.no_echo_for(node) >= needed
    }

    /// Whether a missing echo suffices without witnesses. The shorter wait needs a second sign: an
    /// agent that was heard and fell silent, or a mostly reachable cluster whose control requests
    /// would reveal deaf watches.
    pub(crate) fn no_echo_suffices(&self, node: &Node) -> bool {
        let reachable = self.census.seen.alive as usize * 2 > self.world.nodes.len();
        let quick = (reachable || node.agent.heard.is_some()) && !self.api_server_was_lost();
        self.no_echo_for(node) >= if quick { NO_ECHO_ALONE } else { NO_ECHO_LONG }
    }

    fn api_server_was_lost(&self) -> bool {
        self.echoes.api_server_was_lost(self.now)
    }

    /// Whether the kubelet has not yet had its chance to refute a silence that began at `began`.
    pub(crate) fn awaits_echo(&self, node: &Node, began: Moment) -> bool {
        let track = &node.requests;
        let attempt = track.attempt_after(began);
        let failed = attempt.is_some_and(|(_, failed)| failed);
        if !track.is_askable() || failed || node.heartbeats.silent_long(self.now) {
            return false;
        }
        let sampled = || self.echoes.sample_attempted(node);
        // The echo reaches the watch as late as the request did.
        let asked = attempt.map(|(at, _)| at).max(track.open);
        let asked = asked.or_else(sampled);
        asked.is_none_or(|at| self.now.since(at) < ECHO_FLOOR)
    }
}
