//! Nodes whose addresses mislead: only an ExternalIP, a floating address, a rejecting firewall.

use std::process::Command;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::json;
use swimlet_e2e::{MarkCounter, SOON, World};
use swimlet_protocol::Role;
use swimlet_rig::{Node, eventually};

/// Many times as long as a first step takes, and less than the 50 s after which any node without heartbeats is marked.
const REJECTED_FOR: Duration = Duration::from_secs(25);

fn ip(node: &Node, arguments: &str) {
    node.run(Command::new("ip").args(arguments.split(' ')))
        .unwrap();
}

/// Sets or removes a hold, so that a node is not marked before its fault is complete.
async fn annotate_hold(world: &World, node: &Node, suffix: &str) {
    let annotation = format!("swimlet.dev/hold{suffix}");
    let annotate = ["annotate", "node", node.name(), &annotation];
    world.kubectl(&annotate).await;
}

async fn release_hold_until_marked(world: &World, node: &Node) {
    let released = Timestamp::now();
    annotate_hold(world, node, "-").await;
    world.wait_replica_marked(node, released).await;
}

/// The node loses power first, because its kubelet would restore the InternalIP.
pub(crate) async fn external_ip_only(world: World) -> World {
    let marks = MarkCounter::start(&world);
    let dead = world.victim(0);
    annotate_hold(&world, &dead, "=true").await;
    world.cut_power(&dead);
    let addresses = json!([{ "type": "ExternalIP", "address": dead.address() }]);
    let patch = json!({ "status": { "addresses": addresses } }).to_string();
    let status = ["--subresource=status", "--type=merge", "-p", &patch];
    let command = [&["patch", "node", dead.name()], status.as_slice()].concat();
    world.kubectl(&command).await;
    release_hold_until_marked(&world, &dead).await;
    world.power_on_and_rejoin(&dead).await;
    marks.assert_at_most(&world, &[(dead.name(), 1)]);
    world
}

/// Scenario 34: a live host takes over a dead node's address, and its own Node does not list it.
pub(crate) async fn floating_address(world: World) -> World {
    let marks = MarkCounter::start(&world);
    let (dead, heir) = (world.victim(1), world.victim(0));
    let leader = world.leader().await;
    annotate_hold(&world, &dead, "=true").await;
    world.cut_power(&dead);
    ip(&heir, &format!("address add {}/32 dev lo", dead.address()));
    for node in world.nodes.iter().filter(|node| node.name() != dead.name()) {
        ip(node, &format!("neighbour flush to {}", dead.address()));
    }
    let ignored = format!("the certificate belongs to node {}", heir.name());
    eventually(SOON, "the leader to reach the other kubelet", async || {
        let log = world.log(Role::Aggregator, &leader).await;
        Ok(log.contains(&ignored).then_some(()))
    })
    .await
    .unwrap();
    release_hold_until_marked(&world, &dead).await;
    ip(&heir, &format!("address del {}/32 dev lo", dead.address()));
    world.power_on_and_rejoin(&dead).await;
    marks.assert_at_most(&world, &[(dead.name(), 1)]);
    world
}

/// Scenario 31: the node's firewall rejects everything, so no heartbeat protects it either.
pub(crate) async fn rejecting_firewall(world: World) -> World {
    let marks = MarkCounter::start(&world);
    let node = world.victim(0);
    node.reject_all().unwrap();
    marks.assert_at_most_for(&world, REJECTED_FOR, &[]).await;
    node.clear_firewall().unwrap();
    world.wait_healthy().await;
    world
}
