//! The judge's state machine.
//!
//! [`reports`] records what mesh members report, and [`updates`] what the API server reports. [`tick`]
//! runs the periodic work in order. [`evaluate`] applies the rules to one node, [`gate`] says what its
//! mark must wait for, and [`decide`] emits or withdraws the decision. [`pod_mark`] follows a mark of
//! pods whose Node must wait, and [`proven_off`] ends that wait.

mod decide;
mod evaluate;
mod explain;
mod gate;
mod pause;
mod pod_mark;
mod policy;
mod proofs;
mod proven_off;
mod reports;
mod routes;
pub(crate) mod signs;
mod tick;
mod updates;

use std::sync::Arc;
use std::time::Duration;

use swimlet_protocol::{Delay, Moment, NodeName};

use crate::api::Api;
use crate::api_hosts::ApiHosts;
use crate::breakers::Breakers;
use crate::config::Config;
use crate::constants::{MANY_CASES, UNREPORTED_AFTER};
use crate::echo_health::EchoHealth;
use crate::input::{Input, SeenShare};
use crate::leadership::Leadership;
use crate::leases::LeaseReads;
use crate::mode::Mode;
use crate::node_requester::NodeRequester;
use crate::orphans::Orphans;
use crate::outbox::Outbox;
use crate::output::{Brakes, Notice, Output};
use crate::refutations::Refutations;
use crate::request::{RequestStats, RequestStatus};
use crate::requester::Requester;
use crate::reverts::Reverts;
use crate::rounds::Rounds;
use crate::scheduler::Scheduler;
use crate::self_checks::ProofStatus;
use crate::silences::Silences;
use crate::standing::{Standing, Stats};
use crate::state::Node;
use crate::switches::Switches;
use crate::takeover::Takeover;
use crate::verdict::Verdict;
use crate::view::View;
use crate::wait::Wait;
use crate::waiting_pods::WaitingPods;
use crate::world::{Aggregator, Census, World};

/// The state machine that turns evidence about nodes into decisions; see the crate documentation.
///
/// # Examples
///
/// The leader stops hearing an agent. It asks for verification, and marks nothing without witnesses:
///
/// ```
/// use std::time::Duration;
///
/// use swimlet_protocol::{MemberKey, Moment};
/// use swimlet_verdict::{Config, Input, Judge, NodeRef, NodeSeen, Output, Verdict};
///
/// let (aggregator, agent) = (MemberKey(1), MemberKey(2));
/// let node = NodeRef { name: "worker-1".parse()?, uid: "uid-1".into() };
/// let start = Moment::ORIGIN;
/// let mut judge = Judge::new(start, Config::new(aggregator));
/// judge.handle(start, Input::Node(NodeSeen {
///     node: node.clone(),
///     key: agent,
///     zone: "zone-a".parse()?,
///     addresses: vec!["192.0.2.7".parse()?],
///     kubelet_port: 10250,
///     ready: None,
///     hold: false,
///     deleting: false,
///     lifecycle: Vec::new(),
///     agentless: false,
/// }));
/// judge.handle(start, Input::NodesListed);
/// judge.handle(start, Input::Leadership(true));
/// judge.handle(start, Input::Heard { node: agent, age: Duration::ZERO });
///
/// // A minute passes in virtual time. A real caller performs each output and reports its result.
/// let mut outputs = Vec::new();
/// while let Some(now) = judge.next_wake().filter(|at| at.since(start).as_secs() < 60) {
///     judge.handle(now, Input::Wake);
///     outputs.extend(std::iter::from_fn(|| judge.poll()));
/// }
/// assert!(outputs.iter().any(|it| matches!(it, Output::Verify { .. })));
/// let verdict = judge.standing(&node.name).map(|it| it.verdict);
/// assert_eq!(verdict, Some(Verdict::Unverifiable));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Judge {
    config: Config,
    switches: Switches,
    /// See [`Self::observe_without_requests`].
    mode_without_requests: Option<Mode>,
    now: Moment,

    // What is known.
    world: World,
    census: Census,
    api: Api,
    echoes: EchoHealth,
    refutations: Refutations,
    reverts: Reverts,
    orphans: Orphans,
    waiting_pods: Arc<WaitingPods>,

    // Gathering evidence.
    rounds: Rounds,
    /// Whether a member has joined since the last tick, while a case was open.
    has_new_members: bool,
    leases: LeaseReads,
    requester: Requester,
    node_requester: NodeRequester,

    // Whether to act.
    breakers: Breakers,
    leadership: Leadership,
    takeover: Takeover,
    api_hosts: ApiHosts,
    started_at: Moment,
    /// The end of the last process pause.
    resumed_at: Option<Moment>,

    scheduler: Scheduler,
    delay: Delay,
    outbox: Outbox,
    /// The counters that no part owns.
    stats: Stats,
    silences: Silences,
}

impl Judge {
    /// Creates a judge with no known nodes.
    #[must_use]
    pub fn new(now: Moment, config: Config) -> Self {
        let mut world = World::default();
        world.aggregators.insert(config.me, Aggregator::default());
        Self {
            config,
            switches: Switches::default(),
            mode_without_requests: None,
            now,
            world,
            census: Census::default(),
            api: Api::new(now),
            echoes: EchoHealth::default(),
            refutations: Refutations::default(),
            reverts: Reverts::default(),
            orphans: Orphans::default(),
            waiting_pods: Arc::default(),
            rounds: Rounds::default(),
            has_new_members: false,
            leases: LeaseReads::default(),
            requester: Requester::default(),
            node_requester: NodeRequester::default(),
            breakers: Breakers::new(now),
            leadership: Leadership::new(config.me),
            takeover: Takeover::default(),
            api_hosts: ApiHosts::default(),
            started_at: now,
            resumed_at: None,
            scheduler: Scheduler::new(now),
            delay: Delay::default(),
            outbox: Outbox::default(),
            stats: Stats::default(),
            silences: Silences::new(now),
        }
    }

    /// Creates a judge with some safeguards disabled, for tests that show what each one prevents.
    #[cfg(feature = "test-hooks")]
    #[must_use]
    pub fn with_switches(now: Moment, config: Config, switches: Switches) -> Self {
        Self {
            switches,
            ..Self::new(now, config)
        }
    }

    /// Returns when the latest tick began, so that a simulator can charge its CPU time.
    #[cfg(feature = "test-hooks")]
    #[must_use]
    pub const fn last_tick(&self) -> Moment {
        self.scheduler.last_tick()
    }

    /// Names the host of the aggregator that holds the election's Lease, or `None` if it is unknown. A
    /// follower then checks its quorum only while that host is silent.
    pub fn set_leader_host(&mut self, host: Option<NodeName>) {
        self.leadership.set_holder_host(host);
    }

    /// Says whether heartbeat requests are waiting to be sent. The judge then asks further suspects only
    /// as fast as the API server accepts them.
    pub const fn set_request_backlog(&mut self, has_backlog: bool) {
        self.requester.set_backlog(has_backlog);
    }

    /// Sets the controller manager's `--node-monitor-grace-period`; `None` if it is unknown. A marked node
    /// counts towards its shared cause for that long, and the last resort waits it out.
    pub const fn set_in_tree_grace(&mut self, grace: Option<Duration>) {
        self.api.set_in_tree_grace(grace);
    }

    /// Declares that nodes in observe mode get no heartbeat requests. They are then reported as early
    /// as enforce mode could mark them with requests. `default` is the mode of nodes without a policy.
    pub const fn observe_without_requests(&mut self, default: Mode) {
        self.mode_without_requests = Some(default);
    }

    /// Handles one input. `now` must not go backwards; if it does, the latest time seen is used.
    pub fn handle(&mut self, now: Moment, input: Input) {
        let missed = match input {
            Input::Suspended { missed } => Some(missed),
            _ => None,
        };
        self.step(now, missed, |judge| judge.dispatch(input));
    }

    /// Advances the time, applies a change, and ticks if that is due. `missed` is the length of a
    /// process pause that the caller reported.
    fn step(&mut self, now: Moment, missed: Option<Duration>, apply: impl FnOnce(&mut Self)) {
        let before = self.now;
        self.now = self.now.max(now);
        if let Some(missed) = self.scheduler.detect_pause(before, self.now, missed) {
            self.resume(missed);
        }
        self.scheduler.yield_to_inputs(before, self.now);
        apply(self);
        if self.now >= self.scheduler.next_tick() {
            self.tick();
        }
    }

    /// Reports the CPU time that this process spent on the last call and its outputs.
    ///
    /// The judge has no clock, so its own work would otherwise look like a pause: evaluating
    /// thousands of dead nodes on a slow machine would invalidate the evidence against all of them,
    /// every time. Do not include time in which the process did not run.
    pub fn worked(&mut self, took: Duration) {
        self.scheduler.record_work(self.now, took);
    }

    /// Returns the next output, if any. Drain the outputs after each [`Self::handle`].
    pub fn poll(&mut self) -> Option<Output> {
        self.outbox.pop()
    }

    /// Returns the latest time at which to send [`Input::Wake`].
    #[must_use]
    pub fn next_wake(&self) -> Option<Moment> {
        Some(self.scheduler.next_tick())
    }

    /// Returns the current verdict and status of a node; `None` if it is unknown.
    #[must_use]
    pub fn standing(&self, node: &NodeName) -> Option<Standing> {
        Some(self.standing_of(self.world.nodes.get(node)?))
    }

    /// Returns the current verdict and status of every node, ordered by name.
    pub fn standings(&self) -> impl Iterator<Item = Standing> {
        self.world.nodes.sorted().map(|node| self.standing_of(node))
    }

    /// Returns whether the node's agent answers, and nothing speaks against its kubelet.
    #[must_use]
    pub fn is_answering(&self, node: &NodeName) -> bool {
        let is_answering = |node: &Node| {
            node.last().verdict == Verdict::Alive && node.case.is_none() && node.is_alive(self.now)
        };
        self.world.nodes.get(node).is_some_and(is_answering)
    }

    /// Returns the names of the nodes that have an open case.
    pub fn suspects(&self) -> impl Iterator<Item = &NodeName> {
        let nodes = self.world.nodes.sorted();
        nodes.filter(|node| node.case.is_some()).map(Node::name)
    }

    /// Counts the Nodes whose Ready condition is not Unknown and has not been updated for
    /// [`UNREPORTED_AFTER`]. A dead node that no detector has noticed looks like this (KEP-6371).
    /// Time stops counting while the watch is stale.
    #[must_use]
    pub fn unreported(&self) -> usize {
        let seen_until = self.api.stale_since().unwrap_or(self.now);
        let is_unreported = |node: &&Node| {
            node.can_become_unknown()
                && node.heartbeats.unreported_for(seen_until) >= UNREPORTED_AFTER
        };
        self.world.nodes.values().filter(is_unreported).count()
    }

    /// Returns for how long the Node watch has shown no status report from this node's kubelet.
    #[must_use]
    pub fn unreported_for(&self, node: &NodeName) -> Option<Duration> {
        let seen_until = self.api.stale_since().unwrap_or(self.now);
        Some(
            self.world
                .nodes
                .get(node)?
                .heartbeats
                .unreported_for(seen_until),
        )
    }

    /// Returns the state of the circuit breakers and their inputs, as of the last evaluation.
    #[must_use]
    pub fn brakes(&self) -> Brakes {
        self.breakers.status(&self.census)
    }

    /// Returns whether this aggregator may run for leader. It may not while it sees no majority and
    /// another aggregator sees more.
    #[must_use]
    pub fn may_stand(&self) -> bool {
        self.leadership
            .may_run_for_leader(self.now, self.census.seen)
    }

    /// Returns the share of nodes that this aggregator sees alive, to be sent to the other
    /// aggregators.
    #[must_use]
    pub fn seen(&self) -> SeenShare {
        self.census.seen
    }

    /// Records that this process runs `late`. For a while, the judge then verifies fewer cases in a second,
    /// evaluates them less often, and begins fewer API calls at once.
    pub fn record_delay(&mut self, now: Moment, late: Duration) {
        self.delay.record(now, late);
    }

    /// Whether more than 16 cases are open.
    #[must_use]
    #[deprecated(note = "the aggregator no longer uses it")]
    pub const fn has_many_cases(&self) -> bool {
        self.census.open > MANY_CASES
    }

    /// Returns a snapshot of the judge's counters and gauges.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let mut stats = Stats {
            nodes: self.world.nodes.len(),
            open_cases: self.census.open,
            orphans_overflow: self.orphans.dropped(),
            outputs_overflow: self.outbox.dropped(),
            ..self.stats
        };
        self.rounds.add_to(&mut stats);
        self.leases.add_to(&mut stats);
        stats
    }

    /// Returns the `usual` wait, or the longer one that replaces it for this node after a partition or
    /// the loss of an API server.
    #[must_use]
    pub fn applicable_wait(&self, node: &NodeName, usual: Wait) -> Wait {
        let node = self.world.nodes.get(node);
        node.map_or(usual, |node| self.view().applicable_wait(node, usual))
    }

    /// Returns the state of the latest heartbeat request through a node's pod. A pod that does not run
    /// counts as none.
    #[must_use]
    pub fn request_status(&self, node: &NodeName) -> RequestStatus {
        let Some(known) = self.world.nodes.get(node) else {
            return RequestStatus::NoPod;
        };
        let counts = self.view().kubelet_is_silent(known, Wait::Witness);
        if known.requests.is_askable() && !known.requests.is_bound() {
            return RequestStatus::NoPod;
        }
        known.requests.status(counts)
    }

    /// Returns the counters and gauges of heartbeat requests.
    #[must_use]
    pub fn request_stats(&self) -> RequestStats {
        self.requester.stats(&self.world.nodes)
    }

    /// Returns the state of a node's proof check.
    #[must_use]
    pub fn proof_status(&self, node: &NodeName) -> ProofStatus {
        match self.world.nodes.get(node) {
            _ if self.api.leases_suffice() => ProofStatus::NotNeeded,
            Some(node) => node.proof.status(self.now),
            None => ProofStatus::NoAnswer,
        }
    }

    /// Returns how many nodes lack proof of life together, while they are so many that a shared cause
    /// is assumed. Nodes that were marked during it still count.
    #[must_use]
    pub const fn shared_cause(&self) -> Option<usize> {
        self.breakers.shared_cause()
    }

    /// Returns a control-plane node that has fallen silent since the last call, so that the caller can
    /// leave its API server. A node is returned when it is suspected, and when two hosts confirm that.
    pub const fn take_silent_api_host(&mut self) -> Option<NodeName> {
        self.api_hosts.take_report()
    }

    /// Returns statistics of transient outages.
    #[must_use]
    pub const fn silences(&self) -> &Silences {
        &self.silences
    }

    fn dispatch(&mut self, input: Input) {
        match input {
            Input::Node(seen) => self.on_node(seen),
            Input::NodeGone(node) => self.on_node_deleted(&node),
            Input::NodesListed => self.on_nodes_listed(),
            Input::NodeWatch(health) => self.on_watch_health(health),
            Input::Claim {
                accuser,
                subject,
                finding,
                age,
                health,
            } => self.on_claim(accuser, subject, finding, age, health),
            Input::Report {
                node,
                age,
                kubelet_healthz,
                kubelet_port,
                api,
            } => self.on_self_checks(node, age, kubelet_healthz, kubelet_port, api),
            Input::Proof {
                node,
                passed,
                failing,
            } => self.on_proof(node, passed, failing),
            Input::LeasesSuffice(suffice) => self.on_leases_suffice(suffice),
            Input::Heard { node, age } => {
                self.on_heard(node, age);
                self.request_proof(node);
            }
            Input::Member {
                key,
                change,
                aggregator,
                host,
                heard_age,
            } => self.on_member(key, change, aggregator, host, heard_age),
            Input::Observers { subject, observers } => self.on_observers(subject, observers),
            Input::Verified {
                verifier,
                round,
                health,
                answers,
            } => self.on_verified(verifier, round, health, &answers),
            Input::Lease { node, read } => self.on_lease(&node, read),
            Input::Api(health) => self.on_api_health(health),
            Input::Leadership(leads) => self.on_leadership(leads),
            Input::Paused(paused) => self.on_operator_pause(paused),
            Input::Regime(seen) => self.on_regime(seen),
            Input::Written {
                node,
                episode,
                outcome,
            } => self.on_write_outcome(&node, episode, outcome),
            Input::PeerView { aggregator, seen } => self.on_peer_view(aggregator, seen),
            Input::AgentPod { node, pod } => self.on_agent_pod(node, pod),
            Input::RequestFailed(node) => self
                .requester
                .record_failure(self.now, self.world.nodes.get_mut(&node)),
            Input::ControlPlaneNode(node) => self.on_control_plane_node(&node),
            Input::ApiServerLost => self.echoes.lose_api_server(self.now),
            // `step` has handled the pause and the time.
            Input::Suspended { .. } | Input::Wake => {}
        }
    }

    fn view(&self) -> View<'_> {
        View {
            now: self.now,
            switches: self.switches,
            mode_without_requests: self.mode_without_requests,
            world: &self.world,
            own_host: self.world.aggregator_host(self.config.me),
            census: &self.census,
            echoes: &self.echoes,
            breakers: &self.breakers,
            leadership: &self.leadership,
            api: &self.api,
            running_since: self.resumed_at.unwrap_or(self.started_at),
        }
    }

    /// Emits notices if this aggregator leads; a follower drops them.
    fn announce(&mut self, notices: impl IntoIterator<Item = Notice>) {
        if self.leadership.is_leader() {
            self.outbox.notify(notices);
        }
    }
}

#[cfg(test)]
mod tests;
