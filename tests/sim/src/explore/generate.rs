//! Generates a random cluster and fault schedule from a seed.

mod faults;

use std::collections::BTreeSet;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use crate::scenario::{Event, Scenario};
use faults::{crash, fault, shutdown, target};
use swimlet_scenario::{
    Block, Fault, KubeletState, Latency, Network, Part, Port, Ppm, Profile, Span, Start, Target,
    Topology,
};

/// The size limit of most clusters: large enough that not every member probes every other, and
/// small enough that a run takes less than a second.
const NODES_MAX: u32 = 60;
/// One cluster in this many has [`NODES_LARGE`] nodes.
const LARGE_ONE_IN: u64 = 40;
/// Leaves room for joining nodes below the size up to which the invariants check every pair of
/// members.
const NODES_LARGE: u32 = 200;
/// All but one schedule in this many are focused: most of their faults hit one node of a small
/// cluster with slow Leases. Faults that interact on one node are otherwise rare, and such a
/// schedule takes a third of the time.
const UNFOCUSED_ONE_IN: u64 = 4;
/// The maximum number of faults in a normal schedule, and in a long one.
const FAULTS_MAX: u64 = 8;
const FAULTS_LONG_MAX: u64 = 20;
/// How long a run continues after the latest time at which a fault can begin.
const TAIL_S: u64 = 100;
/// Half of the schedules end with this long without faults, so that recovery is checked.
const QUIET_S: u64 = 150;
/// A fault in a burst begins within this time of the previous one.
const BURST_S: u64 = 10;

/// A fault on many nodes that outlasts the checker's 85 s is usually exempt on each of them, as a
/// shared cause or because no aggregator can write. Most such faults therefore end after this time.
const MASS_FAULT_MS: u64 = 80_000;
/// One such fault in this many keeps its duration, or never ends.
const MASS_FAULT_LASTS_ONE_IN: u64 = 8;

/// One schedule in this many also has a [`bad_day`].
const BAD_DAY_ONE_IN: u64 = 4;

/// A seeded random number generator with helpers for schedules.
pub(super) struct Rng {
    numbers: Xoshiro256PlusPlus,
    /// The node that most faults of a focused schedule hit.
    focus: Option<u32>,
}

impl Rng {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            numbers: Xoshiro256PlusPlus::seed_from_u64(seed),
            focus: None,
        }
    }

    pub(super) fn up_to(&mut self, max: u64) -> u64 {
        self.numbers.random_range(0..=max)
    }

    fn between(&mut self, min: u64, max: u64) -> u64 {
        self.numbers.random_range(min..=max)
    }

    pub(super) fn one_in(&mut self, odds: u64) -> bool {
        self.up_to(odds.saturating_sub(1)) == 0
    }

    pub(super) fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        let last = choices.len().saturating_sub(1) as u64;
        choices[usize::try_from(self.up_to(last)).unwrap_or_default()].clone()
    }

    fn secs(&mut self, min: u64, max: u64) -> Span {
        Span::from_secs(self.between(min, max))
    }

    fn node(&mut self, topology: &Topology) -> u32 {
        u32::try_from(self.up_to(u64::from(topology.nodes) - 1)).unwrap_or_default()
    }
}

/// The time frame of a schedule and its number of faults.
struct Plan {
    /// Whether every fault ends by `latest`, which leaves a quiet period.
    heals: bool,
    /// The latest start of a fault, in seconds.
    latest: u64,
    lasts: u64,
    faults: u64,
}

impl Plan {
    fn draw(rng: &mut Rng, topology: &Topology) -> Self {
        let heals = rng.one_in(2);
        // Long runs exercise the judge's history of a node's episodes, and slow Leases.
        let is_long = topology.nodes <= NODES_MAX && rng.one_in(12);
        let (latest, faults_max) = if is_long {
            (rng.between(900, 2_400), FAULTS_LONG_MAX)
        } else {
            (rng.between(60, 240), FAULTS_MAX)
        };
        let rest = if heals { QUIET_S } else { TAIL_S };
        Self {
            heals,
            latest,
            lasts: latest + rest,
            faults: rng.between(1, faults_max),
        }
    }
}

/// Generates the random scenario for a seed.
#[must_use]
pub fn generate(seed: u64) -> Scenario {
    // The world uses the seed unchanged. Inverting it keeps the schedule independent of the world's
    // random numbers.
    let mut rng = Rng::new(!seed);
    let mut topology = topology(&mut rng);
    if !seed.is_multiple_of(UNFOCUSED_ONE_IN) {
        topology = focused(&mut rng, topology);
        rng.focus = Some(rng.node(&topology));
    }
    let network = network(&mut rng);
    let plan = Plan::draw(&mut rng, &topology);
    let lasts = Span::from_secs(plan.lasts);
    let mut scenario = Scenario::open(format!("explored-{seed}"), topology, network, lasts);
    scenario
        .faults
        .extend(network_policy(&mut rng, &scenario.topology));
    let mut at = rng.between(2, plan.latest);
    for _ in 0..plan.faults {
        let what = fault(&mut rng, &scenario.topology);
        let event = event(&mut rng, what, &plan, at);
        scenario
            .faults
            .extend(address_reuse(&mut rng, &event, &plan));
        scenario.faults.push(event);
        // Overlapping faults find more bugs than consecutive ones.
        at = if rng.one_in(3) {
            rng.between(at, (at + BURST_S).min(plan.latest))
        } else {
            rng.between(2, plan.latest)
        };
    }
    if rng.one_in(4) {
        scenario.topology.node_mark_delay = Span::from_secs(rng.pick(&[10, 0, 0]));
    }
    // Drawn last, so that the rest of each seed's schedule is the same with or without it.
    if rng.one_in(5) {
        let what = shutdown(&mut rng, &scenario.topology);
        scenario.faults.push(event(&mut rng, what, &plan, at));
    }
    if rng.one_in(BAD_DAY_ONE_IN) {
        scenario
            .faults
            .extend(bad_day(&mut rng, &scenario.topology, &plan));
    }
    scenario.faults.sort_by_key(|event| event.at);
    scenario
}

/// Draws a mass failure, or its live twin, together with a fault that hinders heartbeat requests. Both
/// outlast the bound for overlapping faults where the schedule allows it.
fn bad_day(rng: &mut Rng, topology: &Topology, plan: &Plan) -> [Event; 2] {
    let zone = u16::try_from(rng.up_to(u64::from(topology.zones) - 1)).unwrap_or(0);
    let target = if topology.zones > 1 && rng.one_in(2) {
        Target::Zone(zone)
    } else {
        Target::Nodes((topology.nodes - topology.nodes.div_ceil(3)..topology.nodes).collect())
    };
    let failure = if rng.one_in(3) {
        let ports = vec![Port::Mesh, Port::Kubelet];
        Fault::Partition { target, ports }
    } else {
        crash(rng, target)
    };
    let hindrance = match rng.up_to(2) {
        0 => Fault::RequestsDenied,
        1 => Fault::ApiSlow {
            by: Span::from_millis(rng.pick(&[1_000, 2_500])),
        },
        _ => Fault::WatchLag {
            by: Span::from_secs(rng.pick(&[1, 3, 10])),
        },
    };
    let at = rng.between(2, plan.latest / 2);
    [hindrance, failure].map(|what| Event {
        name: None,
        at: Span::from_millis(at * 1_000 + rng.up_to(9_999)),
        lasts: plan.heals.then(|| Span::from_secs(plan.latest - at - 10)),
        every: Span::ZERO,
        times: 1,
        what,
    })
}

/// Draws hosts whose kubelet and agent hang within seconds of each other. Some agents then run now and then.
pub(super) fn hangs(rng: &mut Rng, scenario: &Scenario) -> Vec<Event> {
    let latest = scenario.faults.iter().map(|event| event.at).max();
    let latest = latest.unwrap_or_default().duration().as_secs().max(40);
    let mut events = Vec::new();
    for _ in 0..rng.between(1, 3) {
        let count = rng.pick(&[1, 1, 1, 2, 4]);
        let nodes = BTreeSet::from_iter((0..count).map(|_| rng.node(&scenario.topology)));
        let target = Target::Nodes(nodes.into_iter().collect());
        let (at, lasts) = (rng.between(8, latest), rng.pick(&[4, 8, 20, 45, 70]));
        let [kubelet_at, agent_at] = [(); 2].map(|()| at * 1_000 - rng.pick(&[0, 0, 700, 7_000]));
        let times = rng.pick(&[1, 1, 2, 5]).min(lasts / 4);
        let (every, runs_for) = (lasts * 1_000 / times, rng.pick(&[200, 1_000, 3_000]));
        events.push(Event {
            name: None,
            at: Span::from_millis(kubelet_at),
            lasts: Some(Span::from_secs(lasts)),
            every: Span::ZERO,
            times: 1,
            what: Fault::Kubelet {
                drops_healthz: false,
                target: target.clone(),
                state: KubeletState::Hung,
            },
        });
        events.push(Event {
            name: None,
            at: Span::from_millis(agent_at),
            lasts: Some(Span::from_millis(every - runs_for * u64::from(times > 1))),
            every: Span::from_millis(every * u64::from(times > 1)),
            times: u32::try_from(times).unwrap_or(1),
            what: Fault::Freeze {
                target,
                part: Part::Agent,
            },
        });
    }
    events
}

/// Draws the schedule of a fault that begins within the second `at`.
fn event(rng: &mut Rng, what: Fault, plan: &Plan, at: u64) -> Event {
    let ends = plan.heals || !rng.one_in(6);
    let remaining_s = if plan.heals {
        plan.latest + 1 - at
    } else {
        plan.lasts - at
    };
    let lasts = rng.between(500, remaining_s.min(120) * 1_000);
    let mut event = Event {
        name: None,
        at: Span::from_millis(at * 1_000 + rng.up_to(999)),
        lasts: ends.then(|| Span::from_millis(lasts)),
        every: Span::ZERO,
        times: 1,
        what,
    };
    if hits_many(&event.what) && !lasts.is_multiple_of(MASS_FAULT_LASTS_ONE_IN) {
        event.lasts = Some(Span::from_millis(lasts.min(MASS_FAULT_MS)));
    }
    if ends && is_repeatable(&event.what) && rng.one_in(6) {
        let every = lasts.div_ceil(1_000) + rng.between(1, 40);
        let max = (remaining_s * 1_000 - lasts) / (every * 1_000) + 1;
        event.times = u32::try_from(rng.between(1, max.min(6))).unwrap_or(1);
        if event.times > 1 {
            event.every = Span::from_secs(every);
        }
    }
    event
}

/// Whether a fault can stop the kubelets of a large part of the cluster.
fn hits_many(fault: &Fault) -> bool {
    let cuts_api_of_others =
        matches!(fault, Fault::Cut { ports, both: true, .. } if ports.contains(&Port::Api));
    let is_many = matches!(
        fault.target(),
        Some(Target::Zone(_) | Target::Share(_) | Target::LeaderWith(_))
    );
    is_repeatable(fault) && (is_many || cuts_api_of_others)
}

/// Whether a fault can repeat. Joins, removals and rolling restarts are never undone.
const fn is_repeatable(fault: &Fault) -> bool {
    !matches!(
        fault,
        Fault::Join { .. } | Fault::Remove { .. } | Fault::Roll { .. }
    )
}

/// Sometimes draws a network policy that closes a port for the whole run, between all nodes or to
/// and from a group. After a cold start, those paths have never worked.
fn network_policy(rng: &mut Rng, topology: &Topology) -> Option<Event> {
    rng.one_in(6).then(|| Event {
        name: None,
        at: Span::ZERO,
        lasts: None,
        every: Span::ZERO,
        times: 1,
        what: Fault::Cut {
            from: Target::All,
            to: if rng.one_in(2) {
                Target::All
            } else {
                target(rng, topology)
            },
            ports: vec![rng.pick(&[Port::Kubelet, Port::Kubelet, Port::Mesh])],
            both: true,
            block: rng.pick(&[Block::Drop, Block::Drop, Block::Reject]),
        },
    })
}

/// Sometimes draws a new node that takes over a crashed node's address.
fn address_reuse(rng: &mut Rng, crash: &Event, plan: &Plan) -> Option<Event> {
    let Fault::Crash {
        target: Target::Nodes(nodes),
        ..
    } = &crash.what
    else {
        return None;
    };
    let after = crash.at.as_micros() / 1_000_000 + rng.between(1, 60);
    (after <= plan.latest && rng.one_in(3)).then(|| Event {
        name: None,
        at: Span::from_secs(after),
        lasts: None,
        every: Span::ZERO,
        times: 1,
        what: Fault::Join {
            count: 1,
            over: Span::ZERO,
            address_of: nodes.first().copied(),
        },
    })
}

fn topology(rng: &mut Rng) -> Topology {
    let nodes = if rng.one_in(LARGE_ONE_IN) {
        u64::from(NODES_LARGE)
    } else if rng.one_in(4) {
        rng.between(2, 6)
    } else {
        rng.between(5, u64::from(NODES_MAX))
    };
    let nodes = u32::try_from(nodes).unwrap_or(NODES_MAX);
    let node_count = u16::try_from(nodes).unwrap_or(u16::MAX);
    let lease = rng.pick(&[40, 480, 0]);
    let aggregators = rng.pick(&[1, 2, 3, 3, 3, 3, 5]).min(node_count);
    let free = nodes - u32::from(aggregators);
    Topology {
        nodes,
        zones: rng.pick(&[1, 2, 3, 3, 3, 5]).min(node_count),
        aggregators,
        profile: rng.pick(&[
            Profile::Default,
            Profile::Default,
            Profile::Fast,
            Profile::Fast,
            Profile::Cautious,
        ]),
        lease: Span::from_secs(lease),
        status_report: Span::from_secs(rng.pick(&[300, 300, 300, 10])),
        in_tree_grace: Span::from_secs(in_tree_grace(rng, lease)),
        start: if rng.one_in(4) {
            Start::Cold
        } else {
            Start::Formed
        },
        agentless: if rng.one_in(5) {
            u32::try_from(rng.up_to(u64::from(free / 2))).unwrap_or(0)
        } else {
            0
        },
        healthz: !rng.one_in(8),
        kubelets_echo: !rng.one_in(6),
        api_servers: rng.pick(&[0, 0, 3]).min(node_count),
        ..Topology::default()
    }
}

/// Turns a topology into a small cluster whose failures only swimlet can detect in time.
fn focused(rng: &mut Rng, topology: Topology) -> Topology {
    Topology {
        nodes: rng.pick(&[5, 8, 8, 12]),
        zones: rng.pick(&[1, 3]),
        aggregators: 3,
        agentless: 0,
        lease: Span::from_secs(rng.pick(&[0, 0, 480])),
        in_tree_grace: Span::from_secs(600),
        status_report: Span::from_secs(300),
        ..topology
    }
}

/// Draws the node lifecycle controller's grace period, in seconds: the default, one raised for slow
/// Leases, the default left in place despite slow Leases, or 0 for no controller.
fn in_tree_grace(rng: &mut Rng, lease: u64) -> u64 {
    if lease == 40 {
        rng.pick(&[50, 50, 600])
    } else {
        rng.pick(&[0, 0, 600, 600, 50])
    }
}

fn network(rng: &mut Rng) -> Network {
    let defaults = Network::default();
    let far = Latency {
        min: Span::from_millis(5),
        max: Span::from_millis(25),
        tail: Span::from_millis(250),
        straggle: Ppm::percent(1),
    };
    let is_far = rng.one_in(5);
    Network {
        between: if is_far { far } else { defaults.between },
        api: if is_far { far } else { defaults.api },
        loss: rng.pick(&[0, 0, 5_000, 10_000, 30_000]).into_ppm(),
        duplicate: rng.pick(&[0, 0, 10_000]).into_ppm(),
        reorder: rng.pick(&[0, 0, 20_000]).into_ppm(),
        // IPv6's minimum MTU, less the IPv6 and UDP headers.
        mtu: rng.pick(&[defaults.mtu, defaults.mtu, defaults.mtu, 1_232]),
        watch_lag: rng.pick(&[
            defaults.watch_lag,
            defaults.watch_lag,
            Span::from_millis(500),
        ]),
        ..defaults
    }
}

/// Converts an integer to parts per million.
trait IntoPpm {
    fn into_ppm(self) -> Ppm;
}

impl IntoPpm for u32 {
    fn into_ppm(self) -> Ppm {
        Ppm::new(self)
    }
}
