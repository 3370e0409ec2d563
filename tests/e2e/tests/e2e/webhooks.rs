//! A webhook delays or denies heartbeat requests, while kubelets renew their default Leases.

use std::time::Duration;

use kube::ResourceExt;
use swimlet_e2e::{MESH_PORTS, MarkCounter, SOON, Webhook, WebhookFault, World};
use swimlet_protocol::Role;
use swimlet_rig::{AuditEvent, Node, eventually};
use tokio::time::sleep;

use crate::mark_delay::wait_for_renewal;

/// Longer than a crashed node that cannot be asked takes to be marked.
const ISOLATED_FOR: Duration = Duration::from_secs(16);

/// The node's silence makes the leader leave its API server, which can abort the slow request.
pub(crate) async fn slow_and_control_plane_node_loses_peers(world: World) -> World {
    let node = &world.nodes[0];
    // A leader without peers would mark nothing anyway.
    if world.leader().await.name() == node.name() {
        world.stop_member(Role::Aggregator, node).await;
        world.leader().await;
        world.start_member(Role::Aggregator, node).await;
        world.wait_healthy().await;
    }
    let leader = world.leader().await;
    let failovers = async || {
        let log = world.log(Role::Aggregator, &leader).await;
        log.matches("replacing API connections").count()
    };
    let webhook = Webhook::install(&world, WebhookFault::Slow).await.unwrap();
    let before = failovers().await;
    let requests = assert_not_marked_without_peers(&world, node).await;
    assert!(failovers().await > before, "no API failover happened");
    let was_slow =
        |request: &AuditEvent| request.code == 200 && latency(request) >= Webhook::TIMEOUT;
    assert!(requests.iter().any(was_slow), "{requests:?}");
    webhook.remove(&world).await.unwrap();
    world
}

/// Only the Lease distinguishes the live node from a crashed one, which swimlet must still mark.
pub(crate) async fn down_and_worker_loses_peers(world: World) -> World {
    let node = world.victim(0);
    let webhook = Webhook::install(&world, WebhookFault::Down).await.unwrap();
    let requests = assert_not_marked_without_peers(&world, &node).await;
    let all_denied = requests.iter().all(|request| request.code == 500);
    assert!(all_denied, "{requests:?}");
    let marks = MarkCounter::start(&world);
    wait_for_renewal(&world, &node).await;
    let took = world.crash_until_replica_marked(&node).await;
    eprintln!("a crash behind the webhook was marked after {took:.1?}; the target is 15 s");
    marks.assert_at_most(&world, &[(node.name(), 0)]);
    webhook.remove(&world).await.unwrap();
    world.power_on_and_rejoin(&node).await;
    world
}

/// Closes swimlet's ports and the kubelet's for a while. Returns the heartbeat requests to the node.
async fn assert_not_marked_without_peers(world: &World, node: &Node) -> Vec<AuditEvent> {
    let pod = world.pod(Role::Agent, node).await.unwrap().name_any();
    let writes = world.marking_writes().len();
    node.reserve_cpu().unwrap();
    // This is the worst moment, because the next renewal comes long after the failure threshold.
    wait_for_renewal(world, node).await;
    let began = jiff::Timestamp::now();
    node.block_tcp(Node::KUBELET_PORT).unwrap();
    for port in MESH_PORTS {
        node.block_udp(port).unwrap();
    }
    sleep(ISOLATED_FOR).await;
    let mut requests = world.heartbeat_requests();
    requests.retain(|request| request.name == pod && request.received > began);
    for request in &requests {
        let (after, took) = (request.received.duration_since(began), latency(request));
        let (name, after, code) = (node.name(), after.as_secs_f64(), request.code);
        eprintln!("{name} was asked after {after:.1} s: {code} in {took:.1?}");
    }
    assert_eq!(
        world.marking_writes().len(),
        writes,
        "a live node was marked"
    );
    assert!(!requests.is_empty(), "the kubelet was not asked");
    eventually(SOON, "the verdict MeshCutOff", async || {
        let cut_off = world
            .metric_sum("swimlet_nodes{verdict=\"MeshCutOff\"}")
            .await;
        Ok((cut_off > 0.0).then_some(()))
    })
    .await
    .unwrap();
    node.clear_firewall().unwrap();
    world.wait_healthy().await;
    node.release_cpu().unwrap();
    assert_eq!(
        world.marking_writes().len(),
        writes,
        "a live node was marked"
    );
    requests
}

fn latency(request: &AuditEvent) -> Duration {
    let took = request.reached_stage.duration_since(request.received);
    took.unsigned_abs()
}
