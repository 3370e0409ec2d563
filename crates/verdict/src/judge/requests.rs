//! Heartbeat requests: whom to ask and when, the control requests, and the rate limit.

use std::collections::BTreeMap;

use swimlet_protocol::{MemberKey, Moment, NodeName, Zone};

use super::Judge;
use crate::constants::{
    API_SERVER_LOST_FOR, ASK_AFTER, ASK_AGAIN_AFTER, ASK_GAP_MIN, ASK_UNHEARD_AFTER,
    CONTROL_INTERVAL, CONTROLS_UNANSWERED_MAX, ECHO_WITHIN, HEARD_WITHIN, NODES_MAX, REQUEST_BURST,
    REQUEST_INTERVAL,
};
use crate::input::ApiHealth;
use crate::node::NodeRef;
use crate::output::Output;
use crate::request::{AgentPod, RequestStats, RequestStatus};
use crate::state::Node;
use crate::verdict::Verdict;

/// The state of the request scheduler.
#[derive(Clone, Debug, Default)]
pub(super) struct Requests {
    /// Pods whose Node is not known; at most [`NODES_MAX`].
    unplaced: BTreeMap<NodeName, AgentPod>,
    /// The control requests of the last [`API_SERVER_LOST_FOR`], one per [`CONTROL_INTERVAL`].
    controls: Vec<(NodeName, Moment)>,
    /// When the rate limit allows the next request (the generic cell rate algorithm).
    allowed: Moment,
    stats: RequestStats,
}

/// Why a kubelet is to be asked, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Reason {
    /// It has not been asked since its peers lost it.
    NewSilence,
    /// Its latest answer is too old.
    Again,
}

impl Judge {
    /// Returns the state of a node's latest heartbeat request.
    #[must_use]
    pub fn request_status(&self, node: &NodeName) -> RequestStatus {
        let node = self.world.nodes.get(node);
        node.map_or(RequestStatus::NoPod, |node| {
            self.view().request_status(node)
        })
    }

    /// Returns the counters and gauges of heartbeat requests.
    #[must_use]
    pub fn request_stats(&self) -> RequestStats {
        let nodes = self.world.nodes.values();
        RequestStats {
            askable: nodes.filter(|node| node.requests.is_askable()).count(),
            ..self.requests.stats
        }
    }

    pub(super) fn agent_pod(&mut self, name: NodeName, pod: Option<AgentPod>) {
        let Some(node) = self.world.nodes.get_mut(&name) else {
            self.requests.unplaced.remove(&name);
            if self.requests.unplaced.len() >= NODES_MAX {
                self.requests.stats.pods_overflow += 1;
            } else if let Some(pod) = pod {
                self.requests.unplaced.insert(name, pod);
            }
            return;
        };
        if let Some(echo) = node.requests.see(self.now, pod) {
            node.heartbeats.echoed(echo.asked);
            if node.is_missed() && !self.census.seen.is_majority() {
                self.echoes.partitioned = Some(self.now);
            }
            self.requests.stats.echoes += 1;
            self.echoes.confirm(echo);
            self.hurry();
        }
        self.settle_if_waiting(&name);
    }

    /// Gives a new Node the pod that was seen before it.
    pub(super) fn place_pod(&mut self, name: &NodeName) {
        if let Some(pod) = self.requests.unplaced.remove(name) {
            self.agent_pod(name.clone(), Some(pod));
        }
    }

    pub(super) fn request_failed(&mut self, name: &NodeName) {
        self.requests.stats.failed += 1;
        if let Some(node) = self.world.nodes.get_mut(name) {
            node.requests.fail();
        }
    }

    pub(super) fn control_plane_node(&mut self, node: &NodeRef) {
        if let Some(known) = self.world.nodes.get_mut(&node.name) {
            known.control_plane |= known.seen.node == *node;
        }
    }

    pub(super) fn api_server_lost(&mut self, at: Moment) {
        self.echoes.api_server_lost = self.echoes.api_server_lost.max(Some(at));
    }

    /// Updates how far missing echoes can be trusted, and sends the requests that are due.
    pub(super) fn request_heartbeats(&mut self) {
        self.check_controls();
        self.check_control_plane();
        if self.leader && !self.paused && self.api == ApiHealth::Working {
            self.ask_control();
            self.ask_suspects();
        }
        self.echoes.take_samples(&self.world);
    }

    /// A reachable node that does not echo may have lost its API server, and so may the suspects.
    fn check_controls(&mut self) {
        let now = self.now;
        let controls = &mut self.requests.controls;
        controls.retain(|(_, at)| now.since(*at) < API_SERVER_LOST_FOR);
        let (mut overdue, mut proven, mut lost) = (0, 0, None);
        for (name, at) in controls.iter() {
            let Some(node) = self.world.nodes.get(name) else {
                continue;
            };
            let due = *at + ECHO_WITHIN;
            let unanswered = node.requests.open.is_some() && !node.requests.echoed_since(*at);
            if unanswered && now > due && is_healthy(node, now) {
                overdue += 1;
                // Otherwise it may have died just now, and nobody has missed it yet.
                if node.proven() > Some(due) {
                    proven += 1;
                    lost = Some(*at);
                }
            }
        }
        self.echoes.blocked = overdue > CONTROLS_UNANSWERED_MAX;
        if proven > CONTROLS_UNANSWERED_MAX {
            self.echoes.doubted = now;
        }
        if let Some(at) = lost {
            self.api_server_lost(at);
        }
    }

    /// A control plane node that fell silent and does not echo took its API server with it.
    fn check_control_plane(&mut self) {
        let now = self.now;
        let nodes = self.world.nodes.values().filter(|node| node.control_plane);
        let lost = nodes.filter_map(|node| {
            let fell = node.fell.filter(|at| now.since(*at) > ECHO_WITHIN)?;
            let since = node.unanswered_since().unwrap_or(fell).max(fell);
            let opened = node.suspicion.as_ref()?.opened;
            let overdue = node.requests.open.is_some() && now.since(since) > ECHO_WITHIN;
            (overdue || !node.requests.echoed_since(opened)).then_some(since)
        });
        if let Some(at) = lost.max() {
            self.api_server_lost(at);
        }
    }

    /// While a suspect's silence is being measured, asks one other node per interval, in turn.
    fn ask_control(&mut self) {
        let now = self.now;
        let last = self.requests.controls.last().map(|(_, at)| *at);
        if self.echoes.blocked || last.is_some_and(|at| now.since(at) < CONTROL_INTERVAL) {
            return;
        }
        let view = self.view();
        let is_measured = |node: &Node| {
            let waits = node.unanswered_since();
            waits.is_some_and(|since| now.since(since) >= ASK_GAP_MIN)
                && self.is_in_doubt(node)
                && !view.no_echo_for_long(node)
        };
        if !self.world.nodes.values().any(is_measured) {
            return;
        }
        let echoed_lately = now.before(HEARD_WITHIN);
        let candidates = self.world.nodes.values().filter(|node| {
            let answers = is_healthy(node, now) || node.requests.echoed_since(echoed_lately);
            answers && may_ask(node) && node.requests.open.is_none()
        });
        let turn = |node: &&Node| (!is_healthy(node, now), node.requests.asked(), node.seen.key);
        let control = candidates.min_by_key(turn);
        let Some(name) = control.map(|node| node.seen.node.name.clone()) else {
            return;
        };
        if self.send_request(&name) {
            self.requests.stats.controls += 1;
            self.requests.controls.retain(|(known, _)| *known != name);
            self.requests.controls.push((name, now));
        }
    }

    /// Zones take turns, and member keys shuffle the nodes within each, so that the requests within
    /// the rate limit are a fair sample of every zone.
    fn ask_suspects(&mut self) {
        let nodes = self.world.nodes.values();
        let mut due: Vec<(Reason, Option<Moment>, MemberKey, &Node)> = nodes
            .filter_map(|node| {
                let reason = self.reason_to_ask(node)?;
                let asked = node.requests.asked().filter(|_| reason == Reason::Again);
                Some((reason, asked, node.seen.key, node))
            })
            .collect();
        due.sort_unstable_by_key(|(reason, asked, key, _)| (*reason, *asked, *key));
        let mut turns: BTreeMap<&Zone, usize> = BTreeMap::new();
        let mut due: Vec<(Reason, usize, NodeName)> = due
            .into_iter()
            .map(|(reason, _, _, node)| {
                let turn = turns.entry(&node.seen.zone).or_default();
                *turn += 1;
                (reason, *turn, node.seen.node.name.clone())
            })
            .collect();
        due.sort_unstable();
        for (_, _, name) in &due {
            // The last request of the budget is kept for the next control.
            if self.requests.allowed + REQUEST_INTERVAL > self.now || !self.send_request(name) {
                self.requests.stats.postponed += 1;
                return;
            }
            self.requests.stats.sent += 1;
        }
    }

    fn reason_to_ask(&self, node: &Node) -> Option<Reason> {
        if node.requests.open.is_some() || !self.is_in_doubt(node) {
            return None;
        }
        let asked = node.requests.asked();
        let waited = |gap| asked.is_none_or(|at| self.now.since(at) >= gap);
        if waited(ASK_GAP_MIN) && self.missed_since(node) >= asked.or(Some(Moment::ORIGIN)) {
            Some(Reason::NewSilence)
        } else {
            waited(ASK_AGAIN_AFTER).then_some(Reason::Again)
        }
    }

    /// Since when peers have missed the host. A case that the first verifiers close never counts.
    fn missed_since(&self, node: &Node) -> Option<Moment> {
        let case = node.suspicion.as_ref()?;
        let lasts = node.is_missed() && self.now.since(case.opened) >= ASK_AFTER;
        let began = self.view().silence_began(node, case);
        began.or(lasts.then_some(case.opened))
    }

    /// Whether only a heartbeat can show that the kubelet runs, and a mark could follow without one.
    fn is_in_doubt(&self, node: &Node) -> bool {
        if !may_ask(node) {
            return false;
        }
        let case = node.suspicion.as_ref();
        let reached = node.agent.heard.max(case.and_then(|case| case.tls));
        let listening = self.started.max(self.resumed).max(node.first_seen);
        // The sweep opens a case at `HEARD_WITHIN`; its verifiers come first.
        let patience = reached.map_or(ASK_UNHEARD_AFTER, |_| HEARD_WITHIN + ECHO_WITHIN);
        self.now.since(reached.unwrap_or(listening).max(listening)) > patience
            || node.said.verdict == Verdict::Unverifiable
            || (node.word.says_failing() && !self.api_fails_for_many)
            || case.is_some_and(|case| case.dead_port_since.is_some())
            || self.missed_since(node).is_some()
    }

    /// Sends a request if the rate limit allows it.
    fn send_request(&mut self, name: &NodeName) -> bool {
        let now = self.now;
        let earliest = now.before(REQUEST_INTERVAL * REQUEST_BURST);
        let slot = self.requests.allowed.max(earliest);
        let node = self.world.nodes.get_mut(name).filter(|_| slot <= now);
        let Some(request) = node.and_then(|node| node.request_heartbeat(now)) else {
            return false;
        };
        self.requests.allowed = slot + REQUEST_INTERVAL;
        self.put(Output::RequestHeartbeat(request))
    }
}

/// Whether the node can be asked, and an answer would matter. A hold stops requests too.
fn may_ask(node: &Node) -> bool {
    node.requests.is_askable()
        && node.can_become_unknown()
        && !(node.seen.hold || node.seen.agentless || node.bears_ours())
}

/// Whether the node is reachable and its kubelet should echo.
fn is_healthy(node: &Node, now: Moment) -> bool {
    node.is_alive(now) && node.is_ready() && !node.word.says_failing()
}
