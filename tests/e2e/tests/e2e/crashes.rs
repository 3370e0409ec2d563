//! Real node failures: the marks, their order, and the recovery.

use std::collections::BTreeSet;

use jiff::Timestamp;
use serde_json::json;
use swimlet_e2e::{MarkCounter, Marked, SOON, World, ready_of, stable_fields};
use swimlet_protocol::Role;
use swimlet_rig::eventually;

use crate::defaults::MARKED_BY;
use crate::mark_delay::MARKED_FROM;

/// A node crashes: its link goes down, and then its processes end. It runs a web server.
pub(crate) async fn worker_crashes(world: World) -> World {
    let node = world.victim(0);
    let name = node.name().to_owned();
    world.wait_fresh_lease(&node).await;
    let crashed = Timestamp::now();
    world.cut_power(&node);
    // Read after the kubelet's last report, and seconds before swimlet's mark.
    let before = world.node(&name).await.unwrap();
    let heartbeat = ready_of(&before).unwrap().last_heartbeat_time;
    assert_eq!(ready_of(&before).unwrap().status, "True");

    world.wait_endpoint(&node, false).await;
    assert!(!world.is_web_pod_ready(&node).await.unwrap());
    assert_eq!(world.status_writes_to(&name), 0, "the replica is first");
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
    let event = world.wait_event("Node", &name, "NodeNotReady").await;
    let as_kubernetes = format!("Node {name} status is now: NodeNotReady");
    assert_eq!(event.note, Some(as_kubernetes));
    let event = world
        .wait_event("Pod", &format!("web-{name}"), "NodeNotReady")
        .await;
    let note = event.note.unwrap();
    assert!(
        note.contains("swimlet") && note.contains("Services"),
        "{note}"
    );
    assert_only_mark_is_on_time(&world, &name, crashed);
    world.power_on_and_rejoin(&node).await;
    let reboot = json!({ "outcome": "failure", "enforced": true, "open": false });
    world.wait_incident(&name, reboot).await;
    world
}

/// The leader's node loses power. A follower takes over before the Lease expires and marks its replica.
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
    let marks = MarkCounter::start(&world);
    world.crash_until_replica_marked(&node).await;
    marks.assert_at_most(&world, &[(node.name(), 0)]);
    let new = world.leader().await;
    let log = world.log(Role::Aggregator, &new).await;
    assert!(log.contains("taking over early"), "{log}");
    world.power_on_and_rejoin(&node).await;
    world
}

/// Fails if swimlet has taken a step on any other node, or has not marked this Node at the end of its delay.
fn assert_only_mark_is_on_time(world: &World, name: &str, crashed: Timestamp) {
    for mark in world.marks() {
        assert_eq!(mark.node, name, "{mark:?}");
        let took = mark.at.duration_since(crashed).unsigned_abs();
        let is_on_time = (MARKED_FROM..=MARKED_BY).contains(&took);
        assert!(mark.what != Marked::Node || is_on_time, "{took:?}");
    }
}
