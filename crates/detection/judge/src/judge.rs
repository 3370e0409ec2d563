//! The judge's state machine.
//!
//! [`door`] takes each input. [`reports`] records what mesh members report, and [`updates`] what the API server reports. [`tick`]
//! runs the periodic work in order. [`evaluate`] applies the rules to one node, [`gate`] says what its
//! mark must wait for, and [`decide`] emits or withdraws the decision. [`pod_mark`] follows a mark of
//! replicas whose Node must wait, and [`proven_off`] ends that wait. [`pod_orders`] says whether a node's
//! pods are to be marked or restored.

mod account;
mod api_hosts;
mod decide;
mod door;
mod evaluate;
mod explain;
mod gate;
mod pause;
mod pod_mark;
mod pod_orders;
mod policy;
mod proofs;
mod proven_off;
mod reports;
mod routes;
mod scheduler;
mod second_step;
mod tick;
mod updates;

use std::sync::Arc;
use std::time::Duration;

use swimlet_protocol::{Delay, Moment, NodeName};

use crate::asking::leases::LeaseReads;
use crate::asking::node_requester::NodeRequester;
use crate::asking::requester::Requester;
use crate::asking::rounds::Rounds;
use crate::asking::takeover::Takeover;
use crate::constants::UNREPORTED_AFTER;
use crate::evidence::api::Api;
use crate::evidence::breakers::Breakers;
use crate::evidence::echo_health::EchoHealth;
use crate::evidence::leadership::Leadership;
use crate::evidence::orphans::Orphans;
use crate::evidence::refutations::Refutations;
use crate::evidence::reverts::Reverts;
use crate::evidence::self_checks::ProofStatus;
use crate::evidence::state::Node;
use crate::evidence::world::{Aggregator, Census, World};
use crate::facts::view::View;
use crate::interface::config::Config;
use crate::interface::input::SeenShare;
use crate::interface::node::NodeSeen;
use crate::interface::outbox::Outbox;
use crate::interface::output::{Breaker, BreakerStatus, Notice, Output};
use crate::interface::request::{RequestStats, RequestStatus};
use crate::interface::silences::Silences;
use crate::interface::standing::{Standing, Stats};
use crate::interface::switches::Switches;
use crate::interface::verdict::Verdict;
use crate::interface::wait::Wait;
use crate::interface::waiting_pods::WaitingPods;
use crate::judge::api_hosts::ApiHosts;
use crate::judge::scheduler::Scheduler;
use crate::rules::waits;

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
/// use swimlet_judge::{Config, Input, Judge, NodeRef, NodeSeen, Output, Verdict};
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
///     cordoned: false,
///     deleting: false,
///     reclaimed: false,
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
    /// Whether a member has joined since the last tick, while a suspicion was open.
    has_new_members: bool,
    leases: LeaseReads,
    /// When the pod controller last finished a second step, or got stuck in one.
    pods_reported_at: Option<Moment>,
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
            pods_reported_at: None,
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

    /// Returns the Node of this name, as the watch showed it last.
    #[must_use]
    pub fn node(&self, name: &NodeName) -> Option<&NodeSeen> {
        Some(&self.world.nodes.get(name)?.seen)
    }

    /// Returns the current verdict and status of every node, ordered by name.
    pub fn standings(&self) -> impl Iterator<Item = Standing> {
        let nodes = self.world.nodes.sorted(|_| true);
        nodes.map(|node| self.standing_of(node))
    }

    /// Returns whether the node's agent answers, and nothing speaks against its kubelet.
    #[must_use]
    pub fn is_answering(&self, node: &NodeName) -> bool {
        let is_answering = |node: &Node| {
            node.last().verdict == Verdict::Alive
                && node.suspicion.is_none()
                && node.is_alive(self.now)
        };
        self.world.nodes.get(node).is_some_and(is_answering)
    }

    /// Returns the names of the nodes that have an open suspicion.
    pub fn suspects(&self) -> impl Iterator<Item = &NodeName> {
        let nodes = self.world.nodes.sorted(|node| node.suspicion.is_some());
        nodes.map(Node::name)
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
    pub fn breakers(&self) -> BreakerStatus {
        self.breakers.status(&self.census)
    }

    /// Returns whether the circuit breaker has tripped only because of planned work.
    #[must_use]
    pub fn is_planned(&self, breaker: Breaker) -> bool {
        self.breakers.is_planned(breaker)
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

    /// Returns a snapshot of the judge's counters and gauges.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let mut stats = Stats {
            nodes: self.world.nodes.len(),
            suspects: self.census.open,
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
        node.map_or(usual, |node| {
            waits::applicable(self.view().stall_signs(node), usual)
        })
    }

    /// Returns the state of the latest heartbeat request through a node's pod. A pod that does not run
    /// counts as none.
    #[must_use]
    pub fn request_status(&self, node: &NodeName) -> RequestStatus {
        let Some(known) = self.world.nodes.get(node) else {
            return RequestStatus::NoPod;
        };
        let counts = self.view().unanswered(known).is_silent_by(Wait::Witness);
        if known.requests.is_askable() && !known.requests.must_echo() {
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

    /// Returns statistics of transient outages.
    #[must_use]
    pub const fn silences(&self) -> &Silences {
        &self.silences
    }

    fn view(&self) -> View<'_> {
        View {
            now: self.now,
            switches: self.switches,
            mode_without_requests: self.config.mode_without_requests,
            marks_hung_hosts: self.config.marks_hung_hosts,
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
