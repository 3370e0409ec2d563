//! Heartbeat requests through pods: which kubelets to ask and when, the control requests, and the rate limit.

use std::collections::BTreeMap;

use swimlet_protocol::{Delay, Moment, NodeName, RateLimiter, Zone};

use crate::asking::pace;
use crate::constants::{
    API_SERVER_LOST_FOR, ASK_AGAIN_AFTER, ASK_GAP_MIN, CONTROL_BURST, CONTROL_INTERVAL,
    CONTROLS_UNANSWERED_MAX, ECHO_GAP_MAX, ECHO_WITHIN, HEARD_WITHIN, LAST_RESORT_RETRY, NODES_MAX,
    RENEWAL_SEEN_WITHIN, REQUEST_BURST, REQUEST_INTERVAL, REQUESTS_PER_TICK,
};
use crate::evidence::echo::Echo;
use crate::evidence::echo_health::EchoHealth;
use crate::evidence::nodes::{Nodes, Slot};
use crate::evidence::state::Node;
use crate::facts::view::View;
use crate::interface::outbox::Outbox;
use crate::interface::output::Output;
use crate::interface::request::{AgentPod, RequestStats};
use crate::interface::verdict::{Rule, Verdict};
use crate::interface::wait::Wait;
use crate::time::Happened;

#[derive(Clone, Debug)]
pub(crate) struct Requester {
    /// Pods whose Node is not known; at most [`NODES_MAX`].
    unplaced: BTreeMap<NodeName, AgentPod>,
    /// The control requests of the last [`API_SERVER_LOST_FOR`], oldest first.
    controls: Vec<(NodeName, Moment)>,
    rate_limit: RateLimiter,
    /// Whether requests wait in the Kubernetes client's queue; `None` if the caller does not say.
    has_backlog: Option<bool>,
    failed_at: Option<Moment>,
    stats: RequestStats,
}

/// Why a kubelet is to be asked, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Reason {
    /// Like [`Self::NewSilence`], but too few peers can check the node, so no sample can stand in for it.
    /// Such nodes alternate with the others of their zone.
    Unwitnessed,
    /// The kubelet has not been asked since peers began to miss the node.
    NewSilence,
    /// Its latest answer is too old, or it lacks proof of life.
    Again,
    /// Peers do not miss it, and many nodes lack proof of life together.
    SharedCause,
    /// Nothing speaks against it but a long time without a heartbeat.
    Overdue,
}

impl Default for Requester {
    fn default() -> Self {
        Self {
            unplaced: BTreeMap::new(),
            controls: Vec::new(),
            // One more token, for a control request.
            rate_limit: RateLimiter::new(REQUEST_INTERVAL, REQUEST_BURST + 1),
            has_backlog: None,
            failed_at: None,
            stats: RequestStats::default(),
        }
    }
}

impl Requester {
    pub(crate) fn stats(&self, nodes: &Nodes) -> RequestStats {
        let askable = nodes.values().filter(|node| node.requests.is_askable());
        RequestStats {
            askable: askable.count(),
            ..self.stats
        }
    }

    /// The counters, which requests through Nodes share.
    pub(crate) const fn counters(&mut self) -> &mut RequestStats {
        &mut self.stats
    }

    pub(crate) const fn set_backlog(&mut self, has_backlog: bool) {
        self.has_backlog = Some(has_backlog);
    }

    /// How many suspects this tick may ask. A request that expires in the client's queue counts as failed,
    /// which postpones its node's mark by most of a minute.
    ///
    /// If requests fail and none is echoed, waiting would only delay those through Nodes.
    pub(crate) fn room(&self, view: &View<'_>, delay: Delay) -> usize {
        let is_broken = self.failed_at.is_within(view.now, ECHO_GAP_MAX)
            && !view.echoes.worked_recently(view.now);
        match self.has_backlog.filter(|_| !is_broken) {
            None => usize::MAX,
            Some(true) => 0,
            Some(false) => pace::burst(REQUESTS_PER_TICK, view.world.nodes.len(), delay),
        }
    }

    /// Keeps a pod until its Node is listed.
    pub(crate) fn store_unplaced(&mut self, name: NodeName, pod: Option<AgentPod>) {
        self.unplaced.remove(&name);
        if self.unplaced.len() >= NODES_MAX {
            self.stats.pods_overflow += 1;
        } else if let Some(pod) = pod {
            self.unplaced.insert(name, pod);
        }
    }

    pub(crate) fn take_unplaced(&mut self, name: &NodeName) -> Option<AgentPod> {
        self.unplaced.remove(name)
    }

    /// Records what the pod watch saw, and returns the echo if there is a new one.
    pub(crate) fn update_pod(
        &mut self,
        now: Moment,
        node: &mut Node,
        pod: Option<AgentPod>,
    ) -> Option<Echo> {
        let echo = node.requests.update(now, pod)?;
        node.heartbeats.record_echo(echo);
        self.stats.echoes += 1;
        Some(echo)
    }

    pub(crate) fn record_failure(&mut self, now: Moment, node: Option<&mut Node>) {
        self.failed_at = Some(now);
        self.stats.failed += 1;
        if let Some(node) = node {
            node.requests.fail();
        }
    }

    /// If several reachable nodes do not echo, their watches may be stalled, and so may the suspects'.
    pub(crate) fn check_controls(&mut self, now: Moment, nodes: &Nodes, echoes: &mut EchoHealth) {
        self.controls
            .retain(|(_, at)| now.since(*at) < API_SERVER_LOST_FOR);
        let (mut overdue, mut proven) = (0, 0);
        let patience = ECHO_WITHIN.max(echoes.slowest(now));
        for (name, at) in &self.controls {
            let Some(node) = nodes.get(name) else {
                continue;
            };
            let due = *at + patience;
            let unanswered =
                node.requests.open_since().is_some() && !node.requests.echoed_since(*at);
            if unanswered && now > due && is_healthy(node, now) {
                overdue += 1;
                // Otherwise it may have died just now, and no peer has missed it yet.
                proven += usize::from(node.contact.last_known_alive().is_after(due));
            }
        }
        echoes.set_blocked(overdue > CONTROLS_UNANSWERED_MAX);
        if proven > CONTROLS_UNANSWERED_MAX {
            echoes.restart_silences(now);
        }
    }

    /// The node to send a control request to, if one is due. While a suspect's silence is being
    /// measured, one other node is asked per interval, in turn, or several if echoes have just stopped.
    pub(crate) fn next_control(&self, view: &View<'_>) -> Option<Slot> {
        let now = view.now;
        let older = self
            .controls
            .partition_point(|(_, at)| now.since(*at) >= CONTROL_INTERVAL);
        let just_asked = &self.controls[older..];
        let last = self.controls.last().map(|(_, at)| *at);
        let is_urgent = last.is_some_and(|at| view.echoes.gap_is_near(now, at));
        if just_asked.len() >= if is_urgent { CONTROL_BURST } else { 1 } {
            return None;
        }
        let is_measured = |node: &Node| {
            let open = node.requests.open_since();
            open.is_some_and(|since| now.since(since) >= ASK_GAP_MIN)
                && (node.requests.must_echo() || node.heartbeats.renews_within(RENEWAL_SEEN_WITHIN))
                && needs_heartbeat(view, node)
                && (mark_depends_on_echoes(node, now)
                    || !view.unanswered(node).is_silent_by(Wait::Full)
                    || (node.is_ready() && view.overdue_since(node).is_some()))
        };
        if !view.world.nodes.values().any(is_measured) {
            return None;
        }
        let echoed_recently = now.before(HEARD_WITHIN + view.echoes.slowest(now));
        let candidates = view.world.nodes.entries().filter(|(_, node)| {
            let answers = !node.lacks_proof() || node.requests.echoed_since(echoed_recently);
            let is_asked = just_asked.iter().any(|(name, _)| name == node.name());
            let is_free = node.requests.open_since().is_none() && !node.requests.is_in_transit(now);
            answers && node.requests.must_echo() && may_ask(node) && is_free && !is_asked
        });
        // After an unanswered one, a kubelet that has echoed keeps the silence from restarting.
        let latest = self.controls[..older]
            .last()
            .and_then(|(name, _)| view.world.nodes.get(name));
        let needs_echo = latest.is_some_and(|node| node.requests.open_since().is_some());
        let turn = |(_, node): &(Slot, &Node)| {
            let is_untried = needs_echo && !node.requests.echoed_since(echoed_recently);
            let asked_at = node.requests.asked_at();
            (is_untried, !is_healthy(node, now), asked_at, node.seen.key)
        };
        candidates.min_by_key(turn).map(|(slot, _)| slot)
    }

    /// Returns whether the control request was sent.
    pub(crate) fn send_control(&mut self, now: Moment, node: &mut Node, out: &mut Outbox) -> bool {
        let is_sent = self.rate_limit.delay(now, 1).is_zero() && self.send(now, node, out);
        if is_sent {
            self.stats.controls += 1;
            self.controls.retain(|(name, _)| name != node.name());
            self.controls.push((node.name().clone(), now));
        }
        is_sent
    }

    /// Returns whether the request to a suspect was sent. The last one of the budget is kept for the
    /// next control.
    pub(crate) fn ask(&mut self, now: Moment, node: &mut Node, out: &mut Outbox) -> bool {
        let is_sent = self.rate_limit.delay(now, 2).is_zero() && self.send(now, node, out);
        self.stats.sent += u64::from(is_sent);
        self.stats.postponed += u64::from(!is_sent);
        is_sent
    }

    fn send(&mut self, now: Moment, node: &mut Node, out: &mut Outbox) -> bool {
        debug_assert!(may_ask(node));
        self.rate_limit.reserve(now, 1);
        let request = node.requests.request(now, &node.seen.node.name);
        request.is_some_and(|request| out.push(Output::RequestHeartbeat(request)))
    }
}

/// The nodes whose kubelet should be asked now, the most urgent first. Zones take turns, and member
/// keys shuffle the nodes within each, so the requests within the rate limit are a fair sample.
pub(crate) fn suspects(view: &View<'_>) -> Vec<Slot> {
    let with_reason = |(slot, node)| Some((reason_to_ask(view, node)?, 0, node, slot));
    let mut due: Vec<_> = view.world.nodes.entries().filter_map(with_reason).collect();
    due.sort_unstable_by_key(|(reason, _, node, _)| match reason {
        Reason::Unwitnessed | Reason::NewSilence => (*reason, None, node.seen.key),
        _ => (*reason, node.requests.asked_at(), node.seen.key),
    });
    let mut turns: BTreeMap<(&Zone, bool), usize> = BTreeMap::new();
    for (reason, turn, node, _) in &mut due {
        let queue = (&node.seen.zone, *reason == Reason::Unwitnessed);
        *reason = Reason::NewSilence.max(*reason);
        let taken = turns.entry(queue).or_default();
        *taken += 1;
        *turn = *taken;
    }
    due.sort_unstable_by_key(|(reason, turn, node, _)| (*reason, *turn, node.name()));
    due.into_iter().map(|(.., slot)| slot).collect()
}

fn reason_to_ask(view: &View<'_>, node: &Node) -> Option<Reason> {
    let is_asked = node.requests.open_since().is_some() || node.requests.awaits_outcome(view.now);
    if is_asked || !needs_heartbeat(view, node) {
        return None;
    }
    let asked_at = node.requests.asked_at();
    let waited = |gap| !asked_at.is_younger(view.now, gap);
    match view.missed_since(node) {
        Some(since) if waited(ASK_GAP_MIN) && !asked_at.is_after(since) => {
            Some(match node.last().verdict {
                Verdict::Unverifiable => Reason::Unwitnessed,
                _ => Reason::NewSilence,
            })
        }
        // The request may have timed out in the etcd election that its node's failure caused.
        Some(_) if waited(ASK_GAP_MIN) && node.requests.has_failed_once() => Some(Reason::Again),
        _ if !waited(ASK_AGAIN_AFTER) => None,
        // After an API outage, every node's checks need a moment to pass again.
        None if view.now.since(view.api.working_since()) < ECHO_GAP_MAX => None,
        None if !node.lacks_proof() => waited(LAST_RESORT_RETRY).then_some(Reason::Overdue),
        None if view.breakers.shared_cause().is_some() => Some(Reason::SharedCause),
        _ => Some(Reason::Again),
    }
}

/// Whether only a heartbeat can show that the kubelet runs, and a mark could follow without one.
fn needs_heartbeat(view: &View<'_>, node: &Node) -> bool {
    let is_suspect = node.lacks_proof() || view.missed_since(node).is_some();
    (is_suspect || view.overdue_since(node).is_some()) && may_ask(node)
}

/// Whether a mark is still to come that a gap in the echoes would postpone, by restarting the node's
/// silence. A node that is not Ready may stay silent and unmarked for ever. Missed heartbeats do not end
/// the hold for a shared cause, but echoes do.
fn mark_depends_on_echoes(node: &Node, now: Moment) -> bool {
    let is_coming = node.is_ready() || node.last().verdict == Verdict::Withheld;
    node.last().rule == Rule::SharedCause || (is_coming && !node.heartbeats.missed_two_periods(now))
}

fn may_ask(node: &Node) -> bool {
    node.requests.is_askable() && node.may_be_asked()
}

/// Whether the node is reachable and its kubelet should echo.
fn is_healthy(node: &Node, now: Moment) -> bool {
    node.is_alive(now) && node.is_ready() && !node.checks.is_failing() && !node.lacks_proof()
}

#[cfg(test)]
mod tests;
