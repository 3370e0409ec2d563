//! What a kubelet has done with heartbeat requests through its Node.
//!
//! Its silence is evidence only after the full wait (46 s), which outlasts a stalled watch. Control requests prove only
//! the path, because a kubelet may have a slower status loop than the others, or a hung runtime.

use swimlet_protocol::Moment;

use crate::constants::{NODE_ECHO_WITHIN, RENEWAL_SEEN_WITHIN, STATUS_LOOP};
use crate::evidence::state::Node;
use crate::evidence::suspicion::Suspicion;
use crate::facts::Reachability;
use crate::facts::silence::Silence;
use crate::facts::view::{Awaited, View};
use crate::interface::table::Port;
use crate::time::Happened;

impl View<'_> {
    /// Whether requests through the Node are on, and nothing faster will show if its kubelet lives: a
    /// default Lease, or witnesses of the end of an announced shutdown.
    pub(crate) fn may_ask_through_node(&self, node: &Node) -> bool {
        let port = node.suspicion.as_ref().and_then(Suspicion::port);
        let has_shut_down = node.is_shutting_down()
            && port == Some(Port::Silent)
            && self.peers(node).reachability != Reachability::Unverifiable;
        let is_lease_slow =
            !self.api.leases_suffice() && !node.heartbeats.renews_within(RENEWAL_SEEN_WITHIN);
        node.node_requests.is_allowed()
            && (is_lease_slow || self.overdue_since(node).is_some())
            && node.may_be_asked()
            && !node.ignores_node_requests()
            && !has_shut_down
    }

    /// Whether the Node can carry a request, and the kubelet has not had the time to answer one since its
    /// proof of life ended. The request may still wait for the rate limit.
    pub(super) fn may_answer_through_node(&self, node: &Node) -> bool {
        let requests = &node.node_requests;
        if !self.may_ask_through_node(node) || requests.is_denied(self.now) {
            return false;
        }
        let since = (requests.pending_since()).map(|at| node.unproven_since().at_least(at));
        let wait = NODE_ECHO_WITHIN.max(2 * self.echoes.through_node.slowest());
        since.is_none_or(|since| !self.silence(node, Awaited::Answer, since).has_lasted(wait))
    }

    /// A request from `asked_at` counts from the last proof of life, and a TLS answer is one here.
    pub(crate) fn node_silence(&self, node: &Node, asked_at: Moment) -> Option<Silence> {
        let tls_answered_at = node.suspicion.as_ref().and_then(Suspicion::tls_answered_at);
        let proof_ended_at = self.missing_proof(node)?.silence.began();
        let since = tls_answered_at.at_least(asked_at.max(proof_ended_at));
        Some(self.after_stalled_watch(node, since))
    }

    /// The same for the last resort, which accepts no proof of life but a heartbeat.
    pub(crate) fn overdue_node_silence(&self, node: &Node, asked_at: Moment) -> Option<Silence> {
        Some(self.after_stalled_watch(node, asked_at.max(self.overdue_since(node)?)))
    }

    /// The silence that began at `since`, without the time that a lost API server explains.
    ///
    /// That loss can stall the kubelet's watch. The full wait outlasts the stall, but the kubelet then answers only at
    /// its next check of the Node (the status loop, every 10 s). So the silence counts from one loop after the loss.
    fn after_stalled_watch(&self, node: &Node, since: Moment) -> Silence {
        // A control plane node uses its own API server.
        let lost_at = self.echoes.api_server_lost_at();
        let lost_at = lost_at.filter(|_| !node.control_plane);
        // A working kubelet would have answered by then, so a later loss postpones the start no further.
        let answer_due_at = since + STATUS_LOOP;
        let next_loop_at = lost_at.map(|lost_at| lost_at.min(answer_due_at) + STATUS_LOOP);
        self.silence(node, Awaited::Answer, next_loop_at.at_least(since))
    }

    /// The time in which the Node has brought no echo, which is zero until it is asked. `None` if the pod
    /// carries the requests, or the Node cannot.
    pub(crate) fn node_try(&self, node: &Node) -> Option<Silence> {
        let requests = &node.node_requests;
        let is_needed = requests.open_since().is_some() || !self.can_ask(node);
        if !is_needed || !self.may_ask_through_node(node) || requests.is_denied(self.now) {
            return None;
        }
        let asked_at = requests.open_since().or(requests.unechoed_since());
        let silence = asked_at.and_then(|at| self.node_silence(node, at));
        Some(silence.unwrap_or(self.silence(node, Awaited::Answer, self.now)))
    }
}

#[cfg(test)]
mod tests;
