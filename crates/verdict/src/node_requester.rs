//! Heartbeat requests through Nodes: which kubelets to ask, the control requests, and the rate limit.
//!
//! Every client that watches Nodes pays for such a request, so it is the last resort before a mark is
//! made or withheld.

use std::collections::VecDeque;
use std::time::Duration;

use swimlet_protocol::Moment;

use crate::constants::{
    ECHO_WITHIN, HEARD_WITHIN, NODE_CONTROL_INTERVAL, NODE_REQUESTS_PER_SECOND, NODE_SAMPLING_MAX,
    SHARED_CAUSE_AFTER,
};
use crate::node::NodeRef;
use crate::nodes::Slot;
use crate::state::Node;
use crate::suspicion::Suspicion;
use crate::time::Happened;
use crate::view::View;
use crate::wait::Wait;

#[derive(Clone, Debug, Default)]
pub(crate) struct NodeRequester {
    /// The requests that the caller has not taken; at most [`NODE_REQUESTS_PER_SECOND`].
    queued: VecDeque<NodeRef>,
    /// When the latest [`NODE_REQUESTS_PER_SECOND`] requests were made, oldest first.
    sent_at: VecDeque<Moment>,
    control_sent_at: Option<Moment>,
}

impl NodeRequester {
    pub(crate) fn take(&mut self) -> Option<NodeRef> {
        self.queued.pop_front()
    }

    /// Returns whether the rate limit let the request through.
    pub(crate) fn send(&mut self, now: Moment, node: &mut Node) -> bool {
        let is_old = |at: &mut Moment| now.since(*at) >= Duration::from_secs(1);
        self.sent_at.pop_front_if(is_old);
        if self.sent_at.len().max(self.queued.len()) >= NODE_REQUESTS_PER_SECOND {
            return false;
        }
        self.sent_at.push_back(now);
        self.queued.push_back(node.seen.node.clone());
        node.node_requests.request(now);
        true
    }

    pub(crate) fn send_control(&mut self, now: Moment, node: &mut Node) -> bool {
        let is_sent = self.send(now, node);
        if is_sent {
            self.control_sent_at = Some(now);
        }
        is_sent
    }

    /// The node to send a control request to, if a suspect's wait needs one.
    pub(crate) fn next_control(&self, view: &View<'_>) -> Option<Slot> {
        let (now, nodes) = (view.now, &view.world.nodes);
        let answered_at = view.echoes.through_node.answered_at();
        let needs_control = |node: &Node| {
            let since = view.node_unanswered_since(node);
            let due = since.map(|since| view.node_control_due(node, since));
            due.is_some_and(|due| answered_at < due && due <= now) && node.may_be_asked()
        };
        if self.control_sent_at.is_younger(now, NODE_CONTROL_INTERVAL)
            || !nodes.values().any(needs_control)
        {
            return None;
        }
        let candidates = nodes.entries().filter(|(_, node)| {
            let is_reachable = node.case.is_none() && node.had_agent(now);
            is_reachable
                && node.is_ready()
                && node.may_be_asked()
                && node.node_requests.is_free(now)
        });
        let turn = |(_, node): &(Slot, &Node)| {
            let asked_at = node.node_requests.asked_at();
            (node.in_doubt(), asked_at, node.seen.key)
        };
        candidates.min_by_key(turn).map(|(slot, _)| slot)
    }
}

/// The nodes to ask through their Node now. Those that peers miss come first, and member keys shuffle
/// the rest, so that the requests within the rate limit are a fair sample.
pub(crate) fn suspects(view: &View<'_>) -> Vec<Slot> {
    let nodes = &view.world.nodes;
    let mut due = nodes.select_unsorted(|node| is_due(view, node));
    due.sort_by_cached_key(|slot| {
        let node = &nodes[*slot];
        let is_reachable = view.missed_since(node).is_none();
        (is_reachable, node.node_requests.asked_at(), node.seen.key)
    });
    due
}

fn is_due(view: &View<'_>, node: &Node) -> bool {
    node.doubted_since().is_some_and(|since| {
        node.node_requests.is_free(view.now)
            && view.may_ask_through_node(node)
            && pod_had_its_turn(view, node, since)
            && mark_may_follow(view, node, since)
            && !is_left_to_sample(view, node)
    })
}

/// Whether hundreds of its zone have been asked, and none has answered. A request of its own would
/// only postpone the mark, because it gets the full wait.
fn is_left_to_sample(view: &View<'_>, node: &Node) -> bool {
    let asked_at = view.echoes.node_sample_unanswered(node);
    asked_at.is_some_and(|at| view.now.since(at) >= NODE_SAMPLING_MAX)
}

/// Whether the agent pod cannot settle a doubt that began at `since`.
fn pod_had_its_turn(view: &View<'_>, node: &Node, since: Moment) -> bool {
    let (now, pod) = (view.now, &node.requests);
    let is_stalled = now.since(view.after_outages(node, since)) >= SHARED_CAUSE_AFTER;
    if !pod.works() {
        true
    } else if pod.is_bound() {
        is_stalled && !view.can_ask(node) && !view.kubelet_is_silent(node, Wait::Full)
    } else {
        let was_asked = pod.open_since().is_some() || pod.asked_at() >= Some(since);
        is_stalled || (was_asked && !pod.is_in_transit(now))
    }
}

/// A host that answers is not marked during a shared cause, or on the strength of its Node alone if
/// its kubelet completes TLS handshakes. Verifiers need a moment to find that out.
fn mark_may_follow(view: &View<'_>, node: &Node, since: Moment) -> bool {
    let case = node.case.as_ref();
    let answers_tls = case
        .and_then(Suspicion::tls_answered_at)
        .is_within(view.now, HEARD_WITHIN)
        && case.and_then(Suspicion::dead_port_since).is_none();
    let is_verified = view.now.since(node.suspected_at().at_least(since)) >= ECHO_WITHIN;
    let may_be_shared = view.breakers.shared_cause().is_some() && !node.is_missed();
    view.silence_began(node).is_some() || (is_verified && !answers_tls && !may_be_shared)
}

#[cfg(test)]
mod tests;
