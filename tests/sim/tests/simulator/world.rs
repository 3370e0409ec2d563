//! Tests of the engine and the production code together, in small simulated clusters.

use std::time::Duration;

use swimlet_judge::{ReadyStatus, Verdict};
use swimlet_mesh::GOSSIP_INTERVAL;
use swimlet_protocol::Moment;
use swimlet_scenario::{Block, Port, Ppm, Return, Target};
use swimlet_sim::{Fault, MemberId, Network, NodeId, Span, Topology, What, World};

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn formed(nodes: u32, seed: u64) -> World {
    let topology = Topology {
        nodes,
        ..Topology::default()
    };
    World::new(&topology, &Network::default(), seed).unwrap()
}

/// Returns the time, node and verdict of each mark.
fn marks(world: &World) -> Vec<(Moment, NodeId, Verdict)> {
    let records = world.records().iter();
    records
        .filter_map(|record| match &record.what {
            What::Written { node, verdict, .. } => Some((record.at, *node, *verdict)),
            _ => None,
        })
        .collect()
}

/// Formats all records for an assertion message.
fn dump_records(world: &World) -> String {
    let seed = world.seed();
    let records = world.records().iter().map(|record| match &record.what {
        What::Decided { by, node, decision } => format!(
            "{} {by:?} decides {node:?} {} {}: {}\n",
            record.at,
            decision.verdict,
            decision.rule,
            decision.evidence.summary()
        ),
        what => format!("{} {what:?}\n", record.at),
    });
    format!(
        "seed {seed}, began {}:\n{}",
        world.began(),
        records.collect::<String>()
    )
}

fn worker(world: &World, nth: u32) -> NodeId {
    NodeId(u32::from(world.topology().aggregators) + nth)
}

fn target_of(nodes: &[NodeId]) -> Target {
    Target::Nodes(nodes.iter().map(|node| node.0).collect())
}

#[test]
fn a_crashed_node_is_marked_once_after_40_to_45_s() {
    for seed in 10..16 {
        let mut world = formed(20, seed);
        let victim = worker(&world, seed as u32 % 17);
        let crashed = world.now();
        world.inject(Fault::Crash {
            target: target_of(&[victim]),
            returns: Return::Same,
        });
        world.run_for(secs(60));
        let marks = marks(&world);
        let [(at, node, verdict)] = marks[..] else {
            panic!("{}", dump_records(&world));
        };
        assert_eq!((node, verdict), (victim, Verdict::Unreachable));
        let took = at.since(crashed);
        assert!(
            took >= secs(40) && took <= secs(45),
            "{took:?} {}",
            dump_records(&world)
        );
        assert!(!world.truth(victim).unwrap().power);
    }
}

#[test]
fn a_rebooted_node_becomes_ready_and_is_marked_again_after_a_second_crash() {
    for (seed, returns) in [
        (20, Return::Same),
        (21, Return::OtherAddress),
        (22, Return::Replaced),
    ] {
        let mut world = formed(20, seed);
        let victim = worker(&world, 3);
        let crash = world.inject(Fault::Crash {
            target: target_of(&[victim]),
            returns,
        });
        world.run_for(secs(50));
        world.end(crash);
        world.run_for(secs(60));
        assert_eq!(marks(&world).len(), 1, "{}", dump_records(&world));
        let ready = world.ready(victim).unwrap();
        assert_eq!(ready.status, ReadyStatus::True, "{}", dump_records(&world));
        let leader = world.leader().unwrap();
        let standing = world.standing(leader, victim).unwrap();
        assert_eq!(standing.verdict, Verdict::Alive, "{}", dump_records(&world));
        let again = world.now();
        world.inject(Fault::Crash {
            target: target_of(&[victim]),
            returns,
        });
        world.run_for(secs(50));
        let marks = marks(&world);
        assert_eq!(marks.len(), 2, "{}", dump_records(&world));
        assert!(
            marks[1].0.since(again) <= secs(45),
            "{}",
            dump_records(&world)
        );
    }
}

#[test]
fn a_seed_reproduces_its_run_and_the_golden_trace_hash() {
    /// Update this when the behaviour of the mesh or the judge changes. If it differs without such
    /// a change, the simulator is not deterministic across machines.
    const TRACE: u64 = 0x0767_4e9e_ca2a_5a51;
    let run = |seed: u64| {
        let mut world = formed(20, seed);
        world.inject(Fault::Weather {
            loss: Ppm::percent(2),
            duplicate: Ppm::percent(1),
            reorder: Ppm::percent(1),
        });
        world.inject(Fault::Crash {
            target: Target::Random(1),
            returns: Return::Same,
        });
        world.run_for(secs(50));
        (world.trace_hash(), world.counters(), marks(&world))
    };
    let (first, again, other) = (run(80), run(80), run(81));
    assert_eq!(first, again);
    assert_ne!(first.0, other.0);
    assert_eq!(first.0, TRACE, "the trace hash is now {:#018x}", first.0);
}

/// With two nodes and one aggregator, no peer can gossip the new address.
#[test]
fn agents_rejoin_the_only_aggregator_at_its_new_address() {
    let topology = Topology {
        nodes: 2,
        zones: 1,
        aggregators: 1,
        ..Topology::default()
    };
    let mut world = World::new(&topology, &Network::default(), 91).unwrap();
    world.schedule(
        Span::ZERO,
        Some(Span::from_secs(20)),
        Fault::Crash {
            target: Target::LeaderHost,
            returns: Return::OtherAddress,
        },
    );
    world.run_for(secs(120));
    let leader = world.leader().unwrap();
    for node in [NodeId(0), NodeId(1)] {
        let standing = world.standing(leader, node).unwrap();
        assert_eq!(standing.verdict, Verdict::Alive, "{}", dump_records(&world));
    }
}

#[test]
fn updates_spread_in_logarithmic_time_despite_crashes_or_blocked_paths() {
    for nodes in [48_u32, 192, 768] {
        let steps = GOSSIP_INTERVAL * (nodes.ilog2() + 1);
        let mut world = formed(nodes, 71);
        world.inject(Fault::Crash {
            target: Target::Share(Ppm::percent(33)),
            returns: Return::Same,
        });
        // Members that gossip missed learn of the update through digests.
        let [_, nine_tenths, all] = join_propagation_times(&mut world);
        assert!(
            nine_tenths <= steps && all <= secs(20),
            "{nodes} nodes: {nine_tenths:?}, {all:?}"
        );

        let mut world = formed(nodes, 72);
        // Two groups of 23% cannot reach each other, which is a tenth of all pairs.
        let group = |from: u32| Target::Nodes((from..from + nodes * 23 / 100).collect());
        world.inject(Fault::Cut {
            from: group(3),
            to: group(nodes / 2),
            ports: vec![Port::Mesh],
            both: true,
            block: Block::Drop,
        });
        world.run_for(secs(120));
        let [_, _, all] = join_propagation_times(&mut world);
        assert!(all <= steps, "{nodes} nodes: {all:?}");
    }
}

/// Adds a node, and returns how long it took from the first member knowing it until 50%, 90% and
/// 100% of the running members did.
fn join_propagation_times(world: &mut World) -> [Duration; 3] {
    let runs = |member: &MemberId| world.member_view(*member).is_some_and(|view| view.running);
    let members: Vec<MemberId> = (0..world.members()).map(MemberId).filter(runs).collect();
    let newcomer = MemberId(world.members());
    world.inject(Fault::Join {
        count: 1,
        over: Span::ZERO,
        address_of: None,
    });
    let mut began = None;
    let mut times = [None; 3];
    for _ in 0..1_200 {
        world.run_for(Duration::from_millis(50));
        let knows_newcomer = |by: &&MemberId| world.known(**by, newcomer).is_some();
        let informed = members.iter().filter(knows_newcomer).count();
        if informed == 0 {
            continue;
        }
        let took = world.now().since(*began.get_or_insert(world.now()));
        for (time, share) in times.iter_mut().zip([50, 90, 100]) {
            if informed * 100 >= members.len() * share {
                time.get_or_insert(took);
            }
        }
        if informed == members.len() {
            return times.map(Option::unwrap);
        }
    }
    panic!("some members never learned of the new node");
}

#[test]
fn a_cluster_with_fewer_nodes_than_api_servers_runs_one_on_each() {
    let topology = Topology {
        nodes: 2,
        zones: 1,
        aggregators: 2,
        api_servers: 5,
        ..Topology::default()
    };
    for seed in 1..=4 {
        let mut world = World::new(&topology, &Network::default(), seed).unwrap();
        world.run_for(Duration::from_secs(10));
        assert!(world.leader().is_some());
    }
}
