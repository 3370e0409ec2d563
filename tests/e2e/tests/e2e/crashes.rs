//! Real node failures: the marks, their order, and the recovery.

use std::collections::BTreeSet;

use serde_json::json;
use swimlet_e2e::{SOON, World, ready_of, stable_fields};
use swimlet_protocol::Role;
use swimlet_rig::eventually;

/// A node crashes: its link goes down, and then its processes end.
pub(crate) async fn worker_crashes(world: World) -> World {
    let node = world.victim(0);
    let name = node.name().to_owned();
    world.deploy_web_servers(std::slice::from_ref(&node)).await;
    world.cut_power(&node);
    // Read after the kubelet's last report, and seconds before swimlet's mark.
    let before = world.node(&name).await.unwrap();
    let heartbeat = ready_of(&before).unwrap().last_heartbeat_time;
    assert_eq!(ready_of(&before).unwrap().status, "True");

    let ready = world.wait_marked(&name).await;
    let message = ready.message.clone().unwrap_or_default();
    assert!(
        message.contains("Probes failed from") && message.contains("node-"),
        "{message}"
    );
    let after = world.node(&name).await.unwrap();
    assert_eq!(
        ready_of(&after).unwrap().last_heartbeat_time,
        heartbeat,
        "lastHeartbeatTime moved"
    );
    assert_ne!(
        ready.last_transition_time,
        ready_of(&before).unwrap().last_transition_time,
        "lastTransitionTime did not move"
    );
    assert_eq!(
        stable_fields(&after),
        stable_fields(&before),
        "another field was touched"
    );

    world.wait_endpoint(&node, false).await;
    assert!(!world.is_web_pod_ready(&node).await.unwrap());
    eventually(SOON, "both unreachable taints", async || {
        let effects = world.unreachable_taints(&name).await?;
        let effects: BTreeSet<_> = effects.iter().map(String::as_str).collect();
        Ok((effects == BTreeSet::from(["NoExecute", "NoSchedule"])).then_some(()))
    })
    .await
    .unwrap();
    let event = world
        .wait_event("Node", &name, "NodeUnreachableFromPeers")
        .await;
    assert_eq!(event.type_.as_deref(), Some("Warning"));
    world
        .wait_event("Pod", &format!("web-{name}"), "NodeNotReady")
        .await;
    assert_only_marked(&world, &[&name]);
    world.power_on_and_rejoin(&node).await;
    world.wait_endpoint(&node, true).await;
    let reboot = json!({ "outcome": "failure", "enforced": true, "open": false });
    world.wait_incident(&name, reboot).await;
    world
}

/// The leader's node loses power. A follower takes over before the Lease expires and marks the node.
pub(crate) async fn leaders_node_crashes(world: World) -> World {
    // The first node runs the only API server, so it must not be the one that fails.
    let first = &world.aggregator_nodes()[0];
    if world.leader().await.name() == first.name() {
        world.crash_member(Role::Aggregator, first).await;
        assert_ne!(world.leader().await.name(), first.name());
        world.start_member(Role::Aggregator, first).await;
        world.wait_healthy().await;
    }
    let node = world.leader().await;
    world.cut_power(&node);
    world.wait_marked(node.name()).await;
    let new = world.leader().await;
    let log = world.log(Role::Aggregator, &new).await;
    assert!(log.contains("taking over early"), "{log}");
    world.power_on_and_rejoin(&node).await;
    world
}

/// Fails if swimlet has marked any other Node.
fn assert_only_marked(world: &World, names: &[&str]) {
    for write in world
        .marking_writes()
        .into_iter()
        .filter(|write| write.resource == "nodes")
    {
        assert!(
            names.contains(&write.name.as_str()),
            "{} was marked unexpectedly",
            write.name
        );
    }
}
