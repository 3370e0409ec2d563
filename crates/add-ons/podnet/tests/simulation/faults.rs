//! Faults that must be named, and nothing else with them.

use std::time::Duration;

use rand::RngExt;
use swimlet_podnet::{
    AnalyzerInput, Kind::MtuBlackHole, Kind::NoDirectPath, Kind::Unreachable, Scope,
};

use crate::network::Network;
use crate::world::{World, name, seconds};
use crate::{Times, expect, node, pair, seeds};

#[test]
fn a_node_without_forwarding_is_named_and_cleared_within_25_s() {
    for size in [3, 4, 6, 40] {
        let mut times = Times::default();
        seeds(if size == 6 { 100 } else { 10 }, |seed| {
            let mut world = World::settled(size, seed);
            world.network.cut.insert(1);
            world.network.no_relay.extend((seed % 2 == 0).then_some(1));
            times.raise_and_clear(&mut world, [25, 25], &[node(Unreachable, 1)]);
        });
        times.print(&format!("forwarding off on one of {size}"));
    }
}

#[test]
fn a_broken_node_is_named_despite_packet_loss() {
    let mut times = Times::default();
    seeds(30, |seed| {
        let mut world = World::settled(6, seed);
        world.network.loss = 0.05;
        world.network.cut.insert(1);
        times.raise_and_clear(&mut world, [60, 40], &[node(Unreachable, 1)]);
    });
    times.print("forwarding off on one of 6, 5% loss");
}

#[test]
fn a_node_that_never_worked_is_named() {
    seeds(20, |seed| {
        let mut network = Network::default();
        network.cut.insert(1);
        network.no_relay.extend((seed % 2 == 0).then_some(1));
        let mut world = World::new(6, seed, network);
        Times::default().raise_and_clear(&mut world, [40, 25], &[node(Unreachable, 1)]);
    });
}

#[test]
fn a_deaf_node_is_named_and_its_suspicions_do_not_spread() {
    seeds(10, |seed| {
        let mut world = World::settled(12, seed);
        world.network.deaf.insert(1);
        world.run(seconds(300));
        assert_eq!(world.analyzer.summary(world.now).relayed, [name(1)]);
        world.network.deaf.clear();
        world.run(seconds(120));
        assert_eq!(world.raised, [node(Unreachable, 1)]);
        assert_eq!(world.findings(), []);
        for (index, node) in world.nodes.iter().enumerate() {
            let stats = node.member.stats();
            assert_eq!(stats.members, 11);
            assert!(
                index == 1 || stats.renewals == 0,
                "{index} was declared down"
            );
        }
    });
}

#[test]
fn up_to_half_of_the_nodes_are_named_one_by_one() {
    seeds(20, |seed| {
        let broken = 0..2 + seed as usize % 2;
        let mut world = World::settled(6, seed);
        world.network.cut.extend(broken.clone());
        let wanted: Vec<_> = broken.map(|index| node(Unreachable, index)).collect();
        Times::default().raise_and_clear(&mut world, [40, 25], &wanted);
    });
}

#[test]
fn a_missing_route_names_its_pair() {
    for size in [2, 3, 6, 40] {
        let mut times = Times::default();
        seeds(if size == 6 { 60 } else { 6 }, |seed| {
            let mut world = World::settled(size, seed);
            world.network.blocked.insert((0, 1));
            world
                .network
                .blocked
                .extend((seed % 2 == 0).then_some((1, 0)));
            let limits = if size <= 6 { [100, 25] } else { [200, 25] };
            times.raise_and_clear(&mut world, limits, &[pair(NoDirectPath, 0, 1)]);
        });
        times.print(&format!("a missing route among {size}"));
    }
}

#[test]
fn of_two_nodes_only_the_pair_is_named() {
    seeds(10, |seed| {
        let mut world = World::settled(2, seed);
        world.network.cut.insert(1);
        world.network.no_relay.extend((seed % 2 == 0).then_some(1));
        Times::default().raise_and_clear(&mut world, [100, 25], &[pair(NoDirectPath, 0, 1)]);
    });
}

#[test]
fn an_mtu_black_hole_names_its_node_in_either_direction() {
    let (inbound, outbound) = ((None, Some(1)), (Some(1), None));
    for size in [3, 6, 40] {
        let mut times = Times::default();
        seeds(if size == 6 { 60 } else { 6 }, |seed| {
            let mut world = World::settled(size, seed);
            let paths = [&[inbound][..], &[outbound], &[inbound, outbound]];
            world.network.narrow.extend(paths[seed as usize % 3]);
            times.raise_and_clear(&mut world, [100, 100], &[node(MtuBlackHole, 1)]);
        });
        times.print(&format!("an MTU black hole on one of {size}"));
    }
}

#[test]
fn an_mtu_black_hole_between_two_nodes_names_the_pair() {
    seeds(20, |seed| {
        let mut world = World::settled(6, seed);
        world
            .network
            .narrow
            .extend([(Some(0), Some(1)), (Some(1), Some(0))]);
        Times::default().raise_and_clear(&mut world, [100, 25], &[pair(MtuBlackHole, 0, 1)]);
    });
}

#[test]
fn a_pair_gives_way_to_its_node() {
    seeds(10, |seed| {
        let mut world = World::settled(6, seed);
        world.network.blocked.insert((0, 1));
        expect(&mut world, 100, &[pair(NoDirectPath, 0, 1)]);
        world.network.cut.insert(1);
        expect(&mut world, 25, &[node(Unreachable, 1)]);
    });
}

/// The fault reaches the nodes within 8 s, and they recover within 30 s.
#[test]
fn most_nodes_failing_is_one_finding_also_during_onset_and_recovery() {
    for (size, broken) in [(3, 3), (6, 4), (6, 5), (6, 6), (60, 45), (60, 60)] {
        seeds(if size <= 6 { 20 } else { 2 }, |seed| {
            let mut world = World::settled(size, seed);
            let pause = |world: &mut World, total: u64| {
                let millis = world.rng.random_range(0..total * 1000 / broken as u64);
                world.run(Duration::from_millis(millis));
            };
            for index in 0..broken {
                world.network.cut.insert(index);
                pause(&mut world, 8);
            }
            expect(&mut world, 60, &[(Unreachable, Scope::Cluster)]);
            world.run(seconds(90));
            for index in 0..broken {
                world.network.cut.remove(&index);
                pause(&mut world, 30);
            }
            expect(&mut world, 30, &[]);
            world.run(seconds(90));
            assert_eq!(
                world.raised,
                [(Unreachable, Scope::Cluster)],
                "{broken} of {size}"
            );
        });
    }
}

#[test]
fn a_slow_onset_ends_in_one_finding_and_keeps_an_older_one() {
    seeds(5, |seed| {
        let mut world = World::settled(8, seed);
        world.network.cut.insert(0);
        world.run(seconds(200));
        world.network.cut.insert(1);
        expect(
            &mut world,
            25,
            &[node(Unreachable, 0), node(Unreachable, 1)],
        );
        world.network.cut.extend(2..8);
        expect(
            &mut world,
            60,
            &[(Unreachable, Scope::Cluster), node(Unreachable, 0)],
        );
    });
}

#[test]
fn a_wrong_mtu_on_most_nodes_is_one_finding_and_hides_no_unreachable_node() {
    seeds(10, |seed| {
        let mut world = World::settled(6, seed);
        let senders = if seed % 2 == 0 {
            vec![None]
        } else {
            (0..5).map(Some).collect()
        };
        world
            .network
            .narrow
            .extend(senders.into_iter().map(|from| (from, None)));
        world.run(seconds(120));
        world.network.cut.insert(5);
        world.run(seconds(25));
        assert_eq!(
            world.raised,
            [(MtuBlackHole, Scope::Cluster), node(Unreachable, 5)]
        );
    });
}

#[test]
fn a_new_leader_keeps_a_finding_until_the_repair() {
    seeds(20, |seed| {
        let mut world = World::settled(6, seed);
        let wanted = if seed % 2 == 0 {
            world.network.cut.insert(1);
            [node(Unreachable, 1)]
        } else {
            world.network.narrow.insert((Some(1), None));
            [node(MtuBlackHole, 1)]
        };
        expect(&mut world, 100, &wanted);
        world.change_leader(seconds(seed));
        world.run(seconds(400));
        assert_eq!(world.findings(), wanted);
        world.network = Network::default();
        expect(&mut world, 25, &[]);
        assert_eq!(world.raised, wanted);
    });
}

/// A cluster of six with a finding about node 1.
fn with_finding(seed: u64) -> World {
    let mut world = World::settled(6, seed);
    world.network.cut.insert(1);
    expect(&mut world, 25, &[node(Unreachable, 1)]);
    world
}

#[test]
fn a_finding_outlasts_a_pod_that_cannot_start() {
    seeds(3, |seed| {
        let mut world = with_finding(seed);
        world.stop(1);
        world.run(seconds(600));
        let summary = world.analyzer.summary(world.now);
        assert_eq!((summary.pods, summary.silent), (6, vec![name(1)]));
        assert_eq!(world.findings(), [node(Unreachable, 1)]);
        world.network.cut.clear();
        world.start(1);
        expect(&mut world, 30, &[]);
    });
}

#[test]
fn a_finding_ends_when_its_pod_or_host_is_long_gone() {
    seeds(4, |seed| {
        let mut world = with_finding(seed);
        if seed % 2 == 0 {
            world.delete(1);
        } else {
            world.kill_host(1, seconds(5));
        }
        assert!(expect(&mut world, 315, &[]) > seconds(290));
    });
}

#[test]
fn a_finding_outlasts_a_leader_that_sees_no_host() {
    let mut world = with_finding(0);
    for index in 0..6 {
        world.watch(Duration::ZERO, index, true, false);
    }
    world.run(seconds(600));
    assert_eq!(world.findings(), [node(Unreachable, 1)]);
}

#[test]
fn a_replaced_node_starts_without_findings() {
    let mut world = with_finding(0);
    world.feed_leader(AnalyzerInput::NodeReplaced { node: name(2) });
    assert_eq!(world.findings(), [node(Unreachable, 1)]);
    world.feed_leader(AnalyzerInput::NodeReplaced { node: name(1) });
    assert_eq!(world.findings(), []);
}

#[test]
fn a_policy_that_also_blocks_the_leader_is_one_finding() {
    for (size, broken) in [(3, 3), (6, 5), (6, 6), (60, 60)] {
        seeds(2, |seed| {
            let mut world = World::settled(size, seed);
            world.network.cut.extend(0..broken);
            world.network.no_relay.extend(0..broken);
            let wanted = [(Unreachable, Scope::Cluster)];
            Times::default().raise_and_clear(&mut world, [110, 30], &wanted);
        });
    }
}
