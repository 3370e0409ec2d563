//! The three rules of `swimlet-checker`, and the translation of a world into its ground truth.

mod complete;
mod pods;
mod requests;

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_checker::{self as checker, Bounds, Cluster, GRACE, Held, RENEWAL, Rule, Tally};
use swimlet_protocol::{Moment, Role};

use super::hangs::has_hung;
use super::marks::mark_delay;
use super::{Checker, Facts, Name, NodeFacts, Reporter, does_kubelet_work, is_host_healthy};
use crate::record::{FaultId, MemberId, NodeId, Reach, Record, Truth, What};
use crate::settings::Settings;
use crate::truth::{held_throughout, last_held, runs};
pub(crate) use complete::COMPLETE_WITHIN;
use requests::{Delays, TIMEOUT};
use swimlet_scenario::{Fault, KubeletState, Topology};

/// Within this time a new agent has joined and was asked for its proof check.
const JOINS: Duration = Duration::from_secs(30);
/// The time in which an aggregator that can write must replace a leader that cannot.
const ELECTION: Duration = Duration::from_secs(25);
/// How much later a mark may come while an aggregator has less CPU than docs/scale.md requires. Each
/// further fault can stall it, and a stall restarts every wait.
pub(crate) const STARVED_EXTRA_TIME: Duration = Duration::from_secs(180);

/// Checks [`Name::NotLater`], [`Name::NotWrong`] and [`Name::NotHasty`].
#[derive(Default)]
pub(super) struct Rules {
    checker: checker::Checker,
    pods: pods::Pods,
    settings: Settings,
    observed: Moment,
    faults: BTreeMap<FaultId, Active>,
    api_server_lost: bool,
    /// The latest leader, even if it has since stepped down.
    leader: Option<MemberId>,
    leader_host: Option<NodeId>,
    /// Since when that leader has been unable to write, while another aggregator could.
    electing_since: Option<Moment>,
    /// When each aggregator last started. It knows nothing of earlier proof checks.
    started: BTreeMap<MemberId, Moment>,
    /// For each node, the end of the latest stretch of [`JOINS`] in which its proof check could pass.
    check_passed: BTreeMap<NodeId, Moment>,
    /// For each node, whether its peers had reached it for a while when its kubelet last worked.
    was_reached: Vec<bool>,
    /// For each node, how many nodes had ever joined when it last could renew a Lease.
    nodes_at_failure: Vec<usize>,
    /// Since when each failed node has been left Ready for no reason that [`Name::Complete`] accepts.
    unmarked_since: BTreeMap<NodeId, Moment>,
}

/// A fault that was in effect since the last observation.
struct Active {
    fault: Fault,
    nodes: Vec<NodeId>,
    began: Moment,
    /// When its effect ends; `None` while that is open.
    until: Option<Moment>,
}

impl Active {
    /// Whether it is a join or a removal that is complete. Those never end as faults.
    fn is_complete(&self, at: Moment) -> bool {
        matches!(self.fault, Fault::Join { over: takes, .. } | Fault::Remove { grace: takes, .. }
            if at.since(self.began) > takes.duration())
    }

    /// Whether a new host answers at the node's address, and no Node may show that yet.
    fn just_took_address_of(&self, node: NodeId, now: Moment) -> bool {
        matches!(self.fault, Fault::Join { address_of, .. } if address_of == Some(node.0))
            && now.since(self.began) < RENEWAL
    }
}

/// The interval since the last observation, and what holds for all nodes in it.
struct Interval<'a> {
    facts: &'a dyn Facts,
    from: Moment,
    /// The truth of the leader's host.
    leader: Option<Truth>,
    delays: Delays,
    api_is_down: bool,
}

impl Checker for Rules {
    fn record(&mut self, facts: &dyn Facts, record: &Record, found: &mut Reporter<'_>) {
        match &record.what {
            What::FaultBegan { id, fault, nodes } => {
                let (fault, nodes, until) = (fault.clone(), nodes.clone(), None);
                self.faults.insert(
                    *id,
                    Active {
                        fault,
                        nodes,
                        began: record.at,
                        until,
                    },
                );
            }
            What::FaultEnded { id } => {
                if let Some(active) = self.faults.get_mut(id) {
                    let lingers = match active.fault {
                        Fault::ApiSlow { by } | Fault::WatchLag { by } => by.duration(),
                        _ => Duration::ZERO,
                    };
                    active.until = Some(record.at + lingers);
                }
            }
            What::Crashed { node } => {
                self.api_server_lost |= node.0 < u32::from(facts.topology().api_servers);
            }
            What::Started { member } if facts.is_aggregator(*member) => {
                self.started.insert(*member, record.at);
            }
            What::Leads { member } => self.leader = Some(*member),
            What::PodsMarked {
                node,
                is_for_hang: true,
                ..
            } if has_hung(facts, *node, record.at) => {
                self.check_state(facts, found);
                report(self.checker.mark_hung_host(node.0 as usize), found);
            }
            What::Written { node, .. } | What::PodsMarked { node, .. } => {
                self.check_state(facts, found);
                report(self.checker.mark(node.0 as usize), found);
            }
            _ => {}
        }
    }

    fn check_state(&mut self, facts: &dyn Facts, found: &mut Reporter<'_>) {
        let now = facts.now();
        let cluster = self.cluster(facts);
        for (id, active) in &self.faults {
            if !active.is_complete(self.observed) {
                self.checker
                    .fault_in_effect(now.since(Moment::ORIGIN), id.0.into());
            }
        }
        report(
            self.checker.observe(now.since(Moment::ORIGIN), &cluster),
            found,
        );
        self.pods.observe(facts, &mut self.checker, &cluster, found);
        self.check_complete(facts, &cluster, found);
        self.observed = now;
        self.faults
            .retain(|_, active| active.until.is_none_or(|until| until > now));
    }

    fn awaited_marks(&self) -> Vec<usize> {
        self.checker.awaited_marks().collect()
    }

    fn tally(&self) -> Option<&Tally> {
        Some(self.checker.tally())
    }

    fn bounds(&self) -> Option<Bounds> {
        Some(self.checker.bounds())
    }
}

fn report(violations: Vec<checker::Violation>, found: &mut Reporter<'_>) {
    for violation in violations {
        let name = match violation.rule {
            Rule::NotLater => Name::NotLater,
            Rule::NotWrong => Name::NotWrong,
            Rule::NotHasty => Name::NotHasty,
        };
        found.add(name, violation.text);
    }
}

impl Rules {
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            settings,
            ..Self::default()
        }
    }

    fn any(&self, counts: impl Fn(&Fault) -> bool) -> bool {
        self.faults.values().any(|active| counts(&active.fault))
    }

    fn hits(&self, node: NodeId, counts: impl Fn(&Fault) -> bool) -> bool {
        let hits = |active: &Active| counts(&active.fault) && active.nodes.contains(&node);
        self.faults.values().any(hits)
    }

    fn cluster(&mut self, facts: &dyn Facts) -> Cluster {
        let leader = facts.leader_host();
        let interval = Interval {
            facts,
            from: self.observed,
            leader: leader.and_then(|host| facts.truth(host)),
            delays: self.delays(facts),
            api_is_down: self.any(|it| *it == Fault::ApiDown),
        };
        self.leader_host = leader.or(self.leader_host);
        let can_write = self.can_write(&interval);
        self.checker
            .set_slow_leases(facts.topology().lease != Topology::default().lease);
        if has_slow_leases(facts.topology()) {
            let grace = facts.topology().in_tree_grace.duration();
            self.checker.set_in_tree_grace(if grace.is_zero() {
                Duration::MAX
            } else {
                grace
            });
        }
        self.set_extra_times(facts);
        let ids = (0..facts.nodes()).map(NodeId);
        let mut nodes: Vec<_> = ids.map(|node| self.node(&interval, node)).collect();
        let sees_echoes = can_write && self.electing_since.is_none();
        self.compare(&interval, &mut nodes, sees_echoes);
        self.set_node_requests(&interval, &nodes, sees_echoes);
        if !has_slow_leases(facts.topology()) {
            // A Lease and an open port prove a node's life without its agent.
            for node in &mut nodes {
                node.has_peers |= node.answers == Held::Always;
            }
        }
        Cluster {
            paused: self.any(|it| *it == Fault::Pause),
            can_write,
            api_server_lost: std::mem::take(&mut self.api_server_lost),
            nodes,
        }
    }

    /// Lets marks come later under a mark delay, and below the manual's CPU rule.
    fn set_extra_times(&mut self, facts: &dyn Facts) {
        let (settings, now, nodes) = (&self.settings, facts.now(), facts.nodes());
        let required = (nodes / 5).max(if nodes > 10 { 50 } else { 0 });
        let is_starved = facts.aggregator_hosts().into_iter().any(|host| {
            let limit = settings.millicores(host, Role::Aggregator, now);
            limit.is_some_and(|limit| limit < required)
        });
        for node in 0..nodes {
            let delay = mark_delay(
                settings,
                NodeId(node),
                now,
                facts.topology().node_mark_delay,
            );
            let extra_time = delay + STARVED_EXTRA_TIME * u32::from(is_starved);
            self.checker.set_extra_time(node as usize, extra_time);
        }
    }

    /// Whether an aggregator could write. If the leader cannot, the others get [`ELECTION`] to replace it.
    fn can_write(&mut self, interval: &Interval<'_>) -> bool {
        let facts = interval.facts;
        let times_out =
            self.any(|it| matches!(it, Fault::ApiSlow { by } if by.duration() >= TIMEOUT));
        let mut able = facts.aggregator_hosts();
        able.retain(|host| {
            let reaches_api = interval.always(*host, |it| runs(it) && it.api);
            reaches_api && !times_out && !facts.loses_api_packets(*host)
        });
        if able.is_empty() || self.leader_host.is_some_and(|host| able.contains(&host)) {
            self.electing_since = None;
            return !able.is_empty();
        }
        let since = *self.electing_since.get_or_insert(interval.from);
        facts.now().since(since) > ELECTION
    }

    /// Whether the node's proof check has had no chance to pass since the leader started.
    fn lacks_check(&mut self, interval: &Interval<'_>, node: NodeId, bad_token: bool) -> bool {
        let (facts, now) = (interval.facts, interval.facts.now());
        if !bad_token
            && held_throughout(facts.history(node), now.before(JOINS), now, check_can_pass)
        {
            self.check_passed.insert(node, now);
        }
        let started = self.leader.and_then(|leader| self.started.get(&leader));
        let known_from = started.map_or(Moment::ORIGIN, |at| *at + JOINS);
        let is_known = (self.check_passed.get(&node)).is_some_and(|at| *at >= known_from);
        !is_known && (bad_token || interval.agent_is_new(node))
    }

    /// The truth of one node, except for what [`Self::compare`] adds.
    fn node(&mut self, interval: &Interval<'_>, node: NodeId) -> checker::Node {
        let (facts, from) = (interval.facts, interval.from);
        let state = facts.node(node);
        let agent_runs = state.pod_since.is_some_and(|since| since <= from);
        let webhook = self.settings.webhook_latency(node, from);
        let is_refused = webhook + interval.delays.api >= TIMEOUT && !webhook.is_zero()
            || self.any(|fault| *fault == Fault::RequestsDenied);
        let is_askable = agent_runs
            && facts.topology().kubelets_echo
            && interval.delays.are_bounded
            && !is_refused;
        let is_throttled = self.settings.is_throttled(node, from);
        let watches = facts.echoes_since(node).is_some_and(|since| since <= from)
            && !is_throttled
            && self.settings.kubelet_lag(node, from) < requests::SLOW;
        // A kubelet with a deaf watch may still owe the echo of a request from before the denial.
        let is_denied = is_refused && watches;
        let can_renew = interval.can_renew(node);
        let are_refused = is_denied
            || is_throttled
            || state.pod_since.is_none()
            || !facts.topology().kubelets_echo;
        self.checker
            .set_requests_refused(node.0 as usize, are_refused);
        self.checker
            .set_kubelet(node.0 as usize, interval.kubelet(node));
        let bad_token =
            is_throttled || self.hits(node, |it| matches!(it, Fault::TokenRejected { .. }));
        let lacks_check = self.lacks_check(interval, node, bad_token);
        // A rejected token cuts the agent off from the proof, as a firewall would.
        let had_peers_until = |to| {
            let has_peers = |it: &Truth| is_host_healthy(it) && interval.agent_answers(it);
            !bad_token && held_throughout(facts.history(node), from, to, has_peers)
        };
        checker::Node {
            exists: facts.truth(node).is_some_and(|truth| truth.exists),
            // A live node whose agent does not start is no part of a shared cause.
            has_agent_pod: agent_runs
                || (facts.has_stopped_agent_pod(node) && can_renew == Held::Never),
            can_renew,
            answers: interval.answers(node, state),
            has_peers: had_peers_until(facts.now()),
            can_echo: is_askable
                && watches
                && interval.delays.are_steady
                && !facts.loses_api_packets(node),
            can_be_asked: is_askable,
            fails_visibly: false,
            on_hold: self.hits(node, |it| matches!(it, Fault::Hold { .. }))
                || self.settings.is_observed(node, from),
            must_keep_lease: has_slow_leases(facts.topology())
                && (lacks_check
                    || !(facts.topology().kubelets_echo
                        || self.node_accepts_requests(interval, node))),
            is_unknown: state.is_unknown,
            // A control request that was echoed just before a crash shows no live suspect.
            echoed: state
                .echoed
                .is_some_and(|at| at > from && !had_peers_until(at)),
        }
    }

    /// Adds what depends on the other nodes: control requests, witnesses and a majority.
    fn compare(&mut self, interval: &Interval<'_>, nodes: &mut [checker::Node], sees_echoes: bool) {
        let facts = interval.facts;
        let count =
            |counts: fn(&checker::Node) -> bool| nodes.iter().filter(|it| counts(it)).count();
        let controls = count(|it| it.can_echo && it.can_renew == Held::Always && !it.on_hold);
        let peers = count(|it| it.has_peers);
        let existing = count(|it| it.exists);
        let has_peers: Vec<_> = nodes.iter().map(|it| it.has_peers).collect();
        // Nodes that joined after a failure are no part of its quorum. They have the highest numbers.
        let has_witnesses = |older: usize| {
            let newer = has_peers.iter().skip(older).filter(|has| **has).count();
            peers >= 3 && (peers - newer) * 2 > existing.saturating_sub(newer)
        };
        self.was_reached.resize(nodes.len(), false);
        self.nodes_at_failure.resize(nodes.len(), nodes.len());
        for (id, node) in (0..).map(NodeId).zip(nodes) {
            let is_control = node.can_echo && node.can_renew == Held::Always && !node.on_hold;
            node.can_be_asked &= controls > usize::from(is_control);
            node.can_echo &= sees_echoes;
            // A struggling leader may miss a failure, but may also have asked a working kubelet.
            node.can_be_asked &= sees_echoes || node.can_renew != Held::Never;
            let index = id.0 as usize;
            let is_shutting_down = facts.announces_shutdown(id);
            if !node.is_unknown {
                self.checker.set_shutting_down(index, is_shutting_down);
            }
            if node.can_renew == Held::Never {
                let has_witnesses = has_witnesses(self.nodes_at_failure[index]);
                node.fails_visibly = self.was_reached[index]
                    && self.shows_failure(interval, id, node, has_witnesses);
            } else {
                self.nodes_at_failure[index] = has_peers.len();
                // A failure may have begun in this interval.
                let is_sound = node.can_renew == Held::Always;
                let until = if is_sound { facts.now() } else { interval.from };
                // A shutdown ends the agent, and peers then check only the kubelet's port.
                let needs_no_agent = is_shutting_down && self.was_reached[index];
                self.was_reached[index] =
                    held_throughout(facts.history(id), until.before(RENEWAL), until, |it| {
                        is_host_healthy(it)
                            && (needs_no_agent || interval.agent_answers(it))
                            && interval.reaches(it, port)
                    });
            }
        }
    }

    /// Whether the node's agent or its peers can see its failure without a heartbeat request.
    fn shows_failure(
        &self,
        interval: &Interval<'_>,
        id: NodeId,
        node: &checker::Node,
        has_witnesses: bool,
    ) -> bool {
        let facts = interval.facts;
        let hangs = |it: &Truth| it.kubelet == KubeletState::Hung || it.kubelet_frozen;
        let agent_sees_it = node.has_peers
            && interval.always(id, |it| it.kubelet == KubeletState::Dead || hangs(it));
        let peers_see_it = (node.answers == Held::Never && !interval.reported_after_failing(id))
            || interval.always(id, |it| {
                is_host_healthy(it) && hangs(it) && interval.reaches(it, port)
            });
        // To an agent that started after the failure, the port looks closed from the start.
        let has_new_agent = node.answers != Held::Never && interval.agent_is_new(id);
        let is_answered_for = facts.rejects_checks_of(id)
            || (self.faults.values()).any(|it| it.just_took_address_of(id, facts.now()));
        !is_answered_for && !has_new_agent && (agent_sees_it || (has_witnesses && peers_see_it))
    }
}

/// Whether Kubernetes alone would take longer than by default.
fn has_slow_leases(topology: &Topology) -> bool {
    topology.lease != Topology::default().lease || topology.in_tree_grace.duration() > GRACE
}

/// Whether the node's proof check can pass, and its result can reach a peer.
fn check_can_pass(truth: &Truth) -> bool {
    is_host_healthy(truth) && does_kubelet_work(truth) && truth.agent && truth.mesh > Reach::Nobody
}

const fn mesh(truth: &Truth) -> Reach {
    truth.mesh
}

const fn port(truth: &Truth) -> Reach {
    truth.kubelet_port
}

impl Interval<'_> {
    fn always(&self, node: NodeId, holds: impl Fn(&Truth) -> bool) -> bool {
        held_throughout(self.facts.history(node), self.from, self.facts.now(), holds)
    }

    /// Whether a node is on the leader's side: it reaches every host, or both reach most.
    fn reaches(&self, truth: &Truth, path: fn(&Truth) -> Reach) -> bool {
        let leader = self.leader.as_ref().map_or(Reach::All, path);
        path(truth) == Reach::All || path(truth).min(leader) >= Reach::Most
    }

    fn agent_answers(&self, truth: &Truth) -> bool {
        truth.agent && !truth.agent_frozen && self.reaches(truth, mesh)
    }

    /// Whether a delayed status report arrives after its host failed. The node then looks like a live
    /// one that has lost its peers.
    fn reported_after_failing(&self, node: NodeId) -> bool {
        let (history, now) = (self.facts.history(node), self.facts.now());
        let works = |it: &Truth| runs(it) && does_kubelet_work(it);
        self.facts.status_delivery(node) > last_held(history, now, Duration::ZERO, works)
    }

    /// Whether an agent runs whose proof check has had no chance to pass since it started.
    fn agent_is_new(&self, node: NodeId) -> bool {
        let history = self.facts.history(node);
        let stopped = history.iter().rposition(|(_, truth)| !truth.agent);
        let since_start = &history[stopped.map_or(0, |index| index + 1)..];
        !since_start.is_empty()
            && last_held(since_start, self.facts.now(), JOINS, check_can_pass).is_none()
    }

    fn can_renew(&self, node: NodeId) -> Held {
        // An outage of the API server is no failure of each node.
        let is_outage = self.api_is_down && !self.facts.is_cut_off_from_api(node);
        let can = |truth: &Truth| {
            let api = truth.api || is_outage;
            truth.exists && runs(truth) && does_kubelet_work(&Truth { api, ..*truth })
        };
        if self.always(node, |truth| !can(truth)) {
            Held::Never
        } else if self.always(node, can) && !self.facts.loses_api_packets(node) {
            Held::Always
        } else {
            Held::Sometimes
        }
    }

    fn kubelet(&self, node: NodeId) -> checker::Kubelet {
        let is_down =
            |truth: &Truth| truth.kubelet != KubeletState::Running || truth.kubelet_frozen;
        if !self.always(node, is_down) {
            checker::Kubelet::Runs
        } else if self.always(node, |truth| !self.agent_answers(truth)) {
            checker::Kubelet::DownWithAgent
        } else if self.always(node, |truth| truth.api) {
            checker::Kubelet::Down
        } else {
            checker::Kubelet::DownWithoutApi
        }
    }

    fn answers(&self, node: NodeId, state: NodeFacts) -> Held {
        let port_answers = |it: &Truth| self.reaches(it, port) && !self.facts.has_moved(node);
        let answers = |it: &Truth| runs(it) && (port_answers(it) || self.agent_answers(it));
        let is_silent = |it: &Truth| {
            !runs(it) || (port(it) == Reach::Nobody && (!it.agent || mesh(it) == Reach::Nobody))
        };
        if self.always(node, answers) && !state.is_lossy {
            Held::Always
        } else if self.always(node, is_silent) && !self.facts.rejects_checks_of(node) {
            Held::Never
        } else {
            Held::Sometimes
        }
    }
}
