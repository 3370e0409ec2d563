//! The judge's state machine, with one method for input and one for output.
//!
//! [`Judge::handle`] takes an input and, when a tick is due, evaluates every open case;
//! [`Judge::poll`] returns the outputs. [`mesh`] handles members' reports and [`news`] updates from
//! the API server. [`rounds`] runs verification, [`settle`] decides, and [`withdraw`] withdraws
//! decisions. [`pulse`] runs the tick, the circuit breakers and the sweep. [`pause`] handles
//! process pauses, [`fallback`] the regime, and [`orphans`] hosts that outlive their Node.
//! [`requests`] asks kubelets for heartbeats, and [`takeover`] watches the leader's host.

mod explain;
mod fallback;
mod mesh;
mod news;
mod orphans;
mod pause;
mod policy;
mod pulse;
mod requests;
mod rounds;
mod settle;
mod takeover;
mod withdraw;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use swimlet_protocol::{MemberKey, Moment, NodeName};

use crate::assess::View;
use crate::config::Config;
use crate::constants::{
    FEW_CASES_MAX, OUTPUTS_MAX, TICK_AWAITED, TICK_GAP_FACTOR, TICK_MIN, UNREPORTED_AFTER,
};
use crate::echo::EchoHealth;
use crate::input::{ApiHealth, Input, SeenShare, WatchHealth};
use crate::output::{Brake, Brakes, Notice, Output};
use crate::pools::Pools;
use crate::regime::RegimeSeen;
use crate::silences::Silences;
use crate::standing::{Standing, Stats};
use crate::state::Node;
use crate::switches::Switches;
use crate::verdict::Verdict;
use crate::world::{Aggregator, Census, World};

/// The state machine that turns evidence about nodes into decisions; see the crate documentation.
#[derive(Clone, Debug)]
pub struct Judge {
    config: Config,
    switches: Switches,
    started: Moment,
    now: Moment,
    world: World,
    census: Census,
    pools: Pools,
    /// Lease reads in flight, so that their bound costs no count.
    lease_reads: usize,
    asks: rounds::Asks,
    round_id: u32,
    /// Rounds so far: whose turn it is, among zones, verifiers, and Leases to be read.
    turn: usize,
    next_episode: u64,

    leader: bool,
    paused: bool,
    /// When all Nodes had been listed for the first time.
    listed: Option<Moment>,
    watch: WatchHealth,
    /// When the watch became stale, the last time.
    stale_since: Moment,
    api: ApiHealth,
    regime: RegimeSeen,
    unsafe_leases_told: bool,
    watched: fallback::Watched,
    requests: requests::Requests,
    echoes: EchoHealth,
    /// No write for one detection interval from this, after a process pause.
    write_from: Option<Moment>,
    /// No write for one detection interval from this, after an election or an API outage, unless the node's failure explains it.
    settled_from: Option<Moment>,
    /// No write for one detection interval from this, after a partition healed, unless a missing echo lifts the breakers.
    healed_from: Option<Moment>,
    api_floor: Moment,
    /// When this process last ran again after a pause: no silence is counted from
    /// before.
    resumed: Moment,

    /// Brakes that are on, for saying once that they went on or off.
    brakes_on: BTreeSet<Brake>,
    covered_by_none: bool,
    api_fails_for_many: bool,
    minority_since: Option<Moment>,
    stands_aside: StandsAside,
    peer_views: BTreeMap<MemberKey, (SeenShare, Moment)>,
    /// When the mesh last lost an aggregator that had said no goodbye.
    aggregator_lost: Option<Moment>,
    /// The hosts of the aggregators that the mesh lost, and when; at most one per Node.
    lost_hosts: BTreeMap<NodeName, Moment>,
    /// When the zone-confirmation circuit breaker was last reported as tripped.
    graded_since: Moment,
    /// The latest [`Output::SilentHosts`].
    silent_hosts: Vec<NodeName>,

    taken_back: VecDeque<TakenBack>,
    refuted: BTreeMap<MemberKey, Refuted>,
    /// Agents whose Node was deleted lately.
    orphans: BTreeMap<MemberKey, orphans::Orphan>,

    last_tick: Moment,
    next_tick: Moment,
    /// The look that is due was put off until then, because the call came late.
    put_off: Option<Moment>,
    /// What the last look took of the processor.
    tick_took: Duration,
    next_sweep: Moment,
    next_roll_call: Moment,
    outputs: VecDeque<Output>,
    /// What this process did itself since the last call.
    worked: Duration,
    stats: Stats,
    silences: Silences,
}

/// Whether this aggregator leaves the Lease to others.
#[derive(Clone, Copy, Debug, Default)]
struct StandsAside {
    /// It made way because it saw no other aggregator; once per minority.
    isolated_at: Option<Moment>,
    /// When it last said so.
    told_at: Option<Moment>,
}

/// An Unknown of ours that a kubelet took back before any peer reached its node.
#[derive(Clone, Debug)]
struct TakenBack {
    at: Moment,
    node: NodeName,
    /// Whether people were told, by whoever led then.
    told: bool,
}

/// About whom an accuser's word was refuted by an answer, and when last. At most
/// [`REFUTED_MAX`](crate::constants::REFUTED_MAX) and one more, which is one too many.
#[derive(Clone, Debug, Default)]
struct Refuted {
    about: Vec<(MemberKey, Moment)>,
}

impl Judge {
    /// Creates a judge with no known nodes.
    #[must_use]
    pub fn new(now: Moment, config: Config) -> Self {
        Self::with_switches(now, config, Switches::default())
    }

    /// Creates a judge with some safeguards disabled, for tests that show what each one prevents.
    #[doc(hidden)]
    #[must_use]
    pub fn with_switches(now: Moment, config: Config, switches: Switches) -> Self {
        let mut world = World::default();
        world.aggregators.insert(config.me, Aggregator::default());
        Self {
            config,
            switches,
            started: now,
            now,
            world,
            census: Census::default(),
            pools: Pools::default(),
            lease_reads: 0,
            asks: rounds::Asks::default(),
            round_id: 0,
            turn: 0,
            next_episode: 1,
            leader: false,
            paused: false,
            listed: None,
            watch: WatchHealth::Stale,
            stale_since: now,
            api: ApiHealth::Working,
            regime: RegimeSeen::default(),
            unsafe_leases_told: false,
            watched: fallback::Watched::default(),
            requests: requests::Requests::default(),
            echoes: EchoHealth::default(),
            write_from: None,
            settled_from: None,
            healed_from: None,
            api_floor: now,
            resumed: now,
            brakes_on: BTreeSet::new(),
            covered_by_none: false,
            api_fails_for_many: false,
            minority_since: None,
            stands_aside: StandsAside::default(),
            peer_views: BTreeMap::new(),
            aggregator_lost: None,
            lost_hosts: BTreeMap::new(),
            graded_since: now,
            silent_hosts: Vec::new(),
            taken_back: VecDeque::new(),
            refuted: BTreeMap::new(),
            orphans: BTreeMap::new(),
            last_tick: now,
            next_tick: now,
            put_off: None,
            tick_took: Duration::ZERO,
            next_sweep: now,
            next_roll_call: now,
            outputs: VecDeque::new(),
            worked: Duration::ZERO,
            stats: Stats::default(),
            silences: Silences::new(now),
        }
    }

    /// Handles one input. `now` must not go backwards; if it does, the latest time seen is used.
    pub fn handle(&mut self, now: Moment, input: Input) {
        let missed = match input {
            Input::Suspended { missed } => Some(missed),
            _ => None,
        };
        self.step(now, missed, |judge| judge.take(input));
    }

    /// Advances the time, applies a change, and ticks if that is due. `missed` is the length of a
    /// process pause that the caller reported.
    fn step(&mut self, now: Moment, missed: Option<Duration>, apply: impl FnOnce(&mut Self)) {
        let before = self.now;
        self.now = self.now.max(now);
        self.notice_pause(before, missed);
        apply(self);
        if self.now >= self.next_tick {
            self.tick();
        }
    }

    /// Reports the CPU time that this process spent on the last call and its outputs.
    ///
    /// The judge has no clock, so its own work would otherwise look like a pause: evaluating
    /// thousands of dead nodes on a slow machine would invalidate the evidence against all of them,
    /// every time. Do not include time in which the process did not run.
    pub fn worked(&mut self, took: Duration) {
        self.worked += took;
        if self.now == self.last_tick {
            self.tick_took += took;
        }
    }

    /// Returns the next output, if any. Drain the outputs after each [`Self::handle`].
    pub fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Returns the latest time at which to send [`Input::Wake`].
    #[must_use]
    pub fn next_wake(&self) -> Option<Moment> {
        Some(self.next_tick)
    }

    /// Returns the current verdict and status of a node; `None` if it is unknown.
    #[must_use]
    pub fn standing(&self, node: &NodeName) -> Option<Standing> {
        self.world.nodes.get(node).map(|node| self.stand(node))
    }

    /// Returns the current verdict and status of every node, ordered by name.
    pub fn standings(&self) -> impl Iterator<Item = Standing> {
        self.world.nodes.iter().map(|(_, node)| self.stand(node))
    }

    /// Counts the Nodes whose Ready condition is not Unknown and has not been updated for
    /// [`UNREPORTED_AFTER`]. A dead node that no detector has noticed looks like this (KEP-6371).
    /// Time stops counting while the watch is stale.
    #[must_use]
    pub fn unreported(&self) -> usize {
        let seen_until = match self.watch {
            WatchHealth::Fresh => self.now,
            WatchHealth::Stale => self.stale_since,
        };
        let is_one = |node: &Node| {
            node.can_become_unknown()
                && node.heartbeats.unreported_for(seen_until) >= UNREPORTED_AFTER
        };
        self.world
            .nodes
            .iter()
            .filter(|(_, node)| is_one(node))
            .count()
    }

    /// Returns the state of the circuit breakers and their inputs, as of the last evaluation.
    #[must_use]
    pub fn brakes(&self) -> Brakes {
        Brakes {
            minority: self.brakes_on.contains(&Brake::Minority),
            share: self.brakes_on.contains(&Brake::Share),
            graded: self.brakes_on.contains(&Brake::Graded),
            covered_by_none: self.brakes_on.contains(&Brake::CoveredByNone),
            paused: self.paused,
            seen: self.census.seen,
            unknown: self.census.unknown,
            monitored: self.census.monitored,
            fell: self.census.fell,
        }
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
        Stats {
            nodes: self.world.nodes.len(),
            open_cases: self.census.open,
            asks_open: self.asks.len(),
            ..self.stats
        }
    }

    /// Returns statistics of transient outages.
    #[must_use]
    pub const fn silences(&self) -> &Silences {
        &self.silences
    }

    fn take(&mut self, input: Input) {
        match input {
            Input::Node(seen) => self.node_seen(seen),
            Input::NodeGone(node) => self.node_gone(&node),
            Input::NodesListed => self.nodes_listed(),
            Input::NodeWatch(health) => self.watch_health(health),
            Input::Claim {
                accuser,
                subject,
                finding,
                age,
                health,
            } => self.claim(accuser, subject, finding, age, health),
            Input::Report {
                node,
                age,
                kubelet_healthz,
                kubelet_port,
                api,
            } => self.report(node, age, kubelet_healthz, kubelet_port, api),
            Input::Heard { node, age } => self.heard(node, age),
            Input::Member {
                key,
                change,
                aggregator,
                host,
                heard_age,
            } => self.member(key, change, aggregator, host, heard_age),
            Input::Observers { subject, observers } => self.observers(subject, observers),
            Input::Verified {
                verifier,
                round,
                health,
                answers,
            } => self.verified(verifier, round, health, &answers),
            Input::Lease { node, read } => self.lease(&node, read),
            Input::Api(health) => self.api_health(health),
            Input::Leadership(leads) => self.leadership(leads),
            Input::Paused(paused) => {
                if self.leader && self.paused != paused {
                    self.notice(Notice::Pause { on: paused });
                }
                self.paused = paused;
                self.settle_waiting();
            }
            Input::Regime(seen) => self.regime_seen(seen),
            Input::Written {
                node,
                episode,
                outcome,
            } => self.written(&node, episode, outcome),
            Input::PeerView { aggregator, seen } => self.peer_view(aggregator, seen),
            Input::AgentPod { node, pod } => self.agent_pod(node, pod),
            Input::RequestFailed(node) => self.request_failed(&node),
            Input::ControlPlaneNode(node) => self.control_plane_node(&node),
            Input::ApiServerLost => self.api_server_lost(self.now),
            // Taken before everything else.
            Input::Suspended { .. } | Input::Wake => {}
        }
    }

    fn stand(&self, node: &Node) -> Standing {
        let summary = match node.said.verdict {
            Verdict::Alive if node.suspicion.is_none() => "The agent responds.".to_owned(),
            Verdict::Alive => "Peers reported a failure, which is not confirmed.".to_owned(),
            Verdict::Unmonitored => "No agent has been seen on this node.".to_owned(),
            Verdict::Left => {
                "The agent left gracefully; swimlet checks the kubelet directly.".to_owned()
            }
            _ => self
                .view()
                .judge(node)
                .map_or_else(String::new, |found| found.evidence.summary()),
        };
        Standing {
            node: node.seen.node.clone(),
            key: node.seen.key,
            verdict: node.said.verdict,
            rule: node.said.rule,
            since: node.said.since,
            suspected: node.suspicion.is_some(),
            accusers: node
                .suspicion
                .as_ref()
                .map_or(0, crate::suspicion::Suspicion::accusers_len),
            in_maintenance: node.seen.hold || node.seen.deleting || !node.seen.lifecycle.is_empty(),
            heard: node.agent.heard,
            summary,
        }
    }

    fn view(&self) -> View<'_> {
        View {
            now: self.now,
            switches: self.switches,
            world: &self.world,
            census: &self.census,
            echoes: &self.echoes,
            taken_back_lately: self.taken_back_lately(),
            api_floor: self.api_floor,
            resumed: self.resumed,
            regime: self.regime.regime,
        }
    }

    /// Queues an output; whether there was room.
    fn put(&mut self, output: Output) -> bool {
        let room = self.outputs.len() < OUTPUTS_MAX;
        if room {
            self.outputs.push_back(output);
        } else {
            self.stats.outputs_overflow += 1;
        }
        room
    }

    fn notice(&mut self, notice: Notice) {
        self.put(Output::Notice(notice));
    }

    /// News that may settle something: look soon.
    fn hurry(&mut self) {
        self.look_within(TICK_MIN);
    }

    /// How soon after a look there may be another one for what a case waits for.
    fn look_gap(&self) -> Duration {
        if self.census.open <= FEW_CASES_MAX {
            (self.tick_took * TICK_GAP_FACTOR).clamp(TICK_AWAITED, TICK_MIN)
        } else {
            TICK_MIN
        }
    }

    /// Has the next look come so long after the last one at the latest.
    fn look_within(&mut self, gap: Duration) {
        let soonest = self.last_tick + gap;
        let soonest = soonest.max(self.now).max(self.put_off.unwrap_or(self.now));
        self.next_tick = self.next_tick.min(soonest);
    }
}
