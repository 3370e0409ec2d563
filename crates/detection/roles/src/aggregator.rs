//! The aggregator's logic that connects the mesh, the judge and the Kubernetes client.

mod addresses;
mod members;
mod relay;
mod wire;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use swimlet_judge::{
    Ask, Decision, HeartbeatRequest, Input as JudgeInput, Judge, LATE_MAX, NodeRef, NodeSeen,
    Notice, OrderBasis, Output as JudgeOutput, PodOrder, SeenShare, StepDownReason, Verdict,
    WriteOutcome,
};
use swimlet_protocol::{
    ADDRESSES_MAX, Bounded, Delay, Frame, Generation, MemberKey, MemberRecord, Moment, NodeName,
    Verify, View,
};

use crate::baseline::KubeletPort;
use crate::member::{self, Event};
use members::Known;
use relay::ProofRelay;

/// The interval at which this aggregator sends its view to the others and emits [`Output::Stand`].
pub const VIEW_EVERY: Duration = Duration::from_secs(5);
/// The maximum delay before the next view after Nodes were added, removed or readdressed.
pub(crate) const VIEW_SOON: Duration = Duration::from_secs(1);
/// The capacity of the output queue, which holds the views for the other aggregators and the
/// expansion of one judge output. The caller drains it after each input.
const OUTPUTS_MAX: usize = 16_384;

/// The state machine that owns the [`Judge`]. It takes evidence from the mesh and the API server,
/// and emits requests and decisions.
#[derive(Clone, Debug)]
pub struct Aggregator {
    me: MemberKey,
    host: Option<NodeName>,
    judge: Judge,
    /// The watched Nodes; bounded by the Node watch.
    nodes: BTreeMap<NodeName, NodeSeen>,
    /// Every aggregator that the mesh knows, including those that are down or left, which may
    /// return. The mesh bounds its members, and reports those that it forgets.
    aggregators: BTreeMap<MemberKey, Known>,
    /// The generation and the addresses of every agent that the mesh knows.
    advertised: BTreeMap<MemberKey, (Generation, Vec<IpAddr>)>,
    /// Unreachable nodes that wait to be marked, with the decision's ID and the agent's key. The verdict
    /// is gossiped once the node is marked. Keyed by Node to bound the map, because the writer
    /// never reports a decision that it replaced or dropped.
    unreachable: BTreeMap<NodeName, (u64, MemberKey)>,
    lease_holder: String,
    nodes_changed: bool,
    view_due: Moment,
    relay: ProofRelay,
    outputs: VecDeque<Output>,
    /// The CPU time reported through [`Input::Worked`] since the last input.
    worked: Duration,
    /// How late the judge's own timer has fired, apart from the member's.
    timer_delay: Delay,
    stats: Stats,
}

/// The configuration of an aggregator.
#[derive(Clone, Debug)]
pub struct Config {
    /// The judge's configuration, which includes this aggregator's key.
    pub judge: swimlet_judge::Config,
    /// This aggregator's member record.
    pub record: MemberRecord,
    /// The Node that the aggregator runs on, if configured; otherwise it is found by address.
    pub host: Option<NodeName>,
}

/// An input to the aggregator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// An event from this aggregator's own mesh member.
    Member(Event),
    /// An input for the judge from outside the mesh, mostly from the Kubernetes client.
    Client(JudgeInput),
    /// The holder in the election's Lease: an aggregator's name, an underscore and a suffix.
    LeaseHolder(String),
    /// The recent delay of this aggregator's member; see [`JudgeInput::Late`].
    MemberDelay(Duration),
    /// The CPU time spent on the last input and its outputs; see [`JudgeInput::Worked`].
    Worked(Duration),
    /// Time passed. Due at [`Aggregator::next_wake`].
    Wake,
}

/// An action for the aggregator's caller to perform.
#[derive(Clone, Debug)]
pub enum Output {
    /// Pass this to the aggregator's own mesh member: a frame to send, a verification request, a
    /// verdict to gossip or the ports to sweep.
    Member(member::Input),
    /// A node's verdict changed. Mark the node if the verdict requires it, and report the outcome
    /// with [`JudgeInput::Written`].
    Decide(Box<Decision>),
    /// Pass this order to the pod controller.
    Pods(NodeRef, PodOrder, Box<OrderBasis>),
    /// Pass the suspected nodes to the pod controller.
    SuspectedNodes(BTreeSet<NodeName>),
    /// Read this node's Lease live: [`JudgeInput::Lease`].
    ReadLease(NodeRef),
    /// Patch this agent pod. Report a failure with [`JudgeInput::RequestFailed`].
    RequestHeartbeat(HeartbeatRequest),
    /// Patch this Node's status, and report the end with [`JudgeInput::NodeRequestEnded`].
    RequestThroughNode(NodeRef),
    /// Leave the API server that may have failed with this control-plane node.
    LeaveApiServer(NodeName),
    /// The nodes whose agents answer, for the detection of the regime. Emitted every [`VIEW_EVERY`].
    Answering(BTreeSet<NodeName>),
    /// Release the election's Lease.
    StepDown(StepDownReason),
    /// Whether to run for leader. Emitted every [`VIEW_EVERY`], which is also the time to refresh
    /// anything displayed from [`Aggregator::judge`].
    Stand(bool),
    /// The names of the aggregators whose hosts a quorum finds silent; it replaces the previous list.
    /// Pass it to the election.
    Suspects(Vec<String>),
    /// A verification round began. This is informational only.
    Round {
        /// The members being verified, in key order.
        subjects: Vec<MemberKey>,
        /// The number of verification requests in the round.
        verifiers: usize,
    },
    /// A notice for operators.
    Notice(Notice),
}

/// The aggregator's counters, in addition to [`swimlet_judge::Stats`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Pauses of the process that were noticed here.
    pub pauses: u64,
    /// Times the membership view was rebuilt because member events were lost.
    pub rebuilt: u64,
    /// Outputs dropped because the queue was full.
    pub outputs_dropped: u64,
}

impl Aggregator {
    /// Creates an aggregator that knows only itself.
    #[must_use]
    pub fn new(now: Moment, config: Config) -> Self {
        let judge = Judge::new(now, config.judge);
        Self::with_judge(now, config, judge)
    }

    /// Creates an aggregator with some of the judge's safeguards disabled, for tests.
    #[cfg(feature = "test-hooks")]
    #[must_use]
    pub fn with_switches(now: Moment, config: Config, switches: swimlet_judge::Switches) -> Self {
        let judge = Judge::with_switches(now, config.judge, switches);
        Self::with_judge(now, config, judge)
    }

    fn with_judge(now: Moment, config: Config, judge: Judge) -> Self {
        let mut aggregator = Self {
            me: config.judge.me,
            host: config.host,
            judge,
            nodes: BTreeMap::new(),
            aggregators: BTreeMap::new(),
            advertised: BTreeMap::new(),
            unreachable: BTreeMap::new(),
            lease_holder: String::new(),
            nodes_changed: false,
            view_due: now,
            relay: ProofRelay::default(),
            outputs: VecDeque::new(),
            worked: Duration::ZERO,
            timer_delay: Delay::new(now),
            stats: Stats::default(),
        };
        aggregator.on_member_joined(now, aggregator.me, &config.record, None);
        aggregator
    }

    /// Handles one input. `now` must not go backwards.
    ///
    /// If the call is so late that the process must have been paused ([`Self::is_late`]), the judge
    /// learns of the pause first.
    pub fn handle(&mut self, now: Moment, input: Input) {
        match input {
            Input::Worked(took) => {
                self.worked += took;
                self.feed_judge(now, JudgeInput::Worked(took));
            }
            Input::MemberDelay(late) => self.feed_judge(now, JudgeInput::Late(late)),
            Input::LeaseHolder(holder) => self.lease_holder = holder,
            Input::Member(event) => self.step(now, |role| role.on_event(now, event)),
            Input::Client(input) => self.step(now, |role| role.on_cluster_input(now, input)),
            Input::Wake => self.step(now, |role| {
                role.feed_judge(now, JudgeInput::LeaderHost(role.leader_host()));
                role.feed_judge(now, JudgeInput::Wake);
            }),
        }
    }

    fn step(&mut self, now: Moment, apply: impl FnOnce(&mut Self)) {
        // The member may run on another thread, and not have noticed this delay yet.
        let late = now.since(self.next_wake());
        self.timer_delay.record(now, late);
        self.feed_judge(now, JudgeInput::Late(late));
        self.detect_pause(now);
        apply(self);
        if now >= self.view_due {
            self.publish(now);
        }
        if let Some(frame) = self.relay.take(now) {
            self.send_to_others(&frame);
        }
    }

    /// Returns how late the judge's own timer has fired.
    #[must_use]
    pub const fn timer_delay(&self) -> Delay {
        self.timer_delay
    }

    fn detect_pause(&mut self, now: Moment) {
        if self.is_late(now) {
            self.stats.pauses += 1;
            let missed = self.lateness(now);
            self.feed_judge(now, JudgeInput::Suspended { missed });
        }
        self.worked = Duration::ZERO;
    }

    /// Returns the next output, if any. Drain the outputs after each [`Self::handle`].
    pub fn poll(&mut self) -> Option<Output> {
        loop {
            if let Some(output) = self.outputs.pop_front() {
                return Some(output);
            }
            let output = self.judge.poll()?;
            self.on_judge_output(output);
        }
    }

    /// Returns the latest time at which to send [`Input::Wake`].
    #[must_use]
    pub fn next_wake(&self) -> Moment {
        let wakes = self.judge.next_wake().into_iter().chain(self.relay.due());
        wakes.fold(self.view_due, Moment::min)
    }

    /// Returns whether a call at `now` is so late that the process must have been paused. The
    /// caller must then wake the aggregator at once, and let its member read the packets that the
    /// kernel has queued, before any other input.
    #[must_use]
    pub fn is_late(&self, now: Moment) -> bool {
        self.lateness(now) > LATE_MAX
    }

    /// Returns how late a call at `now` is, excluding this process's own work.
    fn lateness(&self, now: Moment) -> Duration {
        now.since(self.next_wake()).saturating_sub(self.worked)
    }

    /// Returns the judge, for status output and metrics.
    #[must_use]
    pub const fn judge(&self) -> &Judge {
        &self.judge
    }

    /// Returns the watched Nodes.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeSeen> {
        self.nodes.values()
    }

    /// Returns the aggregators that are not down and have not left, including this one.
    pub fn aggregators(&self) -> impl Iterator<Item = MemberKey> + '_ {
        let present = self.aggregators.iter().filter(|(_, known)| !known.gone);
        present.map(|(key, _)| *key)
    }

    /// Returns a snapshot of the aggregator's counters.
    #[must_use]
    pub const fn stats(&self) -> Stats {
        self.stats
    }

    fn feed_judge(&mut self, now: Moment, input: JudgeInput) {
        self.judge.handle(now, input);
    }

    fn on_cluster_input(&mut self, now: Moment, mut input: JudgeInput) {
        if let JudgeInput::Node(node) = &mut input {
            self.order_addresses(node);
        }
        match &input {
            JudgeInput::Node(node) => self.cache_node(node),
            // Ignores the late deletion of an older Node with the same name.
            JudgeInput::NodeGone(node) if self.is_current(node) => {
                self.nodes.remove(&node.name);
                self.unreachable.remove(&node.name);
                self.nodes_changed = true;
            }
            JudgeInput::Written {
                node,
                decision_id,
                outcome,
            } => self.gossip_if_marked(&node.name, *decision_id, *outcome),
            _ => {}
        }
        if self.nodes_changed {
            // The initial list delivers thousands of Nodes, so the derived state is updated in
            // batches.
            self.view_due = self.view_due.min(now + VIEW_SOON);
        }
        self.feed_judge(now, input);
    }

    fn is_current(&self, node: &NodeRef) -> bool {
        let cached = self.nodes.get(&node.name);
        cached.is_some_and(|cached| cached.node == *node)
    }

    fn cache_node(&mut self, node: &NodeSeen) {
        let old = self.nodes.insert(node.node.name.clone(), node.clone());
        self.nodes_changed |= old.is_none_or(|old| {
            old.addresses != node.addresses
                || old.kubelet_port != node.kubelet_port
                || old.agentless != node.agentless
        });
    }

    /// Gossips a node's failure once it is marked. The mesh then drops its links to the node, and a
    /// retry of a failed write would need them for evidence.
    fn gossip_if_marked(&mut self, node: &NodeName, decision_id: u64, outcome: WriteOutcome) {
        let decided = self.unreachable.get(node).copied();
        let Some((_, subject)) = decided.filter(|(decided, _)| *decided == decision_id) else {
            return;
        };
        self.unreachable.remove(node);
        if matches!(outcome, WriteOutcome::Written | WriteOutcome::WouldWrite) {
            self.send_to_member(member::Input::Verdict {
                subject,
                down: true,
            });
        }
    }

    fn on_judge_output(&mut self, output: JudgeOutput) {
        match output {
            JudgeOutput::Decide(decision) => self.decide(decision),
            JudgeOutput::Pods { node, order, basis } => {
                self.push_output(Output::Pods(node, order, basis));
            }
            JudgeOutput::SuspectedNodes(nodes) => self.push_output(Output::SuspectedNodes(nodes)),
            JudgeOutput::Observe { subject } => {
                self.send_to_member(member::Input::Observers { subject })
            }
            JudgeOutput::Verify { round, asks } => {
                // A request without subjects is only a quorum check.
                if asks.iter().any(|ask| !ask.subjects.is_empty()) {
                    self.push_output(round_summary(&asks));
                }
                for ask in asks {
                    self.send_request(round, ask);
                }
            }
            JudgeOutput::RequestProof(to) => {
                let frame = Frame::ProofRequest;
                self.send_to_member(member::Input::SendIfLinked { to, frame });
            }
            JudgeOutput::ReadLease(node) => self.push_output(Output::ReadLease(node)),
            JudgeOutput::RequestHeartbeat(request) => {
                self.push_output(Output::RequestHeartbeat(request))
            }
            JudgeOutput::RequestThroughNode(node) => {
                self.push_output(Output::RequestThroughNode(node))
            }
            JudgeOutput::ApiHostSilent(host) => self.push_output(Output::LeaveApiServer(host)),
            JudgeOutput::StepDown { reason } => self.push_output(Output::StepDown(reason)),
            JudgeOutput::SilentHosts(hosts) => {
                self.push_output(Output::Suspects(self.aggregators_on(&hosts)))
            }
            JudgeOutput::Notice(notice) => self.push_output(Output::Notice(notice)),
        }
    }

    fn decide(&mut self, decision: Box<Decision>) {
        let name = &decision.node.name;
        let key = self.nodes.get(name).map(|seen| seen.key);
        if let (Some(key), Verdict::Unreachable) = (key, decision.verdict) {
            let entry = (decision.decision_id, key);
            self.unreachable.insert(name.clone(), entry);
        } else {
            // This decision supersedes any `Unreachable` one, so the outcome of a write in flight
            // must not be gossiped.
            self.unreachable.remove(name);
        }
        self.push_output(Output::Decide(decision));
    }

    fn send_request(&mut self, round: u32, ask: Ask) {
        let subjects = Bounded::fill(&mut ask.subjects.into_iter());
        let request = Verify { round, subjects };
        self.send_to_member(if ask.verifier == self.me {
            member::Input::Verify(request)
        } else {
            member::Input::Send {
                to: ask.verifier,
                frame: Frame::Verify(request),
            }
        });
    }

    /// The periodic update of the sweep's ports, the election candidacy, and the view sent to the
    /// other aggregators.
    fn publish(&mut self, now: Moment) {
        self.view_due = now + VIEW_EVERY;
        if std::mem::take(&mut self.nodes_changed) {
            self.update_aggregator_hosts(now);
            self.send_to_member(member::Input::Sweep(self.kubelet_ports()));
        }
        self.push_output(Output::Stand(self.judge.may_stand()));
        let answering = self
            .nodes
            .keys()
            .filter(|node| self.judge.is_answering(node));
        self.push_output(Output::Answering(answering.cloned().collect()));
        let SeenShare { alive, of } = self.judge.seen();
        self.send_to_others(&Frame::View(View { alive, of }));
    }

    /// Includes those that count as gone and still have a link, because that news can be second-hand.
    fn send_to_others(&mut self, frame: &Frame) {
        let others = self.aggregators.iter().filter(|(key, _)| **key != self.me);
        let others: Vec<_> = others.map(|(key, known)| (*key, known.gone)).collect();
        for (to, is_gone) in others {
            let frame = frame.clone();
            self.send_to_member(if is_gone {
                member::Input::SendIfLinked { to, frame }
            } else {
                member::Input::Send { to, frame }
            });
        }
    }

    /// Returns the kubelet ports to sweep: at most [`ADDRESSES_MAX`] per Node that runs an agent.
    fn kubelet_ports(&self) -> Vec<KubeletPort> {
        let has_port = |node: &&NodeSeen| node.kubelet_port != 0 && !node.agentless;
        let ports_of = |node: &NodeSeen| {
            let (name, port) = (node.node.name.clone(), node.kubelet_port);
            let addresses = node.addresses.clone().into_iter().take(ADDRESSES_MAX);
            addresses.map(move |ip| KubeletPort {
                address: SocketAddr::new(ip, port),
                node: name.clone(),
            })
        };
        self.nodes
            .values()
            .filter(has_port)
            .flat_map(ports_of)
            .collect()
    }

    fn send_to_member(&mut self, input: member::Input) {
        self.push_output(Output::Member(input));
    }

    fn push_output(&mut self, output: Output) {
        if self.outputs.len() < OUTPUTS_MAX {
            self.outputs.push_back(output);
        } else {
            self.stats.outputs_dropped += 1;
        }
    }
}

fn round_summary(asks: &[Ask]) -> Output {
    let subjects: BTreeSet<_> = asks
        .iter()
        .flat_map(|ask| &ask.subjects)
        .map(|subject| subject.subject)
        .collect();
    Output::Round {
        subjects: subjects.into_iter().collect(),
        verifiers: asks.len(),
    }
}

#[cfg(test)]
mod tests;
