//! Heartbeat requests through Nodes: which kubelets to ask, the control requests, and the rate limit.
//!
//! Every client that watches Nodes pays for such a request, so it is the last resort before a mark is
//! made or suppressed.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use swimlet_protocol::Moment;

use crate::constants::{
    ECHO_WITHIN, HEARD_WITHIN, IN_TREE_GRACE, KUBELET_MINOR_TESTED, LAST_RESORT_RETRY,
    NODE_CONTROL_INTERVAL, NODE_REQUESTS_AT_ONCE, NODE_REQUESTS_PER_SECOND, NODE_SAMPLING_MAX,
    SHARED_CAUSE_HOLD_MAX, UNTESTED_CONTROLS_MAX,
};
use crate::evidence::nodes::{Nodes, Slot};
use crate::evidence::state::Node;
use crate::evidence::suspicion::Suspicion;
use crate::facts::view::View;
use crate::interface::node::NodeRef;
use crate::interface::outbox::Outbox;
use crate::interface::output::Output;
use crate::interface::switches::Off;
use crate::interface::wait::Wait;
use crate::rules::waits;
use crate::time::Happened;

#[derive(Clone, Debug, Default)]
pub(crate) struct NodeRequester {
    /// The requests that wait for those under way; at most [`NODE_REQUESTS_PER_SECOND`].
    queued: VecDeque<NodeRef>,
    under_way: usize,
    /// When the latest [`NODE_REQUESTS_PER_SECOND`] requests were made, oldest first.
    sent_at: VecDeque<Moment>,
    control_sent_at: Option<Moment>,
    /// The untested minor versions of which a kubelet has answered.
    proven_minors: BTreeSet<u8>,
}

impl NodeRequester {
    /// Emits the queued requests that have room.
    pub(crate) fn flush(&mut self, outbox: &mut Outbox) {
        while self.under_way < NODE_REQUESTS_AT_ONCE
            && let Some(node) = self.queued.pop_front()
        {
            self.under_way += usize::from(outbox.push(Output::RequestThroughNode(node)));
        }
    }

    pub(crate) const fn end(&mut self) {
        self.under_way = self.under_way.saturating_sub(1);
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

    /// Returns the minor version if it is newer than those tested, and none of its kubelets has answered.
    pub(crate) fn unproven(&self, minor: Option<u8>) -> Option<u8> {
        minor.filter(|minor| *minor > KUBELET_MINOR_TESTED && !self.proven_minors.contains(minor))
    }

    /// Records that a kubelet of this minor version has answered, so that the silence of the others counts.
    pub(crate) fn prove(&mut self, minor: u8, nodes: &mut Nodes) {
        self.proven_minors.insert(minor);
        for node in nodes.values_mut() {
            let unproven = self.unproven(node.node_requests.unproven_minor());
            node.node_requests.set_unproven_minor(unproven);
        }
    }

    /// The node to send a control request to, if a suspect's wait needs one. A suspect of an unproven
    /// version needs a control of that version.
    pub(crate) fn next_control(&self, view: &View<'_>) -> Option<Slot> {
        if self
            .control_sent_at
            .is_younger(view.now, NODE_CONTROL_INTERVAL)
        {
            return None;
        }
        let waiting = view
            .world
            .nodes
            .values()
            .filter(|node| needs_control(view, node));
        let versions: BTreeSet<_> = waiting
            .map(|node| node.node_requests.unproven_minor())
            .collect();
        versions
            .into_iter()
            .rev()
            .find_map(|unproven| pick_control(view, unproven))
    }
}

fn needs_control(view: &View<'_>, node: &Node) -> bool {
    let Some(asked_at) = node.node_requests.open_since() else {
        return false;
    };
    // The pod was asked first, and has control requests of its own. A late echo does not show that they still work.
    let pod_decides = view.can_ask(node)
        && view.echoes.slowest(view.now).is_zero()
        && node.pod_request_since().is_some_and(|at| at < asked_at);
    let is_unproven = node.node_requests.unproven_minor().is_some();
    let is_due = |silence| {
        let due = waits::node_control_due(view.stall_signs(node), silence);
        due <= view.now && (is_unproven || view.echoes.through_node.answered_at() < due)
    };
    let for_proof = !pod_decides && view.node_silence(node, asked_at).is_some_and(is_due);
    let for_last_resort = view
        .overdue_node_silence(node, asked_at)
        .is_some_and(is_due);
    (for_proof || for_last_resort) && node.may_be_asked() && !node.ignores_node_requests()
}

/// A reachable node of this unproven version, or of any proven one. The last resort must work without agents,
/// so for that any node will do that nothing speaks against.
fn pick_control(view: &View<'_>, unproven: Option<u8>) -> Option<Slot> {
    let now = view.now;
    let is_overdue = |node: &Node| node.may_be_asked() && view.overdue_since(node).is_some();
    let is_last_resort = view.world.nodes.values().any(is_overdue);
    let has_agent = move |node: &Node| node.suspicion.is_none() && node.had_agent(now);
    let reachable = || {
        view.world.nodes.entries().filter(move |(_, node)| {
            let seems_well = || !node.lacks_proof() && !is_overdue(node);
            (has_agent(node) || (is_last_resort && seems_well()))
                && node.is_ready()
                && node.may_be_asked()
                && node.node_requests.unproven_minor() == unproven
        })
    };
    let is_ignoring =
        |node: &Node| !node.lacks_proof() && node.node_requests.open_since().is_some();
    let ignoring = reachable().filter(|(_, node)| is_ignoring(node)).count();
    if unproven.is_some() && ignoring >= UNTESTED_CONTROLS_MAX {
        return None;
    }
    let turn = |(_, node): &(Slot, &Node)| {
        let asked_at = node.node_requests.asked_at();
        (
            !has_agent(node),
            node.lacks_proof(),
            asked_at,
            node.seen.key,
        )
    };
    let free = reachable().filter(|(_, node)| node.node_requests.is_free(now));
    free.min_by_key(turn).map(|(slot, _)| slot)
}

/// The nodes to ask through their Node now. Those that peers miss come first, and member keys shuffle
/// the rest, so that the requests within the rate limit are a fair sample.
pub(crate) fn suspects(view: &View<'_>) -> Vec<Slot> {
    let nodes = &view.world.nodes;
    let mut due = nodes.select_unsorted(|node| is_due(view, node));
    due.sort_by_cached_key(|slot| {
        let node = &nodes[*slot];
        let is_reachable = view.missed_since(node).is_none();
        let is_only_overdue = !node.lacks_proof();
        (
            is_only_overdue,
            is_reachable,
            node.node_requests.asked_at(),
            node.seen.key,
        )
    });
    due
}

fn is_due(view: &View<'_>, node: &Node) -> bool {
    let settles_proof = |since| {
        let replaces_pod = pod_had_its_turn(view, node, since)
            && mark_may_follow(view, node, since)
            && !is_left_to_sample(view, node);
        replaces_pod || is_last_chance(view, node, since)
    };
    let is_overdue = view.overdue_since(node).is_some()
        && !pod_may_answer(view, node)
        && !(node.node_requests.asked_at()).is_younger(view.now, LAST_RESORT_RETRY);
    (is_overdue || node.lacks_proof())
        && node.node_requests.is_free(view.now)
        && view.may_ask_through_node(node)
        && (is_overdue || node.unproven_since().is_some_and(settles_proof))
}

/// Whether an overdue kubelet is about to be asked through its pod, or has just been.
fn pod_may_answer(view: &View<'_>, node: &Node) -> bool {
    let pod = &node.requests;
    let is_young = |asked_at| view.now.since(asked_at) < ECHO_WITHIN;
    pod.must_echo() && pod.works() && pod.open_since().is_none_or(is_young)
}

/// Whether a host that answers is on its way to a mark, which [waits](crate::rules::holds::chance_to_object)
/// for this request.
fn is_last_chance(view: &View<'_>, node: &Node, since: Moment) -> bool {
    view.has_outlasted_echoes(node, since)
        && !stays_held(view, node, since)
        && view
            .missing_proof(node)
            .is_some_and(|missing_proof| missing_proof.host_answers)
}

/// Whether a shared cause suppresses the mark of a running kubelet for longer than the grace period. A dead
/// one may be marked sooner, and costs only one request.
fn stays_held(view: &View<'_>, node: &Node, since: Moment) -> bool {
    let dead_port_since = node.suspicion.as_ref().and_then(Suspicion::dead_port_since);
    view.breakers.shared_cause().is_some()
        && view.switches.is_on(Off::SharedCause)
        && dead_port_since
            .or(node.checks.kubelet_fails_since())
            .is_none()
        && view.now.since(since) + IN_TREE_GRACE < SHARED_CAUSE_HOLD_MAX
}

/// Whether hundreds of its zone have been asked, and none has answered. A request of its own would
/// only postpone the mark, because it gets the full wait.
fn is_left_to_sample(view: &View<'_>, node: &Node) -> bool {
    let asked_at = view.echoes.node_sample_unanswered(node);
    asked_at.is_some_and(|at| view.now.since(at) >= NODE_SAMPLING_MAX)
}

/// Whether the agent pod cannot restore a proof that ended at `since`.
fn pod_had_its_turn(view: &View<'_>, node: &Node, since: Moment) -> bool {
    let (now, pod) = (view.now, &node.requests);
    let is_stalled = view.has_outlasted_echoes(node, since);
    if !pod.works() {
        true
    } else if pod.must_echo() {
        is_stalled && !view.can_ask(node) && !view.unanswered(node).is_silent_by(Wait::Full)
    } else {
        let was_asked = pod.open_since().is_some() || pod.asked_at() >= Some(since);
        is_stalled || (was_asked && !pod.is_in_transit(now))
    }
}

/// A running kubelet is not marked during a shared cause, or on the strength of its Node alone if
/// its kubelet completes TLS handshakes. Verifiers need a moment to find that out.
fn mark_may_follow(view: &View<'_>, node: &Node, since: Moment) -> bool {
    let suspicion = node.suspicion.as_ref();
    let answers_tls = suspicion
        .and_then(Suspicion::tls_answered_at)
        .is_within(view.now, HEARD_WITHIN)
        && suspicion.and_then(Suspicion::dead_port_since).is_none();
    let is_verified = view.now.since(node.suspected_at().at_least(since)) >= ECHO_WITHIN;
    let may_be_shared = stays_held(view, node, since) && !node.is_missed();
    view.silence_began(node).is_some() || (is_verified && !answers_tls && !may_be_shared)
}

#[cfg(test)]
mod tests;
