//! Infrastructure events: a zone without power, a suspended guest, a reused address, a scale-down.

use std::time::Duration;

use serde_json::json;
use swimlet_e2e::{MarkCounter, SOON, World};
use swimlet_rig::{NodeSpec, eventually};

const SETTLED: Duration = Duration::from_secs(5);

/// Scenario 19: one zone of three loses power, three nodes and an aggregator with it.
pub(crate) async fn zone_lost(world: World) -> World {
    const IN_THE_ZONE: usize = 2;
    let marks = MarkCounter::start(&world);
    let zone = [
        world.nodes[IN_THE_ZONE].clone(),
        world.nodes[IN_THE_ZONE + 3].clone(),
    ];
    for node in &zone {
        world.cut_power(node);
    }
    for node in &zone {
        world.wait_marked(node.name()).await;
    }
    let once: Vec<_> = zone.iter().map(|node| (node.name(), 1)).collect();
    marks.assert_at_most_for(&world, SETTLED, &once).await;
    for node in &zone {
        node.power_on().unwrap();
    }
    for node in &zone {
        world.wait_ready(node.name(), "True", None).await;
    }
    world.wait_healthy().await;
    marks.assert_at_most(&world, &once);
    world
}

/// Scenario 32: two guests are suspended, one as for a live migration, the other for as long as a reboot takes. Each is
/// marked at most once, and its kubelet makes it Ready again.
pub(crate) async fn suspended(world: World) -> World {
    const MIGRATION: Duration = Duration::from_secs(10);
    const REBOOT: Duration = Duration::from_secs(35);
    let marks = MarkCounter::start(&world);
    let (short, long) = (world.victim(1), world.victim(2));
    short.suspend().unwrap();
    long.suspend().unwrap();
    tokio::time::sleep(MIGRATION).await;
    short.resume().unwrap();
    tokio::time::sleep(REBOOT - MIGRATION).await;
    long.resume().unwrap();
    for node in [&short, &long] {
        world.wait_ready(node.name(), "True", None).await;
    }
    world.wait_healthy().await;
    marks.assert_at_most(&world, &[(short.name(), 1), (long.name(), 1)]);
    world
}

/// Scenario 34: a live node has a dead node's address. Its responses are no evidence about the dead node.
pub(crate) async fn address_reused(world: World) -> World {
    let marks = MarkCounter::start(&world);
    let (dead, alive) = (world.victim(4), world.victim(5));
    world.cut_power(&dead);
    let addresses = json!([{ "type": "InternalIP", "address": alive.address() }]);
    let patch = json!({ "status": { "addresses": addresses } }).to_string();
    let status = [
        "patch",
        "node",
        dead.name(),
        "--subresource=status",
        "-p",
        &patch,
    ];
    world.kubectl(&status).await;
    world.wait_marked(dead.name()).await;
    marks
        .assert_at_most_for(&world, SETTLED, &[(dead.name(), 1)])
        .await;
    world.power_on_and_rejoin(&dead).await;
    marks.assert_at_most(&world, &[(dead.name(), 1)]);
    world
}

/// Scenario 30: the autoscaler taints a node, ends its machine and deletes the Node. The cluster is
/// one node smaller afterwards.
pub(crate) async fn scaled_down(mut world: World) -> World {
    let marks = MarkCounter::start(&world);
    let node = world.victim(5);
    let name = node.name();
    let taint = "ToBeDeletedByClusterAutoscaler=1766000000:NoSchedule";
    world.kubectl(&["taint", "node", name, taint]).await;
    world.cut_power(&node);
    world.kubectl(&["delete", "node", name]).await;
    world.nodes.retain(|other| other.name() != name);
    eventually(SOON, "the aggregators to forget it", async || {
        let alive = world.metric_sum("swimlet_nodes{verdict=\"Alive\"}").await as usize;
        Ok((alive == 3 * world.nodes.len()).then_some(()))
    })
    .await
    .unwrap();
    marks.assert_at_most_for(&world, SETTLED, &[]).await;
    world
}

/// A node joins a running cluster and gets an agent. Then it loses its network while it runs on.
pub(crate) async fn added_and_unplugged(mut world: World) -> World {
    let marks = MarkCounter::start(&world);
    let spec = NodeSpec::new("node-added").zone("zone-b");
    let node = world.control_plane.add_node(&spec).await.unwrap();
    world.nodes.push(node.clone());
    world.wait_healthy().await;
    node.link_down().unwrap();
    world.wait_marked(node.name()).await;
    assert!(node.kubelet().is_running());
    node.link_up().unwrap();
    world.wait_healthy().await;
    marks.assert_at_most(&world, &[(node.name(), 1)]);
    world
}

/// The agent leaves gracefully before the power goes, so swimlet waits for a heartbeat request to
/// go unanswered.
pub(crate) async fn shut_down(world: World) -> World {
    let marks = MarkCounter::start(&world);
    let node = world.nodes[3].clone();
    let name = node.name();
    let boot_id = async || {
        let status = world.node(name).await.unwrap().status.unwrap();
        status.node_info.unwrap().boot_id
    };
    let first_boot = boot_id().await;
    world.deploy_web_servers(std::slice::from_ref(&node)).await;
    node.shut_down().await.unwrap();
    let left = "swimlet_mesh_members{state=\"left\"}";
    let has_left = async || Ok(world.all_aggregators_report(left).await?.then_some(()));
    eventually(SOON, "the agent's graceful leave", has_left)
        .await
        .unwrap();
    world.wait_ready(name, "Unknown", None).await;
    world.wait_endpoint(&node, false).await;
    world.power_on_and_rejoin(&node).await;
    world.wait_endpoint(&node, true).await;
    assert_ne!(boot_id().await, first_boot);
    marks.assert_at_most(&world, &[(name, 1)]);
    assert_eq!(world.status_writes_to(name), 1);
    world
}
