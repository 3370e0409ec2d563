//! Derives the checker's ground truth from a history, and runs a checker on it for each step.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_checker::{Checker, Cluster, HUNG_FOR, Held, Node, RENEWAL, Rule, Violation};
use swimlet_protocol::Role;

use super::fault::{Kind, Loss};
use super::history::{AgentPod, Entry, Event, KUBERNETES_REASON, Phase, Replica};
use super::{Leases, NODES};

#[cfg(test)]
mod tests;

/// The longest time between two observations.
const TICK: Duration = Duration::from_secs(1);
/// TCP's back-off can stall a watch for as long again as its packets were dropped. client-go's
/// health check replaces the connection after this time at most.
const LONGEST_WATCH_STALL: Duration = Duration::from_secs(45);
/// With client-go's usual timing, a takeover needs up to 24 s. If an aggregator could write for longer
/// and none is elected, that is swimlet's fault and no exemption.
const LONGEST_ELECTION: Duration = Duration::from_secs(25);
/// The default node mark delay, less 3 s in which the last probes before a failure may go unanswered.
const NODE_MARKED_FROM: Duration = Duration::from_secs(37);

/// What swimlet marks, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Replica,
    Node,
}

/// The result of the rules for one step.
#[derive(Debug, Default)]
pub(super) struct Checked {
    pub(super) checker: Checker,
    /// With their times, earliest first.
    pub(super) violations: Vec<(Duration, Violation)>,
}

impl Step {
    pub(super) const ALL: [Self; 2] = [Self::Replica, Self::Node];
}

/// Checks one step in the history up to `end`.
///
/// Both steps have the same deadlines. The delay counts from the failure, and so ends before any of them.
pub(super) fn check(history: &[Entry], end: Duration, leases: Leases, step: Step) -> Checked {
    let mut replay = Replay::new(step);
    replay.checker.set_slow_leases(leases == Leases::Off);
    for Entry { at, event } in history {
        replay.advance(*at);
        if let Some((_, node)) = replay.truth.apply(event).filter(|(of, _)| *of == step) {
            replay.mark(node);
        }
    }
    replay.advance(end);
    Checked {
        checker: replay.checker,
        violations: replay.violations,
    }
}

/// Observes at every event, so that the truth is constant between two observations.
struct Replay {
    step: Step,
    truth: Truth,
    checker: Checker,
    violations: Vec<(Duration, Violation)>,
}

impl Replay {
    fn new(step: Step) -> Self {
        Self {
            step,
            truth: Truth::default(),
            checker: Checker::default(),
            violations: Vec::new(),
        }
    }

    /// Checks a mark that swimlet has just made.
    fn mark(&mut self, node: usize) {
        let now = self.truth.now;
        self.observe(now);
        let failed_for = now - self.truth.nodes[node].healthy_at;
        let is_early = self.step == Step::Node && failed_for < NODE_MARKED_FROM;
        let early = is_early.then(|| Violation {
            rule: Rule::NotHasty,
            text: format!(
                "node {node} was marked {failed_for:?} after its fault, within the delay"
            ),
        });
        let violations = match self.step {
            Step::Replica if self.truth.has_hung(node) => self.checker.mark_hung_host(node),
            _ => self.checker.mark(node),
        };
        let violations = violations.into_iter().chain(early);
        self.violations
            .extend(violations.map(|violation| (now, violation)));
    }

    fn advance(&mut self, to: Duration) {
        while self.truth.now < to {
            self.observe(to.min(self.truth.now + TICK));
        }
    }

    fn observe(&mut self, now: Duration) {
        let cluster = self.truth.until(now, self.step);
        for node in 0..NODES {
            self.checker
                .set_requests_refused(node, self.truth.refuses_requests(node));
        }
        for (_, began) in self.truth.faults.values() {
            // No two faults begin in the same nanosecond.
            let id = u64::try_from(began.as_nanos()).unwrap_or(u64::MAX);
            self.checker.fault_in_effect(now, id);
        }
        let violations = self.checker.observe(now, &cluster).into_iter();
        self.violations
            .extend(violations.map(|violation| (now, violation)));
    }
}

/// The state of the cluster after some events.
#[derive(Default)]
struct Truth {
    now: Duration,
    /// The phase and the start of each fault that is not over.
    faults: BTreeMap<(Kind, Option<usize>), (Phase, Duration)>,
    nodes: [NodeState; NODES],
    /// The node of the Lease's holder, unless that process has ended.
    leader: Option<usize>,
    /// For how long an aggregator could have written while none that could was elected.
    election: Duration,
}

#[derive(Default)]
struct NodeState {
    /// The reason of its `Ready=Unknown`.
    unknown: Option<String>,
    replica: Replica,
    agent_pod: AgentPod,
    agent_runs: bool,
    aggregator_runs: bool,
    deaf_until: Duration,
    /// When a fault or a stalled watch last affected it.
    troubled_at: Duration,
    /// When it had last been free of both for a whole [`RENEWAL`].
    healthy_at: Duration,
}

impl Truth {
    /// Applies an event at the current time. Returns the step and the node if the event is a mark by swimlet.
    fn apply(&mut self, event: &Event) -> Option<(Step, usize)> {
        match *event {
            Event::Fault(kind, node, phase) => self.enter(kind, node, phase),
            Event::Unknown(node, ref reason) => {
                let is_mark = |reason: &Option<String>| {
                    reason.iter().any(|reason| reason != KUBERNETES_REASON)
                };
                let before = std::mem::replace(&mut self.nodes[node].unknown, reason.clone());
                return (is_mark(reason) && !is_mark(&before)).then_some((Step::Node, node));
            }
            Event::Replica(node, replica) => {
                let state = &mut self.nodes[node];
                state.replica = replica;
                // Under an Unknown, the pods only follow their Node.
                let is_first_step = replica == Replica::Marked && state.unknown.is_none();
                return is_first_step.then_some((Step::Replica, node));
            }
            Event::AgentPod(node, pod) => self.nodes[node].agent_pod = pod,
            Event::Process(node, Role::Agent, pid) => self.nodes[node].agent_runs = pid.is_some(),
            Event::Process(node, Role::Aggregator, pid) => {
                let ran = std::mem::replace(&mut self.nodes[node].aggregator_runs, pid.is_some());
                self.leader.take_if(|leader| ran && *leader == node);
            }
            Event::Leader(ref holder) => self.leader = holder.as_ref().map(|(node, _)| *node),
        }
        None
    }

    fn enter(&mut self, kind: Kind, node: Option<usize>, phase: Phase) {
        let known = self.faults.remove(&(kind, node));
        let began = known.map_or(self.now, |(_, began)| began);
        if phase != Phase::Over {
            self.faults.insert((kind, node), (phase, began));
        } else if let Some(node) = node.filter(|_| kind.stalls_watches()) {
            self.nodes[node].deaf_until = self.now + (self.now - began).min(LONGEST_WATCH_STALL);
        }
    }

    /// Returns what is true from the current time until `now`, and moves on to `now`.
    fn until(&mut self, now: Duration, step: Step) -> Cluster {
        let leader_can_write = self.leader.is_some_and(|node| self.could_write(node));
        let is_electing = !leader_can_write && (0..NODES).any(|node| self.could_write(node));
        self.election = if is_electing {
            self.election + (now - self.now)
        } else {
            Duration::ZERO
        };
        let cluster = Cluster {
            paused: false,
            can_write: leader_can_write || self.election > LONGEST_ELECTION,
            // The only API server keeps running, and keeps its watches while etcd stalls.
            api_server_lost: false,
            nodes: (0..NODES).map(|node| self.node(node, step)).collect(),
        };
        for node in 0..NODES {
            let has_fault = self.faults_of(node).next().is_some();
            let state = &mut self.nodes[node];
            if has_fault || self.now < state.deaf_until {
                state.troubled_at = now;
            } else if now - state.troubled_at >= RENEWAL {
                state.healthy_at = now;
            }
        }
        self.now = now;
        cluster
    }

    fn node(&self, node: usize, step: Step) -> Node {
        let state = &self.nodes[node];
        let has_agent_pod = state.agent_pod != AgentPod::NotRunning;
        let answers_control_requests = |other: usize| {
            other != node && self.can_echo(other) && self.is_spared(other, Loss::Renewal)
        };
        let is_visible = |(kind, phase): (Kind, Phase)| {
            let loses_only_api = kind.causes(Loss::Echo) && !kind.causes(Loss::Answers);
            phase == Phase::Active && kind.is_node_failure() && !loses_only_api
        };
        Node {
            has_agent_pod,
            can_renew: self.spared(node, Loss::Renewal),
            answers: self.spared(node, Loss::Answers),
            has_peers: state.agent_runs && self.is_spared(node, Loss::Peers),
            can_echo: self.can_echo(node),
            can_be_asked: has_agent_pod && (0..NODES).any(answers_control_requests),
            fails_visibly: self.faults_of(node).any(is_visible),
            is_unknown: match step {
                Step::Replica => state.replica != Replica::Ready,
                Step::Node => state.unknown.is_some(),
            },
            // No Node is deleted or held, every kubelet can be checked, and the checker needs echoes
            // only after the loss of an API server.
            ..Node::HEALTHY
        }
    }

    /// Whether the node's kubelet has hung for long enough, and its agent does not answer either.
    fn has_hung(&self, node: usize) -> bool {
        let mut hangs = [Kind::Frozen, Kind::KubeletHung].into_iter();
        let began = hangs.find_map(|kind| self.faults.get(&(kind, Some(node))));
        began.is_some_and(|(_, began)| self.now - *began >= HUNG_FOR)
            && !self.is_spared(node, Loss::Peers)
    }

    fn can_echo(&self, node: usize) -> bool {
        let state = &self.nodes[node];
        state.agent_pod == AgentPod::Running
            && self.is_spared(node, Loss::Echo)
            && self.now >= state.deaf_until
    }

    fn refuses_requests(&self, node: usize) -> bool {
        self.nodes[node].agent_pod == AgentPod::NotRunning
            || self.faults.contains_key(&(Kind::WebhookDown, None))
    }

    fn could_write(&self, node: usize) -> bool {
        self.nodes[node].aggregator_runs && self.is_spared(node, Loss::Writes)
    }

    fn is_spared(&self, node: usize, loss: Loss) -> bool {
        self.spared(node, loss) == Held::Always
    }

    /// Whether the node is free of `loss`.
    fn spared(&self, node: usize, loss: Loss) -> Held {
        let causes = || self.faults_of(node).filter(|(kind, _)| kind.causes(loss));
        if causes().any(|(_, phase)| phase == Phase::Active) {
            Held::Never
        } else if causes().next().is_some() {
            Held::Sometimes
        } else {
            Held::Always
        }
    }

    /// The faults of the node and of the whole cluster.
    fn faults_of(&self, node: usize) -> impl Iterator<Item = (Kind, Phase)> {
        let faults = self.faults.iter();
        let faults =
            faults.filter(move |((_, target), _)| target.is_none_or(|target| target == node));
        faults.map(|((kind, _), (phase, _))| (*kind, *phase))
    }
}
