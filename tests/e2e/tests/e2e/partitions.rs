//! Partitions between healthy nodes whose kubelets keep working.

use std::net::Ipv4Addr;
use std::time::Duration;

use swimlet_e2e::{MarkCounter, SOON, World};
use swimlet_rig::{Node, eventually};

const MESH_PORT: u16 = 10_270;
/// Much longer than swimlet's detection time, and shorter than Kubernetes' grace period.
const PARTITIONED_FOR: Duration = Duration::from_secs(25);
/// Six status updates of the kubelet, so a marked node would flap several times.
const ISOLATED_FOR: Duration = Duration::from_secs(60);

/// Scenario 37: no peer reaches the node, its kubelet reaches the API server. It is not marked.
/// A kubelet before 1.34 answers no heartbeat request, but renews its Lease.
pub(crate) async fn node_loses_its_peers(world: World) -> World {
    let node = world.victim(0);
    let name = node.name().to_owned();
    let marks = MarkCounter::start(&world);
    let stays_ready = async {
        marks.assert_at_most_for(&world, ISOLATED_FOR, &[]).await;
        assert_eq!(world.ready_condition(&name).await.unwrap().status, "True");
    };
    world.while_isolated(&[node], stays_ready).await;
    marks.assert_at_most(&world, &[]);
    world
}

/// Scenarios 17 and 18: the leader and one more node of nine are cut off from the others,
/// and all of them reach the API server.
pub(crate) async fn leader_in_minority(world: World) -> World {
    let marks = MarkCounter::start(&world);
    let leader = world.leader().await;
    let small = [leader.clone(), world.victim(0)];
    let is_small = |node: &&Node| small.iter().any(|other| other.name() == node.name());
    let large: Vec<Ipv4Addr> = world
        .nodes
        .iter()
        .filter(|node| !is_small(node))
        .map(|node| node.address())
        .collect();
    for node in &small {
        node.block_peers(&large).unwrap();
    }
    eventually(SOON, "the large side to lead", async || {
        Ok((world.leader().await.name() != leader.name()).then_some(()))
    })
    .await
    .unwrap();
    // The large side cannot reach them, but their kubelets answer heartbeat requests.
    marks.assert_at_most_for(&world, PARTITIONED_FOR, &[]).await;
    for node in &small {
        node.clear_firewall().unwrap();
    }
    world.wait_healthy().await;
    marks.assert_at_most(&world, &[]);
    world
}

/// Scenario 20: a bad firewall rule takes most agents out of the mesh at once.
pub(crate) async fn mesh_port_blocked(world: World) -> World {
    let marks = MarkCounter::start(&world);
    let blocked = &world.nodes[3..];
    for node in blocked {
        node.block_udp(MESH_PORT).unwrap();
    }
    let breaker = "swimlet_brake_engaged{brake=\"minority\"}";
    eventually(SOON, "the quorum breaker", async || {
        Ok((world.metric_sum(breaker).await >= 1.0).then_some(()))
    })
    .await
    .unwrap();
    marks.assert_at_most_for(&world, PARTITIONED_FOR, &[]).await;
    for node in blocked {
        node.clear_firewall().unwrap();
    }
    world.wait_healthy().await;
    marks.assert_at_most(&world, &[]);
    world
}
