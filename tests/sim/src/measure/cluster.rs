//! Whole-cluster benchmarks: steady state, mass joins, rolling restarts, network impairments and
//! zone loss.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Serialize;
use swimlet_protocol::MemberState;

use super::load::LoadSampler;
use super::{Load, Measured, Times, count_false_positives, draw};
use crate::record::{Counters, MemberId, NodeId, What};
use crate::world::World;
use swimlet_scenario::{Fault, Network, Port, Ppm, Return, Span, Target, Topology};

/// How long a cluster runs before a measurement begins.
const WARM_UP: Duration = Duration::from_secs(20);
/// The cluster size of the Lifeguard paper's experiments.
const IMPAIRED_CLUSTER_NODES: u32 = 128;
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// About how many members are checked for convergence. Checking all would cost more than the run.
const SAMPLED_MEMBERS: u32 = 64;

/// Measurements of a cluster in steady state.
#[derive(Clone, Debug, Serialize)]
pub struct Steady {
    /// The number of nodes.
    pub nodes: u32,
    /// The length of the measurement, in simulated seconds.
    pub seconds: u64,
    /// Datagrams sent, per member and 1,000 seconds.
    pub datagrams_per_member_ks: u64,
    /// Bytes sent with QUIC, UDP and IP, per member and second.
    pub bytes_per_member_s: u64,
    /// The number of times a node was marked; in steady state each is a false positive.
    pub false_writes: u64,
    /// The number of times any member declared another down.
    pub downs: u64,
    /// The peak load on members, sampled every 10 s.
    pub load: Load,
    /// The simulator's counters, including the warm-up period.
    pub counters: Counters,
    /// The CPU time that simulating `seconds` took, in seconds.
    pub cpu_s: f64,
}

/// Measurements of a cluster that many nodes joined in a short time.
#[derive(Clone, Debug, Serialize)]
pub struct Joined {
    /// The number of nodes that joined.
    pub joined: u32,
    /// The period over which they joined, in seconds.
    pub over_s: u64,
    /// Seconds from the first join until the sampled members saw all others; `None` on timeout.
    pub converged_s: Option<u64>,
    /// The number of false positives: marks of healthy nodes.
    pub false_writes: u64,
    /// The number of leader changes.
    pub leader_changes: u64,
    /// The peak load on members, sampled every second.
    pub load: Load,
    /// The simulator's counters for the whole run.
    pub counters: Counters,
}

/// Measurements of a rolling restart of all agents.
#[derive(Clone, Debug, Serialize)]
pub struct Rolled {
    /// The number of nodes.
    pub nodes: u32,
    /// The time allowed for the restarts, in seconds.
    pub over_s: u64,
    /// Seconds from the first restart until the sampled members saw all others; `None` on timeout.
    pub converged_s: Option<u64>,
    /// The number of times a node was marked.
    pub writes: u64,
    /// The number of times any member declared another down.
    pub downs: u64,
    /// The peak load on members, sampled every second.
    pub load: Load,
    /// The simulator's counters for the whole run.
    pub counters: Counters,
}

/// Measurements of a cluster that lost a zone.
#[derive(Clone, Debug, Serialize)]
pub struct ZoneLost {
    /// The number of nodes before the zone failed.
    pub nodes: u32,
    /// The run's random seed.
    pub seed: u64,
    /// The length of the run in simulated seconds, including the warm-up period.
    pub seconds: u64,
    /// Whether the leader was in the zone.
    pub with_leader: bool,
    /// The number of nodes in the failed zone.
    pub fell: usize,
    /// The number of failed nodes that were marked.
    pub written: usize,
    /// The time from the zone failure until each node was first marked.
    pub times: Times,
    /// The number of false positives: marks of healthy nodes.
    pub false_writes: u64,
    /// The simulator's counters for the whole run.
    pub counters: Counters,
}

/// A network impairment applied to a cluster of 128 nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Weathers {
    /// This many nodes receive no packets from their peers.
    Deaf(u32),
    /// One node in a hundred loses 80% of its packets, on and off every 20 s.
    Lossy,
    /// Every path loses this percentage of its packets.
    Loss(u32),
}

/// The result of a run under a network impairment.
#[derive(Clone, Debug, Serialize)]
pub struct Weathered {
    /// The impairment that was applied.
    pub weather: Weathers,
    /// The run's random seed.
    pub seed: u64,
    /// The number of false positives: marks of nodes that the impairment did not single out.
    pub false_writes: u64,
    /// The number of marks of nodes that the impairment singled out.
    pub writes: u64,
    /// The number of times an unaffected member declared another unaffected member down.
    pub false_downs: u64,
    /// The most unaffected members that were missing at once from one unaffected member's view.
    pub lost_view_max: usize,
}

/// Measures a cluster without faults. `cpu_s` returns this process's CPU time so far.
///
/// # Errors
/// If the topology is invalid.
pub fn steady(nodes: u32, seconds: u64, seed: u64, cpu_s: impl Fn() -> f64) -> Measured<Steady> {
    let topology = Topology {
        nodes,
        ..Topology::default()
    };
    let mut world = World::new(&topology, &Network::default(), seed)?;
    world.record_views(false);
    world.run_for(WARM_UP);
    let before = world.counters();
    let warm_up_cpu_s = cpu_s();
    let mut load = LoadSampler::new(&world);
    for _ in 0..seconds / 10 {
        world.run_for(Duration::from_secs(10));
        load.sample(&world);
    }
    world.run_for(Duration::from_secs(seconds % 10));
    let cpu_s = cpu_s() - warm_up_cpu_s;
    let counters = world.counters();
    let members = u64::from(world.members()).max(1);
    let datagrams = counters.datagrams_sent - before.datagrams_sent;
    let bytes = counters.bytes_sent - before.bytes_sent;
    Ok(Steady {
        nodes,
        seconds,
        datagrams_per_member_ks: datagrams * 1_000 / members / seconds.max(1),
        bytes_per_member_s: bytes / members / seconds.max(1),
        false_writes: count_false_positives(&world, world.records()),
        downs: counters.downs,
        load: load.peak(),
        counters,
        cpu_s,
    })
}

/// Measures `count` nodes joining a cluster of 20 within `over_s` seconds.
///
/// # Errors
/// If the topology is invalid.
pub fn join(count: u32, over_s: u64, seed: u64) -> Measured<Joined> {
    let topology = Topology {
        nodes: 20,
        ..Topology::default()
    };
    let mut world = World::new(&topology, &Network::default(), seed)?;
    world.record_views(false);
    world.run_for(WARM_UP);
    world.inject(Fault::Join {
        count,
        over: Span::from_secs(over_s),
        address_of: None,
    });
    let mut load = LoadSampler::new(&world);
    for _ in 0..over_s {
        world.run_for(SAMPLE_INTERVAL);
        load.sample(&world);
    }
    let converged_s = seconds_to_converge(&mut world, 180).map(|seconds| seconds + over_s);
    let leads = |what: &What| matches!(what, What::Leads { .. });
    let records = world.records().iter();
    let leaders = records.filter(|record| record.at > world.began() && leads(&record.what));
    Ok(Joined {
        joined: count,
        over_s,
        converged_s,
        leader_changes: leaders.count() as u64,
        load: load.peak(),
        false_writes: count_false_positives(&world, world.records()),
        counters: world.counters(),
    })
}

/// Measures a rolling restart of all agents, in batches of 5% that are down for 5 s each.
///
/// # Errors
/// If the topology is invalid.
pub fn rolling(nodes: u32, seed: u64) -> Measured<Rolled> {
    let topology = Topology {
        nodes,
        ..Topology::default()
    };
    let mut world = World::new(&topology, &Network::default(), seed)?;
    world.record_views(false);
    world.run_for(WARM_UP);
    world.inject(Fault::Roll {
        at_once: Ppm::percent(5),
        down: Span::from_secs(5),
    });
    // Twenty batches, each with 5 s of downtime and time to rejoin.
    let over_s = 20 * 12;
    let mut load = LoadSampler::new(&world);
    for _ in 0..over_s {
        world.run_for(SAMPLE_INTERVAL);
        load.sample(&world);
    }
    let converged_s = seconds_to_converge(&mut world, 180).map(|seconds| seconds + over_s);
    let is_mark = |what: &What| what.marked_node().is_some();
    let writes = world
        .records()
        .iter()
        .filter(|record| is_mark(&record.what));
    Ok(Rolled {
        nodes,
        over_s,
        converged_s,
        writes: writes.count() as u64,
        downs: world.counters().downs,
        load: load.peak(),
        counters: world.counters(),
    })
}

/// Runs until the sampled members see all others, and returns the seconds that took, or `None`
/// after `seconds_max`.
fn seconds_to_converge(world: &mut World, seconds_max: u64) -> Option<u64> {
    for second in 0..=seconds_max {
        let members = world.members();
        let step = (members / SAMPLED_MEMBERS).max(1) as usize;
        let sees_all = |member: u32| {
            let view = world.member_view(MemberId(member));
            view.is_none_or(|view| !view.running || view.alive + 1 >= members as usize)
        };
        if (0..members).step_by(step).all(sees_all) {
            return Some(second);
        }
        world.run_for(SAMPLE_INTERVAL);
    }
    None
}

/// Measures the loss of one of three zones, until each node's replicas are marked.
///
/// # Errors
/// If the topology is invalid.
pub fn zone_loss(nodes: u32, with_leader: bool, seed: u64) -> Measured<ZoneLost> {
    let topology = Topology {
        nodes,
        ..Topology::default()
    };
    let mut world = World::new(&topology, &Network::default(), seed)?;
    world.record_views(false);
    world.run_for(WARM_UP);
    let leader = world.leader().and_then(|leader| world.member_view(leader));
    let leader_zone = leader.map_or(0, |view| world.zone_of(view.host));
    let zone = if with_leader {
        leader_zone
    } else {
        (leader_zone + 1) % topology.zones
    };
    let lost_at = world.now();
    world.inject(Fault::Crash {
        target: Target::Zone(zone),
        returns: Return::Same,
    });
    world.run_for(Duration::from_secs(60));
    let failed: Vec<NodeId> = (0..nodes)
        .map(NodeId)
        .filter(|node| world.zone_of(*node) == zone)
        .collect();
    let (mut micros, mut marked) = (Vec::new(), BTreeSet::new());
    for record in world.records() {
        if let Some(node) = record.what.marked_node()
            && failed.binary_search(&node).is_ok()
            && marked.insert(node)
        {
            let took = record.at.since(lost_at).as_micros();
            micros.push(u64::try_from(took).unwrap_or(u64::MAX));
        }
    }
    Ok(ZoneLost {
        nodes,
        seed,
        seconds: world.now().since(world.began()).as_secs(),
        with_leader,
        fell: failed.len(),
        written: marked.len(),
        times: Times::of(micros),
        false_writes: count_false_positives(&world, world.records()),
        counters: world.counters(),
    })
}

/// Measures five minutes of a network impairment in a cluster of 128 nodes.
///
/// # Errors
/// If the topology is invalid, which this fixed topology is not.
pub fn weather(weather: Weathers, seed: u64) -> Measured<Weathered> {
    let topology = Topology {
        nodes: IMPAIRED_CLUSTER_NODES,
        ..Topology::default()
    };
    let mut network = Network::default();
    if let Weathers::Loss(percent) = weather {
        network.loss = Ppm::percent(percent);
    }
    let mut world = World::new(&topology, &network, seed)?;
    let hit = match weather {
        Weathers::Deaf(count) => draw_nodes(count, seed),
        Weathers::Lossy => draw_nodes(topology.nodes.div_ceil(100), seed),
        Weathers::Loss(_) => BTreeSet::new(),
    };
    let nodes = Target::Nodes(hit.iter().map(|node| node.0).collect());
    match weather {
        Weathers::Deaf(_) => {
            let inbound_cut = Fault::Cut {
                from: Target::All,
                to: nodes,
                ports: vec![Port::Mesh, Port::Kubelet],
                both: false,
                block: swimlet_scenario::Block::Drop,
            };
            world.schedule(Span::from_secs(10), Some(Span::from_secs(240)), inbound_cut);
        }
        Weathers::Lossy => {
            for episode in 0..6 {
                let lossy = Fault::Loss {
                    from: nodes.clone(),
                    to: Target::All,
                    rate: Ppm::percent(80),
                    both: true,
                };
                let at = Span::from_secs(10 + 40 * episode);
                world.schedule(at, Some(Span::from_secs(20)), lossy);
            }
        }
        Weathers::Loss(_) => {}
    }
    let mut lost_view_max = 0;
    for _ in 0..300 {
        world.run_for(SAMPLE_INTERVAL);
        lost_view_max = lost_view_max.max(most_missing_members(&world, &hit));
    }
    Ok(summarize(&world, weather, seed, &hit, lost_view_max))
}

/// Draws among all nodes, including those that host an aggregator.
fn draw_nodes(count: u32, seed: u64) -> BTreeSet<NodeId> {
    draw(IMPAIRED_CLUSTER_NODES, count, seed)
        .into_iter()
        .map(NodeId)
        .collect()
}

/// The most unaffected members that any one unaffected member does not know or considers gone.
fn most_missing_members(world: &World, hit: &BTreeSet<NodeId>) -> usize {
    let unaffected: Vec<MemberId> = (0..world.members())
        .map(MemberId)
        .filter(|member| {
            let view = world.member_view(*member);
            view.is_some_and(|view| view.running && !hit.contains(&view.host))
        })
        .collect();
    let lost = |by: &MemberId| {
        let others = unaffected.iter().filter(|about| *about != by);
        others
            .filter(|about| world.held(*by, **about).is_none_or(MemberState::is_gone))
            .count()
    };
    unaffected.iter().map(lost).max().unwrap_or(0)
}

fn summarize(
    world: &World,
    weather: Weathers,
    seed: u64,
    hit: &BTreeSet<NodeId>,
    lost_view_max: usize,
) -> Weathered {
    let (mut writes, mut false_writes, mut false_downs) = (0, 0, 0);
    let unaffected = |member| {
        let view = world.member_view(member);
        view.is_some_and(|view| !hit.contains(&view.host))
    };
    for record in world.records() {
        match record.what {
            What::Written { node, .. } | What::PodsMarked { node, .. } if hit.contains(&node) => {
                writes += 1;
            }
            What::Written { .. } | What::PodsMarked { .. } => false_writes += 1,
            What::Held {
                by,
                about,
                to: MemberState::Down,
                ..
            } => false_downs += u64::from(unaffected(by) && unaffected(about)),
            _ => {}
        }
    }
    Weathered {
        weather,
        seed,
        false_writes,
        writes,
        false_downs,
        lost_view_max,
    }
}
