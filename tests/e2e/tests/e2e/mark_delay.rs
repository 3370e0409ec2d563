//! With `nodeMarkDelay`, a failed node's pods leave their Services first, and its Node is marked later.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use swimlet_e2e::{MarkCounter, SOON, Setup, World, median};
use swimlet_protocol::Role;
use swimlet_rig::{Node, consistently, eventually};
use tokio::time::Instant;

const DELAY: Duration = Duration::from_secs(40);
/// By then swimlet has marked a Node whose failure lasted.
const MARKED_BY: Duration = Duration::from_secs(50);

/// Five nodes. The two without an aggregator run a web server.
pub(crate) async fn cluster() -> World {
    let world = World::without_swimlet(Setup::new(5, 1)).await;
    world
        .install_with(vec![format!("--set=nodeMarkDelay={}s", DELAY.as_secs())])
        .await;
    world
        .deploy_web_servers(&[world.victim(0), world.victim(1)])
        .await;
    world
}

/// A cable is out for 20 s. The pod leaves its Service and returns, and the Node never changes.
pub(crate) async fn cable_out(world: World) -> World {
    let node = world.victim(0);
    outage(&world, &node, Duration::from_secs(20)).await;
    let event = world
        .wait_event("Node", node.name(), "NodeMarkDelayed")
        .await;
    assert_eq!(event.type_.as_deref(), Some("Warning"));
    assert_eq!(
        world.metric_sum("swimlet_mark_delayed_nodes").await as u32,
        0
    );
    world
}

/// The times of outages from 12 to 30 s. The median tolerates one slow trial. The pod's return counts
/// from the kubelet's reconnection, because TCP's backoff decides when that happens.
pub(crate) async fn timed_outages(world: World) -> World {
    let mut left = Vec::new();
    for (trial, seconds) in [12, 20, 30].into_iter().enumerate() {
        let times = outage(&world, &world.victim(trial), Duration::from_secs(seconds)).await;
        // The kubelet compares its pods' status with the API server's every 10 s.
        assert!(
            times.returned <= times.reconnected + Duration::from_secs(12),
            "{times:?}"
        );
        left.push(times.left);
    }
    assert!(
        median(left.clone()).unwrap() <= Duration::from_millis(6_500),
        "{left:?}"
    );
    world
}

/// A node crashes, and then the leader. The next leader counts the delay from the same failure.
pub(crate) async fn crash_and_new_leader(world: World) -> World {
    /// A probe that was under way when the node crashed dates the failure a little earlier.
    const IN_FLIGHT: Duration = Duration::from_millis(500);
    let node = world.victim(1);
    let (marks, old) = (MarkCounter::start(&world), world.leader().await);
    // Kubernetes counts its 50 s from the last renewal, so it does not mark the Node first.
    wait_for_renewal(&world, &node).await;
    let crashed = Instant::now();
    world.cut_power(&node);
    world.wait_endpoint(&node, false).await;
    let left = crashed.elapsed();
    assert_eq!(
        world.ready_condition(node.name()).await.unwrap().status,
        "True"
    );

    world.crash_member(Role::Aggregator, &old).await;
    world.wait_marked(node.name()).await;
    let marked = crashed.elapsed();
    eprintln!(
        "crash: the endpoint was gone after {left:.1?}, and the Node marked after {marked:.1?}"
    );
    assert!(
        marked + IN_FLIGHT >= DELAY && marked <= MARKED_BY,
        "{marked:?}"
    );
    assert_ne!(world.leader().await.name(), old.name());
    assert!(!world.is_web_pod_ready(&node).await.unwrap());
    marks.assert_at_most(&world, &[(node.name(), 1)]);
    world
}

#[derive(Debug)]
struct OutageTimes {
    /// From the cut until the endpoint left its Service.
    left: Duration,
    /// From the cable's return until the kubelet's watch worked again.
    reconnected: Duration,
    /// From the cable's return until the endpoint was ready.
    returned: Duration,
}

/// Pulls a node's cable, and checks that its Node stays unchanged until after the delay.
async fn outage(world: &World, node: &Node, lasts: Duration) -> OutageTimes {
    let (name, marks) = (node.name(), MarkCounter::start(world));
    let transition = world
        .ready_condition(name)
        .await
        .unwrap()
        .last_transition_time;
    let stays_ready = async |until: Instant| {
        let left = until.saturating_duration_since(Instant::now());
        let is_unchanged = async || {
            let ready = world.ready_condition(name).await?;
            let is_same = ready.status == "True" && ready.last_transition_time == transition;
            Ok(is_same && world.unreachable_taints(name).await?.is_empty())
        };
        consistently(left, "a Ready Node without taints", is_unchanged)
            .await
            .unwrap();
    };
    let agent = world.pod(Role::Agent, node).await.unwrap();
    let cut = Instant::now();
    node.link_down().unwrap();
    world.wait_endpoint(node, false).await;
    let left = cut.elapsed();
    stays_ready(cut + lasts).await;
    node.link_up().unwrap();
    let plugged = Instant::now();
    wait_for_echo(world, node, agent.metadata.generation).await;
    let reconnected = plugged.elapsed();
    world.wait_endpoint(node, true).await;
    let times = OutageTimes {
        left,
        reconnected,
        returned: plugged.elapsed(),
    };
    eprintln!("cable out for {lasts:?}: {times:.1?}");
    stays_ready(cut + MARKED_BY).await;
    world.wait_healthy().await;
    marks.assert_at_most(world, &[]);
    times
}

/// Waits until the kubelet has answered a heartbeat request that raised its agent pod past `generation`.
async fn wait_for_echo(world: &World, node: &Node, generation: Option<i64>) {
    let has_echoed = async || {
        let pod = world.pod(Role::Agent, node).await?;
        let observed = pod.status.and_then(|it| it.observed_generation);
        Ok((observed > generation).then_some(()))
    };
    eventually(SOON, "an echo", has_echoed).await.unwrap();
}

pub(crate) async fn wait_for_renewal(world: &World, node: &Node) {
    let leases = Api::<Lease>::namespaced(world.client.clone(), "kube-node-lease");
    let before = leases.get(node.name()).await.unwrap().spec;
    let is_renewed = async || Ok((leases.get(node.name()).await?.spec != before).then_some(()));
    eventually(SOON, "a Lease renewal", is_renewed)
        .await
        .unwrap();
}
