//! One seed, one cluster, one schedule.

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use crate::fault::{Block, Fault, KubeletState, Part, Port, Return, Target};
use crate::scenario::{Event, Scenario};
use crate::topology::{Latency, Network, Profile, Start, Topology};
use crate::units::{Ppm, Span};

/// Nodes of the usual cluster: up to so many that not everyone watches everyone, and a run
/// takes less than a second.
const NODES_MAX: u32 = 60;
/// One in so many is a large one.
const LARGE_ONE_IN: u64 = 40;
/// What the invariants can still look at pair by pair, with who joins.
const NODES_LARGE: u32 = 200;
/// Faults of one schedule, and of a long one.
const FAULTS_MAX: u64 = 8;
const FAULTS_LONG_MAX: u64 = 20;
/// After the last fault begins there is time to see what comes of it.
const TAIL_S: u64 = 100;
/// Half of the schedules end with so much quiet that everything must have healed.
const QUIET_S: u64 = 150;
/// Faults that come together do so within this time.
const TOGETHER_S: u64 = 10;

/// A fault on many nodes that outlasts the checker's 85 s is usually exempt on each of them, as a
/// shared cause or because no aggregator can write. Most such faults therefore end after this time.
const MASS_FAULT_MS: u64 = 80_000;
/// One in so many keeps its duration, or never ends.
const MASS_FAULT_LASTS_ONE_IN: u64 = 8;

/// Dice with names.
struct Dice(Xoshiro256PlusPlus);

impl Dice {
    fn up_to(&mut self, most: u64) -> u64 {
        self.0.random_range(0..=most)
    }

    fn between(&mut self, least: u64, most: u64) -> u64 {
        self.0.random_range(least..=most)
    }

    fn one_in(&mut self, many: u64) -> bool {
        self.up_to(many.saturating_sub(1)) == 0
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        let last = choices.len().saturating_sub(1) as u64;
        choices[usize::try_from(self.up_to(last)).unwrap_or_default()].clone()
    }

    fn secs(&mut self, least: u64, most: u64) -> Span {
        Span::from_secs(self.between(least, most))
    }

    fn node(&mut self, topology: &Topology) -> u32 {
        u32::try_from(self.up_to(u64::from(topology.nodes) - 1)).unwrap_or_default()
    }
}

/// When faults may begin and must end.
struct Plan {
    /// Everything has ended by the latest beginning, and then there is quiet.
    heals: bool,
    /// In seconds.
    latest: u64,
    lasts: u64,
    faults: u64,
}

impl Plan {
    fn draw(dice: &mut Dice, topology: &Topology) -> Self {
        let heals = dice.one_in(2);
        // Long enough for what is remembered of a node's episodes, and for slow Leases.
        let is_long = topology.nodes <= NODES_MAX && dice.one_in(12);
        let (latest, faults_max) = if is_long {
            (dice.between(900, 2_400), FAULTS_LONG_MAX)
        } else {
            (dice.between(60, 240), FAULTS_MAX)
        };
        let rest = if heals { QUIET_S } else { TAIL_S };
        Self {
            heals,
            latest,
            lasts: latest + rest,
            faults: dice.between(1, faults_max),
        }
    }
}

/// Generates the random scenario for a seed.
#[must_use]
pub fn generate(seed: u64) -> Scenario {
    // The world takes the seed as it is; the schedule must not be made of the same numbers.
    let mut dice = Dice(Xoshiro256PlusPlus::seed_from_u64(!seed));
    let topology = topology(&mut dice);
    let network = network(&mut dice);
    let plan = Plan::draw(&mut dice, &topology);
    let lasts = Span::from_secs(plan.lasts);
    let mut scenario = Scenario::open(format!("explored-{seed}"), topology, network, lasts);
    scenario
        .faults
        .extend(policy(&mut dice, &scenario.topology));
    let mut at = dice.between(2, plan.latest);
    for _ in 0..plan.faults {
        let event = event(&mut dice, &scenario.topology, &plan, at);
        scenario.faults.extend(heir(&mut dice, &event, &plan));
        scenario.faults.push(event);
        // One fault in the middle of another shows more than one after another.
        at = if dice.one_in(3) {
            dice.between(at, (at + TOGETHER_S).min(plan.latest))
        } else {
            dice.between(2, plan.latest)
        };
    }
    scenario.faults.sort_by_key(|event| event.at);
    if dice.one_in(4) {
        scenario.topology.node_mark_delay = Span::from_secs(dice.pick(&[10, 40, 40]));
    }
    scenario
}

/// A fault that begins within the second `at`.
fn event(dice: &mut Dice, topology: &Topology, plan: &Plan, at: u64) -> Event {
    let what = fault(dice, topology);
    let ends = plan.heals || !dice.one_in(6);
    let room = if plan.heals {
        plan.latest + 1 - at
    } else {
        plan.lasts - at
    };
    let lasts = dice.between(500, room.min(120) * 1_000);
    let mut event = Event {
        name: None,
        at: Span::from_millis(at * 1_000 + dice.up_to(999)),
        lasts: ends.then(|| Span::from_millis(lasts)),
        every: Span::ZERO,
        times: 1,
        what,
    };
    if hits_many(&event.what) && !lasts.is_multiple_of(MASS_FAULT_LASTS_ONE_IN) {
        event.lasts = Some(Span::from_millis(lasts.min(MASS_FAULT_MS)));
    }
    if ends && is_repeatable(&event.what) && dice.one_in(6) {
        let every = lasts.div_ceil(1_000) + dice.between(1, 40);
        let most = (room * 1_000 - lasts) / (every * 1_000) + 1;
        event.times = u32::try_from(dice.between(1, most.min(6))).unwrap_or(1);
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

/// Whether a fault can come and go again and again: what is done to the cluster stays done.
const fn is_repeatable(fault: &Fault) -> bool {
    !matches!(
        fault,
        Fault::Join { .. } | Fault::Remove { .. } | Fault::Roll { .. }
    )
}

/// A network policy that closes a port for good: between workers, or to and from a pool. In a
/// cold start nobody ever got through.
fn policy(dice: &mut Dice, topology: &Topology) -> Option<Event> {
    dice.one_in(6).then(|| Event {
        name: None,
        at: Span::ZERO,
        lasts: None,
        every: Span::ZERO,
        times: 1,
        what: Fault::Cut {
            from: Target::All,
            to: if dice.one_in(2) {
                Target::All
            } else {
                target(dice, topology)
            },
            ports: vec![dice.pick(&[Port::Kubelet, Port::Kubelet, Port::Mesh])],
            both: true,
            block: dice.pick(&[Block::Drop, Block::Drop, Block::Reject]),
        },
    })
}

/// A new node that is given a dead one's address.
fn heir(dice: &mut Dice, dead: &Event, plan: &Plan) -> Option<Event> {
    let Fault::Crash {
        target: Target::Nodes(nodes),
        ..
    } = &dead.what
    else {
        return None;
    };
    let after = dead.at.as_micros() / 1_000_000 + dice.between(1, 60);
    (after <= plan.latest && dice.one_in(3)).then(|| Event {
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

fn topology(dice: &mut Dice) -> Topology {
    let nodes = if dice.one_in(LARGE_ONE_IN) {
        u64::from(NODES_LARGE)
    } else if dice.one_in(4) {
        dice.between(2, 6)
    } else {
        dice.between(5, u64::from(NODES_MAX))
    };
    let nodes = u32::try_from(nodes).unwrap_or(NODES_MAX);
    let small = u16::try_from(nodes).unwrap_or(u16::MAX);
    let lease = dice.pick(&[40, 480, 0]);
    let aggregators = dice.pick(&[1, 2, 3, 3, 3, 3, 5]).min(small);
    let free = nodes - u32::from(aggregators);
    Topology {
        nodes,
        zones: dice.pick(&[1, 2, 3, 3, 3, 5]).min(small),
        aggregators,
        profile: dice.pick(&[
            Profile::Default,
            Profile::Default,
            Profile::Fast,
            Profile::Fast,
            Profile::Cautious,
        ]),
        lease: Span::from_secs(lease),
        status_report: Span::from_secs(dice.pick(&[300, 300, 300, 10])),
        in_tree_grace: Span::from_secs(in_tree_grace(dice, lease)),
        start: if dice.one_in(4) {
            Start::Cold
        } else {
            Start::Formed
        },
        agentless: if dice.one_in(5) {
            u32::try_from(dice.up_to(u64::from(free / 2))).unwrap_or(0)
        } else {
            0
        },
        healthz: !dice.one_in(8),
        kubelets_echo: !dice.one_in(6),
        api_servers: dice.pick(&[0, 0, 3]).min(small),
        ..Topology::default()
    }
}

/// The controller manager's own patience, in seconds: as it comes, raised for slow Leases,
/// now and then forgotten there, or none.
fn in_tree_grace(dice: &mut Dice, lease: u64) -> u64 {
    if lease == 40 {
        dice.pick(&[50, 50, 600])
    } else {
        dice.pick(&[0, 0, 600, 600, 50])
    }
}

fn network(dice: &mut Dice) -> Network {
    let plain = Network::default();
    let far = Latency {
        min: Span::from_millis(5),
        max: Span::from_millis(25),
        tail: Span::from_millis(250),
        straggle: Ppm::percent(1),
    };
    let is_far = dice.one_in(5);
    Network {
        between: if is_far { far } else { plain.between },
        api: if is_far { far } else { plain.api },
        loss: dice.pick(&[0, 0, 5_000, 10_000, 30_000]).into_ppm(),
        duplicate: dice.pick(&[0, 0, 10_000]).into_ppm(),
        reorder: dice.pick(&[0, 0, 20_000]).into_ppm(),
        // IPv6's smallest, without its headers and UDP's.
        mtu: dice.pick(&[plain.mtu, plain.mtu, plain.mtu, 1_232]),
        watch_lag: dice.pick(&[plain.watch_lag, plain.watch_lag, Span::from_millis(500)]),
        ..plain
    }
}

/// Literals of parts per million.
trait IntoPpm {
    fn into_ppm(self) -> Ppm;
}

impl IntoPpm for u32 {
    fn into_ppm(self) -> Ppm {
        Ppm::new(self)
    }
}

fn target(dice: &mut Dice, topology: &Topology) -> Target {
    match dice.up_to(10) {
        0 | 1 => Target::Nodes(vec![dice.node(topology)]),
        2 => Target::Zone(u16::try_from(dice.up_to(u64::from(topology.zones) - 1)).unwrap_or(0)),
        3 => Target::LeaderHost,
        4 => Target::FollowerHosts,
        5 => Target::Share(Ppm::percent(dice.pick(&[10, 30, 50, 60]))),
        6 => {
            let mut nodes: Vec<_> = (0..dice.between(1, 6))
                .map(|_| dice.node(topology))
                .collect();
            nodes.sort_unstable();
            nodes.dedup();
            Target::Nodes(nodes)
        }
        7 => Target::LeaderWith(Ppm::percent(dice.pick(&[20, 35, 45, 49]))),
        // No more than there are without an aggregator.
        _ => {
            let free = topology.nodes - u32::from(topology.aggregators);
            match u32::try_from(dice.between(1, 3)).unwrap_or(1).min(free) {
                0 => Target::Nodes(vec![dice.node(topology)]),
                count => Target::Random(count),
            }
        }
    }
}

fn fault(dice: &mut Dice, topology: &Topology) -> Fault {
    match dice.up_to(3) {
        0 => of_hosts(dice, topology),
        1 => of_processes(dice, topology),
        2 => of_the_network(dice, topology),
        _ => of_the_cluster(dice, topology),
    }
}

fn of_hosts(dice: &mut Dice, topology: &Topology) -> Fault {
    let target = target(dice, topology);
    match dice.up_to(7) {
        0..=2 => crash(dice, target),
        3 => Fault::Freeze {
            target,
            part: Part::Host,
        },
        4 | 5 => Fault::Sick {
            target,
            held: Span::from_millis(dice.pick(&[0, 500, 2_000, 8_000, 16_000])),
            free: Span::from_millis(dice.pick(&[1, 64, 1_000, 16_000])),
        },
        6 => Fault::Slow {
            target,
            per_packet: Span::from_millis(dice.between(1, 40)),
        },
        _ => Fault::Starve {
            target,
            quota: Ppm::percent(dice.pick(&[1, 5, 20])),
        },
    }
}

fn crash(dice: &mut Dice, target: Target) -> Fault {
    let returns = dice.pick(&[
        Return::Same,
        Return::Same,
        Return::OtherAddress,
        Return::Replaced,
    ]);
    Fault::Crash { target, returns }
}

fn of_processes(dice: &mut Dice, topology: &Topology) -> Fault {
    let target = target(dice, topology);
    match dice.up_to(6) {
        0 => Fault::Freeze {
            target,
            part: dice.pick(&[Part::Agent, Part::Aggregator, Part::Kubelet]),
        },
        1 | 2 => Fault::Kubelet {
            drops_healthz: dice.one_in(4),
            target,
            state: dice.pick(&[KubeletState::Dead, KubeletState::Hung]),
        },
        3 => Fault::Stop {
            target,
            part: dice.pick(&[Part::Agent, Part::Agent, Part::Aggregator]),
            goodbye: dice.one_in(2),
            over: Span::from_secs(dice.pick(&[0, 0, 20])),
        },
        4 => Fault::RestartLoop {
            target,
            every: dice.secs(3, 10),
            up: dice.secs(1, 2),
        },
        5 => Fault::Roll {
            at_once: Ppm::percent(dice.pick(&[5, 20])),
            down: dice.secs(1, 8),
        },
        _ => Fault::ClockStep {
            target,
            by: Span::from_secs(dice.pick(&[5, 3_600, 100_000_000])),
            back: dice.one_in(2),
        },
    }
}

fn of_the_network(dice: &mut Dice, topology: &Topology) -> Fault {
    let from = target(dice, topology);
    let both_ports = vec![Port::Mesh, Port::Kubelet];
    let ports = dice.pick(&[
        both_ports.clone(),
        vec![Port::Mesh],
        vec![Port::Kubelet],
        vec![Port::Mesh, Port::Kubelet, Port::Api],
    ]);
    match dice.up_to(7) {
        0 | 1 => Fault::Partition {
            target: from,
            ports,
        },
        2 | 3 => Fault::Cut {
            from,
            to: if dice.one_in(2) {
                Target::All
            } else {
                target(dice, topology)
            },
            ports,
            both: dice.one_in(2),
            block: dice.pick(&[Block::Drop, Block::Reject]),
        },
        4 => Fault::Cut {
            from,
            to: Target::All,
            ports: vec![Port::Api],
            both: false,
            block: Block::Drop,
        },
        5 => Fault::Loss {
            from,
            to: Target::All,
            rate: Ppm::percent(dice.pick(&[20, 50, 80])),
            both: dice.one_in(2),
        },
        6 => Fault::Weather {
            loss: Ppm::percent(dice.pick(&[1, 5, 15])),
            duplicate: Ppm::percent(dice.pick(&[0, 5])),
            reorder: Ppm::percent(dice.pick(&[0, 10])),
        },
        _ => Fault::Mtu {
            target: from,
            bytes: dice.pick(&[1_200, 1_000, 600]),
        },
    }
}

fn of_the_cluster(dice: &mut Dice, topology: &Topology) -> Fault {
    match dice.up_to(10) {
        10 => Fault::TokenRejected {
            target: target(dice, topology),
        },
        8 => Fault::RequestsDenied,
        9 => Fault::DeafWatch {
            target: target(dice, topology),
        },
        0 | 1 => Fault::ApiDown,
        2 => Fault::ApiSlow {
            by: Span::from_millis(dice.pick(&[100, 1_000, 4_000])),
        },
        3 => Fault::WatchLag {
            by: Span::from_millis(dice.pick(&[200, 2_000, 20_000])),
        },
        4 => Fault::Join {
            count: u32::try_from(dice.between(1, 5)).unwrap_or(1),
            over: dice.secs(0, 10),
            address_of: None,
        },
        5 => Fault::Remove {
            target: target(dice, topology),
            grace: dice.secs(0, 30),
        },
        // One: against a conspiracy nothing is promised.
        6 => Fault::Liar {
            target: Target::Nodes(vec![dice.node(topology)]),
        },
        _ if dice.one_in(2) => Fault::Pause,
        _ => Fault::Hold {
            target: target(dice, topology),
        },
    }
}
