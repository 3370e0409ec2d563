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
    /// Whether the leader may send this kubelet a heartbeat request through its Node. Every client that watches Nodes
    /// sees that write, so it is made only if nothing faster shows whether the kubelet lives: neither a default Lease,
    /// nor witnesses of the end of an announced shutdown. The last resort may ask even with default Leases.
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

    /// Whether the kubelet can be asked through its Node, and has not had the time to answer there since its proof of
    /// life ended. The request may still wait for the rate limit.
    ///
    /// The mark of a host that answers waits for this. A kubelet that the API server throttles fails its proof check
    /// and its pod's echo, but can still update its Node.
    pub(super) fn may_answer_through_node(&self, node: &Node) -> bool {
        let requests = &node.node_requests;
        if !self.may_ask_through_node(node) || requests.is_denied(self.now) {
            return false;
        }
        let since = (requests.pending_since()).map(|at| node.unproven_since().at_least(at));
        let wait = NODE_ECHO_WITHIN.max(2 * self.echoes.through_node.slowest());
        since.is_none_or(|since| !self.silence(node, Awaited::Answer, since).has_lasted(wait))
    }

    /// For how long a heartbeat request through the Node, made at `asked_at`, counts as unanswered; `None` if the node
    /// has proof of life. That time decides whether the kubelet is silent, so it excludes the time before the node's
    /// last proof ended and before its kubelet port last answered over TLS.
    pub(crate) fn node_silence(&self, node: &Node, asked_at: Moment) -> Option<Silence> {
        let tls_answered_at = node.suspicion.as_ref().and_then(Suspicion::tls_answered_at);
        let proof_ended_at = self.missing_proof(node)?.silence.began();
        let since = tls_answered_at.at_least(asked_at.max(proof_ended_at));
        Some(self.after_stalled_watch(node, since))
    }

    /// For how long a heartbeat request through the Node, made at `asked_at`, counts as unanswered for the last resort;
    /// `None` unless the kubelet is overdue, which takes almost 15 minutes without a heartbeat. Passed checks and TLS
    /// answers do not shorten it, so that they cannot keep a broken node Ready for ever.
    pub(crate) fn overdue_node_silence(&self, node: &Node, asked_at: Moment) -> Option<Silence> {
        Some(self.after_stalled_watch(node, asked_at.max(self.overdue_since(node)?)))
    }

    /// The time since `since` in which a request through the Node counts as unanswered. It excludes the time that a
    /// lost API server explains, so that a live kubelet does not count as silent.
    ///
    /// That loss can stall the kubelet's watch. The wait of 46 s outlasts the stall, but the kubelet then answers only
    /// at its next check of the Node (the status loop, every 10 s). So the silence counts from one loop after the loss.
    fn after_stalled_watch(&self, node: &Node, since: Moment) -> Silence {
        // A control plane node uses its own API server.
        let lost_at = self.echoes.api_server_lost_at();
        let lost_at = lost_at.filter(|_| !node.control_plane);
        // A working kubelet would have answered by then, so a later loss postpones the start no further.
        let answer_due_at = since + STATUS_LOOP;
        let next_loop_at = lost_at.map(|lost_at| lost_at.min(answer_due_at) + STATUS_LOOP);
        self.silence(node, Awaited::Answer, next_loop_at.at_least(since))
    }

    /// For how long heartbeat requests through the Node have brought no echo, which is zero until one is sent. `None`
    /// if the agent pod carries the requests, or the Node cannot.
    ///
    /// The mark of a silent host waits on this time, so that a kubelet that cannot be asked through its pod still gets
    /// a chance to object.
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
