//! The judge: one door in, one door out.
//!
//! [`Judge::handle`] takes news and, when it is time, looks at every open case;
//! [`Judge::poll`] gives what follows. The parts: [`mesh`] takes what members say,
//! [`news`] what the API server says, [`rounds`] asks verifiers and takes their
//! answers, [`settle`] decides, [`withdraw`] takes back, [`pulse`] keeps the time, the
//! brakes and the sweep, [`pause`] deals with the time in which this process did not run,
//! [`fallback`] with the regime, [`orphans`] with hosts that outlive their Node.

mod explain;
mod fallback;
mod mesh;
mod news;
mod orphans;
mod pause;
mod pulse;
mod rounds;
mod settle;
mod withdraw;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use swimlet_protocol::{MemberKey, Moment, NodeName};

use crate::assess::View;
use crate::config::Config;
use crate::constants::{
    FEW_CASES_MAX, OUTPUTS_MAX, TICK_AWAITED, TICK_GAP_FACTOR, TICK_MIN, UNREPORTED_AFTER,
};
use crate::input::{ApiHealth, Input, SeenShare, WatchHealth};
use crate::output::{Brake, Brakes, Notice, Output};
use crate::regime::RegimeSeen;
use crate::silences::Silences;
use crate::standing::{Standing, Stats};
use crate::state::Node;
use crate::switches::Switches;
use crate::verdict::Verdict;
use crate::world::{Aggregator, Census, World};

/// Turns evidence about nodes into decisions; see the crate's documentation.
#[derive(Clone, Debug)]
pub struct Judge {
    config: Config,
    switches: Switches,
    started: Moment,
    now: Moment,
    world: World,
    census: Census,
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
    /// No write before this: a new leader, or an API server just back, is watched
    /// for one full detection first.
    write_from: Moment,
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
    /// A judge that knows nothing yet.
    #[must_use]
    pub fn new(now: Moment, config: Config) -> Self {
        Self::with_switches(now, config, Switches::default())
    }

    /// For tests that show what a part of the judge guards.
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
            write_from: now,
            api_floor: now,
            resumed: now,
            brakes_on: BTreeSet::new(),
            covered_by_none: false,
            api_fails_for_many: false,
            minority_since: None,
            stands_aside: StandsAside::default(),
            peer_views: BTreeMap::new(),
            aggregator_lost: None,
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

    /// Takes one piece of news. `now` must not run backwards; if it does, the
    /// latest moment seen counts.
    pub fn handle(&mut self, now: Moment, input: Input) {
        let before = self.now;
        self.now = self.now.max(now);
        self.notice_pause(before, &input);
        self.take(input);
        if self.now >= self.next_tick {
            self.tick();
        }
    }

    /// Says how long the last call and what followed from it took this process, by the time
    /// that it spent on the processor.
    ///
    /// The judge has no clock, and by the next call's alone its own work would look like a
    /// pause: a look at thousands of dead nodes on a slow machine would void the evidence
    /// against all of them, and so would the next. Time in which the process did not run is
    /// not to be told here.
    pub fn worked(&mut self, took: Duration) {
        self.worked += took;
        if self.now == self.last_tick {
            self.tick_took += took;
        }
    }

    /// The next thing to be done, if any. Drain it after each [`Self::handle`].
    pub fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When to feed [`Input::Wake`] at the latest.
    #[must_use]
    pub fn next_wake(&self) -> Option<Moment> {
        Some(self.next_tick)
    }

    /// Where a node stands.
    #[must_use]
    pub fn standing(&self, node: &NodeName) -> Option<Standing> {
        self.world.nodes.get(node).map(|node| self.stand(node))
    }

    /// Where every node stands, by name.
    pub fn standings(&self) -> impl Iterator<Item = Standing> {
        self.world.nodes.iter().map(|(_, node)| self.stand(node))
    }

    /// Nodes whose Ready is not Unknown, and was written by nobody for [`UNREPORTED_AFTER`]: a dead node
    /// that no detector has noticed looks so (KEP-6371). While the watch is stale it is as it was before.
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

    /// Which brakes are on, and on what figures, as of the last look.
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

    /// What share of the nodes this aggregator sees alive: what to tell the others.
    #[must_use]
    pub fn seen(&self) -> SeenShare {
        self.census.seen
    }

    /// What was counted.
    #[must_use]
    pub fn stats(&self) -> Stats {
        Stats {
            nodes: self.world.nodes.len(),
            open_cases: self.census.open,
            asks_open: self.asks.len(),
            ..self.stats
        }
    }

    /// The silences that ended by themselves.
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
            in_maintenance: node.seen.hold || !node.seen.lifecycle.is_empty(),
            heard: node.agent.heard,
            summary,
        }
    }

    fn view(&self) -> View<'_> {
        View {
            now: self.now,
            profile: self.config.profile,
            switches: self.switches,
            world: &self.world,
            census: &self.census,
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
