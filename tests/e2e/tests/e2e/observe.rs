//! Observe mode marks nothing, and reports what enforce mode would do.

use serde_json::json;
use swimlet_e2e::{SOON, World};
use swimlet_protocol::Role;
use swimlet_rig::{Node, eventually};

/// A node fails. Kubernetes eventually marks it, and swimlet only reports both steps.
pub(crate) async fn worker_crashes(world: World) -> World {
    let node = world.victim(0);
    let name = node.name().to_owned();
    world.wait_fresh_lease(&node).await;
    world.cut_power(&node);
    world
        .wait_event("Node", &name, "WouldMarkPodsNotReady")
        .await;
    eventually(
        SOON,
        "the metric of writes that would have been made",
        async || {
            let would = world
                .metric_sum("swimlet_condition_writes_total{outcome=\"would_write\"}")
                .await;
            Ok((would >= 1.0).then_some(()))
        },
    )
    .await
    .unwrap();
    let event = world
        .wait_event("Node", &name, "WouldSetReadyUnknown")
        .await;
    let note = event.note.unwrap_or_default();
    assert!(note.contains("NodeUnreachableFromPeers"), "{note}");
    let leader = world.leader().await;
    let logged = eventually(SOON, "the decision in the leader's log", async || {
        let log = world.log(Role::Aggregator, &leader).await;
        Ok((log.contains(&name) && log.contains("Unreachable")).then_some(()))
    });
    logged.await.unwrap();
    // Kubernetes marks it later, with its own reason.
    let ready = world.wait_ready(&name, "Unknown", None).await;
    assert_eq!(ready.reason.as_deref(), Some("NodeStatusUnknown"));
    let writes = world.marking_writes();
    assert!(writes.is_empty(), "observe mode wrote: {writes:?}");
    // They are on by default, so that observe mode reports what enforce mode would do.
    assert!(world.heartbeat_requests_to(&node).await > 0);
    world.power_on_and_rejoin(&node).await;
    let failure = json!({ "outcome": "failure", "enforced": false, "open": false });
    let incident = world.wait_incident(&name, failure).await;
    let times = ["marked_ms", "kubernetes_ms", "away_ms"].map(|key| incident[key].as_u64());
    assert!(times[0].is_some() && times.is_sorted(), "{incident}");
    world
}

/// Two nodes are unplugged until swimlet would mark their replicas. The first then reaches only the API server,
/// and the second returns. The history distinguishes them, and outlives the aggregators.
pub(crate) async fn live_node_and_brief_outage(world: World) -> World {
    let unplug = async |node: &Node, then| {
        node.link_down().unwrap();
        world
            .wait_incident(node.name(), json!({ "open": true }))
            .await;
        node.link_up().unwrap();
        world.wait_incident(node.name(), then).await;
    };
    let worker = world.victim(0);
    world.wait_incidents_stored().await;
    let is_live = unplug(&worker, json!({ "outcome": "live" }));
    world
        .while_isolated(std::slice::from_ref(&worker), is_live)
        .await;

    let leader = world.leader().await;
    let standby = world
        .aggregator_nodes()
        .iter()
        .rfind(|node| node.name() != leader.name());
    unplug(standby.unwrap(), json!({ "outcome": "brief" })).await;
    world.wait_healthy().await;

    let incidents = world.wait_incidents_stored().await;
    for host in world.aggregator_nodes() {
        world.stop_member(Role::Aggregator, host).await;
    }
    for host in world.aggregator_nodes() {
        world.start_member(Role::Aggregator, host).await;
    }
    world.wait_healthy().await;
    assert_eq!(world.incidents().await, incidents);
    eprintln!(
        "{}",
        crate::plugin::admin_output(&world, &["history"]).await
    );
    world
}
