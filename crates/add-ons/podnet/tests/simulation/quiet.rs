//! Events that must not raise a finding.

use std::time::Duration;

use rand::RngExt;

use crate::seeds;
use crate::world::{Process, World, name, seconds};

#[test]
fn a_dead_host_is_no_finding() {
    seeds(30, |seed| {
        let mut world = World::settled(6, seed);
        world.network.loss = 0.05;
        world.kill_host(1, seconds(12));
        world.run(seconds(200));
        world.start(1);
        world.run(seconds(100));
        assert_eq!(world.raised, []);
    });
}

#[test]
fn a_frozen_or_crashed_member_is_silent_and_no_finding() {
    seeds(20, |seed| {
        let mut world = World::settled(6, seed);
        let stuck = 0..1 + seed as usize % 4;
        world.network.loss = 0.05;
        for index in stuck.clone() {
            world.nodes[index].process = Process::Stuck;
        }
        world.run(seconds(200));
        let silent: Vec<_> = stuck.clone().map(name).collect();
        assert_eq!(world.analyzer.summary(world.now).silent, silent);
        world.network.loss = 0.0;
        for index in stuck {
            if seed % 8 < 4 {
                world.thaw(index);
            } else {
                world.restart(index);
            }
        }
        world.run(seconds(120));
        assert_eq!(world.raised, []);
        assert_eq!(world.analyzer.summary(world.now).reporting, 6);
        assert!(
            world
                .nodes
                .iter()
                .all(|node| node.member.stats().members == 5)
        );
    });
}

#[test]
fn leader_changes_are_no_finding() {
    seeds(10, |seed| {
        let mut world = World::settled(6, seed);
        world.network.loss = 0.05;
        for gap in [0, 5, 15, 300] {
            world.change_leader(seconds(gap));
            world.run(seconds(40));
            assert_eq!(world.analyzer.summary(world.now).reporting, 6);
        }
        assert_eq!(world.raised, []);
    });
}

#[test]
fn a_lying_member_names_no_other_node() {
    for size in [3, 6, 12] {
        seeds(8, |seed| {
            let mut world = World::settled(size, seed);
            world.network.loss = 0.05;
            let victims = if seed % 2 == 0 { 1..2 } else { 1..size };
            if seed % 4 < 2 {
                world.nodes[0].denies.extend(victims);
            } else {
                world.nodes[0].denies_full.extend(victims);
            }
            world.run(seconds(300));
            assert!(world.analyzer.stats().rounds > 20, "the lies are checked");
            let itself = swimlet_podnet::Scope::Node(name(0));
            assert!(
                world.raised.iter().all(|found| found.1 == itself),
                "{:?}",
                world.raised
            );
        });
    }
}

#[test]
fn heavy_loss_is_measured_and_is_no_finding() {
    seeds(4, |seed| {
        let mut world = World::settled(6, seed);
        world.network.loss = 0.2;
        world.run(seconds(1200));
        assert_eq!(world.raised, []);
        let zones = world.analyzer.summary(world.now).table.zones;
        assert_eq!(zones.len(), 9);
        for (.., quality) in zones {
            assert!((0.15..0.6).contains(&quality.loss()), "{quality:?}");
            assert_eq!(quality.rtt, Some(Duration::from_millis(2)));
        }
    });
}

/// Replaces the pods of `nodes` together. Each may get the address that another one had.
fn replace(world: &mut World, nodes: &[usize]) {
    for &node in nodes {
        world.stop(node);
    }
    let pause = world.rng.random_range(1500..8000);
    world.run(Duration::from_millis(pause));
    for &node in nodes.iter().rev() {
        world.start(node);
    }
    world.run(seconds(3));
}

#[test]
fn an_hour_of_churn_with_a_roll_out_and_loss_is_no_finding() {
    for (size, runs) in [(3, 4), (6, 8), (50, 1)] {
        seeds(runs, |seed| {
            let mut world = World::settled(size, seed);
            world.network.loss = 0.05;
            let nodes: Vec<_> = (0..size).collect();
            for batch in nodes.chunks(if seed % 4 == 3 { size } else { 1 + size / 10 }) {
                replace(&mut world, batch);
            }
            let end = world.now + seconds(3600);
            while world.now < end {
                let node = world.rng.random_range(0..size);
                match world.rng.random_range(0..20) {
                    0 => world.change_leader(seconds(10)),
                    1..5 => world.restart(node),
                    _ => replace(&mut world, &[node, (node + 1) % size]),
                }
                let pause = world.rng.random_range(1..40);
                world.run(seconds(pause));
            }
            assert_eq!(world.raised, []);
            world.network.loss = 0.0;
            world.run(seconds(150));
            for node in &world.nodes {
                let stats = node.member.stats();
                assert_eq!((stats.members, stats.malformed), (size as u64 - 1, 0));
            }
        });
    }
}
