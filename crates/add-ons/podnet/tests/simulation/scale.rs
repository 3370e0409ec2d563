//! Cost and detection in large clusters.

use std::collections::BTreeSet;

use swimlet_podnet::{Kind::MtuBlackHole, Kind::Unreachable, Scope};

use crate::world::{Cost, World, seconds};
use crate::{Times, expect, node, seeds, sweep};

/// Measures for 30 s, and checks the budget of a member.
fn check_cost(world: &mut World, what: &str) {
    world.cost = Cost::default();
    world.run(seconds(30));
    let (size, cost) = (world.nodes.len(), world.cost);
    let [handshakes, bytes] =
        [cost.handshakes, cost.bytes].map(|sum| sum as f64 / 30.0 / size as f64);
    println!(
        "{size} members, {what}: {handshakes:.2} handshakes/s and {bytes:.0} B/s each; the leader has {} \
         handshakes/s and up to {} links",
        cost.leader_handshakes / 30,
        cost.leader_links_max,
    );
    assert!((1.9..2.2).contains(&handshakes) && bytes <= 15_000.0);
    assert!(cost.leader_links_max <= 800);
}

fn large_cluster(size: usize, seed: u64) {
    let mut world = World::settled(size, seed);
    while world.analyzer.summary(world.now).reporting < size {
        world.run(seconds(5));
    }
    check_cost(&mut world, "healthy");
    let mut times = Times::default();
    world.network.cut.insert(1);
    world.network.no_relay.extend((seed % 2 == 1).then_some(1));
    times.raise_and_clear(&mut world, [25, 25], &[node(Unreachable, 1)]);
    times.print(&format!("forwarding off on one of {size}"));
    world.network.loss = 0.05;
    check_cost(&mut world, "5% loss");
    assert_eq!(world.raised.len(), 1);
}

#[test]
fn a_thousand_members_keep_their_budget_and_name_a_broken_node_within_25_s() {
    seeds(1, |seed| large_cluster(1000, seed));
    if sweep() > 1 {
        large_cluster(5000, 0);
    }
}

#[test]
fn a_broken_zone_is_named_node_by_node_and_a_broken_majority_is_not() {
    seeds(1, |seed| {
        let mut world = World::settled(200, seed);
        world.network.cut.extend(0..50);
        let wanted: Vec<_> = (0..50).map(|index| node(Unreachable, index)).collect();
        Times::default().raise_and_clear(&mut world, [150, 40], &wanted);

        // The fault takes 80 s to reach every node, so the first have failed long before most.
        world.raised.clear();
        for index in 0..200 {
            world.network.cut.insert(index);
            world.run(seconds(80) / 200);
        }
        expect(&mut world, 60, &[(Unreachable, Scope::Cluster)]);
        world.run(seconds(60));
        assert_eq!(world.raised.len(), 1);
    });
}

#[test]
fn an_outbound_black_hole_is_named_although_its_member_is_no_verifier() {
    seeds(1, |seed| {
        let mut world = World::settled(200, seed);
        world
            .network
            .narrow
            .extend((0..3).map(|index| (Some(index), None)));
        let wanted: Vec<_> = (0..3).map(|index| node(MtuBlackHole, index)).collect();
        Times::default().raise_and_clear(&mut world, [100, 25], &wanted);
    });
}

#[test]
fn all_pairs_are_probed_within_two_cycles() {
    for size in [100, 1000].into_iter().take(sweep() as usize) {
        let mut world = World::settled(size, 0);
        world.dialled = Some(BTreeSet::new());
        let start = world.now;
        let pairs = |world: &World| {
            let dialled = world.dialled.iter().flatten();
            dialled
                .map(|&(a, b)| (a.min(b), a.max(b)))
                .collect::<BTreeSet<_>>()
                .len()
        };
        while pairs(&world) < size * (size - 1) / 2 {
            assert!(world.now - start <= seconds(2 * size as u64));
            world.run(seconds(size as u64 / 50));
        }
        println!("all pairs of {size} nodes: {:?}", world.now - start);
    }
}
