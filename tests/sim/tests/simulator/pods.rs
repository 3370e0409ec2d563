//! The production pod marker in a small simulated cluster.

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

/// A cluster whose leader has just marked a crashed Node, and of its pods only the replicas.
fn just_marked() -> World {
    let mut world = settled(Topology::default());
    world.inject(crash(target()));
    assert!(world.run_until(secs(45), is_unknown));
    assert_eq!(patched(&world), REPLICAS);
    world
}

#[test]
fn replicas_are_marked_after_3_s_and_the_other_pods_with_their_node() {
    let mut world = settled(Topology::default());
    world.inject(crash(target()));
    world.run_for(secs(4));
    assert_eq!(patched(&world), REPLICAS);
    assert!(world.run_until(secs(41), is_unknown));
    assert_eq!(patched(&world), REPLICAS);
    world.run_for(secs(1));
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
    let mut world = just_marked();
    let by = Span::from_millis(2_500);
    world.inject(Fault::ApiSlow { by });
    world.run_for(secs(15));
    assert_eq!(
        patched(&world),
        REPLICAS,
        "the kubelet may yet revert the mark"
    );
    world.run_for(secs(30));
    assert_eq!(patched(&world), PODS);
}
