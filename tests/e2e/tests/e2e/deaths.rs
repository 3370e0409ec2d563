//! Real node failures: the marks, their order, and the recovery.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use swimlet_e2e::{MarkCounter, PowerLoss, SOON, World, median, ready_of, stable_fields};
use swimlet_protocol::Role;
use swimlet_rig::{consistently, eventually};

/// Longer than any aggregator that saw the death would take to write it too.
const SETTLED: Duration = Duration::from_secs(3);

/// A node dies without a word: its link goes down, then its processes.
pub(crate) async fn death(world: World) -> World {
    let node = world.victim(0);
    let name = node.name().to_owned();
    world.deploy_web_servers(std::slice::from_ref(&node)).await;
    world.cut_power(&node);
    // Read after the kubelet's last report, and seconds before swimlet's write.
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
    only_written(&world, &[&name]);
    world.power_on_and_rejoin(&node).await;
    world.wait_endpoint(&node, true).await;
    let reboot = json!({ "outcome": "failure", "enforced": true, "open": false });
    world.wait_incident(&name, reboot).await;
    world
}

/// The kubelet alone says Ready=True again; what dies again is written again.
pub(crate) async fn recovery_and_second_death(world: World) -> World {
    let node = world.victim(1);
    let name = node.name().to_owned();
    let written = world.status_writes_to(&name);
    for death in 1..=2 {
        world.cut_power(&node);
        world.wait_marked(&name).await;
        assert_eq!(
            world.status_writes_to(&name),
            written + death,
            "expected one mark per crash"
        );
        world.power_on_and_rejoin(&node).await;
    }
    // Nobody but the kubelet has ever said Ready=True.
    for write in world
        .node_and_pod_writes()
        .into_iter()
        .filter(|write| write.resource == "nodes")
    {
        let conditions = &write.request.as_ref().unwrap()["status"]["conditions"];
        assert_eq!(conditions.as_array().map(Vec::len), Some(1), "{conditions}");
        assert_eq!(conditions[0]["status"], "Unknown", "{conditions}");
        assert!(
            conditions[0].get("lastHeartbeatTime").is_none(),
            "{conditions}"
        );
    }
    world
}

/// The leader dies by SIGKILL. Another takes over and writes the next death, once.
pub(crate) async fn leader_killed(world: World) -> World {
    let old = world.leader().await;
    let before = world.node_and_pod_writes().len();
    world.crash_member(Role::Aggregator, &old).await;
    let new = world.leader().await;
    assert_ne!(new.name(), old.name());
    assert_eq!(
        world.node_and_pod_writes().len(),
        before,
        "the leader change caused an API write"
    );

    let node = world.victim(2);
    let name = node.name().to_owned();
    let written = world.status_writes_to(&name);
    world.cut_power(&node);
    world.wait_marked(&name).await;
    // The third aggregator keeps the same picture and writes nothing.
    consistently(SETTLED, "one write about the death", async || {
        Ok(world.status_writes_to(&name) == written + 1)
    })
    .await
    .unwrap();
    world.start_member(Role::Aggregator, &old).await;
    world.power_on_and_rejoin(&node).await;
    world
}

/// The leader's node loses power. A follower takes over before the Lease expires and marks the node.
pub(crate) async fn leaders_node_fails(world: World) -> World {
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

/// All aggregators are restarted at once, politely, and a node dies meanwhile. Those that come have it from
/// the agents and take their time with a node that they never met, so that the in-tree controller may be
/// first: it is Unknown all the same, and nobody else is.
pub(crate) async fn aggregators_restarted(world: World) -> World {
    let marks = MarkCounter::start(&world);
    let node = world.victim(2);
    let incidents = world.wait_incidents_stored().await;
    let stop = |index: usize| world.stop_member(Role::Aggregator, &world.aggregator_nodes()[index]);
    assert_eq!(
        tokio::join!(stop(0), stop(1), stop(2)),
        (0, 0, 0),
        "exit codes"
    );
    world.cut_power(&node);
    for host in world.aggregator_nodes() {
        world.start_member(Role::Aggregator, host).await;
    }
    world.wait_ready(node.name(), "Unknown", None).await;
    world.power_on_and_rejoin(&node).await;
    marks.assert_at_most(&world, &[(node.name(), 1)]);
    let after = world.incidents().await;
    assert!(after.starts_with(&incidents), "{incidents:#?} {after:#?}");
    world
}

/// The project's headline figure, as a client of a Service sees it. swimlet's own timers make up
/// most of it, and the median tolerates two slow trials.
pub(crate) async fn seen_by_a_client(world: World) -> World {
    const TRIALS: usize = 5;
    const BAR: Duration = Duration::from_millis(6_500);
    /// kube-proxy has had time to remove the endpoint.
    const PROPAGATED: Duration = Duration::from_secs(3);
    let service = world.deploy_web_servers(&world.nodes).await;
    let mut losses = Vec::new();
    for trial in 0..TRIALS {
        let node = world.victim(trial);
        losses.push(PowerLoss::measure(&world, &node, service).await);
        world.wait_marked(node.name()).await;
        world.power_on_and_rejoin(&node).await;
        world.wait_endpoint(&node, true).await;
    }
    let times: Vec<_> = losses.iter().map(|it| it.endpoint_gone).collect();
    let failed: Vec<_> = losses.iter().map(|it| it.failed_requests.len()).collect();
    eprintln!("power loss to endpoint gone: {times:.1?}; failed requests: {failed:?}");
    assert!(median(times.clone()).unwrap() <= BAR, "{times:?}");
    assert!(
        failed.iter().any(|count| *count > 0),
        "no request ever went to the dead node"
    );
    let late = |loss: &PowerLoss| {
        let failed = loss.failed_requests.iter();
        failed
            .filter(|sent| **sent > loss.endpoint_gone + PROPAGATED)
            .count()
    };
    assert_eq!(median(losses.iter().map(late)), Some(0), "{losses:?}");
    world
}

/// No Node but these was written.
fn only_written(world: &World, names: &[&str]) {
    for write in world
        .node_and_pod_writes()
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
