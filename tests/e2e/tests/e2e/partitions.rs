//! Partitions between healthy nodes whose kubelets keep working.

use std::net::Ipv4Addr;
use std::time::Duration;

use swimlet_e2e::{MarkCounter, SOON, World};
use swimlet_rig::{Node, eventually};

const MESH_PORT: u16 = 10_270;
/// Much longer than swimlet's detection time, and shorter than Kubernetes' grace period.
const CUT: Duration = Duration::from_secs(25);

/// Scenarios 17 and 18: the leader and one more node of nine are cut off from the others,
/// and all of them reach the API server.
pub(crate) async fn split(world: World) -> World {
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
    marks.assert_at_most_for(&world, CUT, &[]).await;
    for node in &small {
        node.clear_firewall().unwrap();
    }
    world.wait_healthy().await;
    marks.assert_at_most(&world, &[]);
    world
}

/// Scenario 20: a bad firewall rule takes most agents out of the mesh at once.
pub(crate) async fn firewall(world: World) -> World {
    let marks = MarkCounter::start(&world);
    let shut = &world.nodes[3..];
    for node in shut {
        node.block_udp(MESH_PORT).unwrap();
    }
    let brake = "swimlet_brake_engaged{brake=\"minority\"}";
    eventually(SOON, "the brake", async || {
        Ok((world.metric_sum(brake).await >= 1.0).then_some(()))
    })
    .await
    .unwrap();
    marks.assert_at_most_for(&world, CUT, &[]).await;
    for node in shut {
        node.clear_firewall().unwrap();
    }
    world.wait_healthy().await;
    marks.assert_at_most(&world, &[]);
    world
}
