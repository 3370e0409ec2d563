//! The production pod controller in a small simulated cluster.

use std::time::Duration;

use swimlet_judge::ReadyStatus;
use swimlet_scenario::{Return, Target};
use swimlet_sim::{Fault, Network, NodeId, PodWrite, Span, Topology, World};

use crate::outage::{PODS, REPLICAS, changes};

const NODE: NodeId = NodeId(6);

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn target() -> Target {
    Target::Nodes(vec![NODE.0])
}

fn crash(target: Target) -> Fault {
    let returns = Return::Same;
    Fault::Crash { target, returns }
}

fn settled(topology: Topology) -> World {
    let topology = Topology {
        nodes: 10,
        ..topology
    };
    let mut world = World::new(&topology, &Network::default(), 1).unwrap();
    world.run_for(secs(20));
    world
}

fn patched(world: &World) -> usize {
    let changes = changes(world, NODE);
    changes.filter(|(_, it)| it.write == PodWrite::Mark).count()
}

fn is_unknown(world: &World) -> bool {
    world.ready(NODE).unwrap().status == ReadyStatus::Unknown
}

#[test]
fn replicas_are_marked_after_3_s_and_the_other_pods_just_before_their_node() {
    let mut world = settled(Topology::default());
    world.inject(crash(target()));
    for time in [4, 35] {
        world.run_for(secs(time));
        assert_eq!(patched(&world), REPLICAS);
    }
    assert!(world.run_until(secs(6), is_unknown));
    assert_eq!(patched(&world), PODS);
}

/// Kubernetes marks no pods when it turns `Ready=False` into Unknown.
#[test]
fn pods_that_kubernetes_left_ready_are_marked_after_a_pause() {
    let mut world = settled(Topology {
        in_tree_grace: Span::from_secs(50),
        ..Topology::default()
    });
    let pause = world.inject(Fault::Pause);
    world.inject(Fault::Shutdown {
        target: target(),
        grace: Span::from_secs(15),
        halt: Some(Span::from_secs(2)),
    });
    world.run_for(secs(100));
    assert!(is_unknown(&world) && !world.ready(NODE).unwrap().ours);
    assert_eq!(patched(&world), 0);
    world.end(pause);
    world.run_for(secs(20));
    assert_eq!(patched(&world), PODS);
}

#[test]
fn pods_follow_their_node_although_each_request_takes_over_two_seconds() {
    let mut world = settled(Topology::default());
    world.inject(crash(target()));
    world.run_for(secs(10));
    let by = Span::from_millis(2_500);
    world.inject(Fault::ApiSlow { by });
    assert!(world.run_until(secs(90), is_unknown));
    assert_eq!(patched(&world), REPLICAS, "no live check was recent enough");
    world.run_for(secs(15));
    assert_eq!(patched(&world), PODS);
}
