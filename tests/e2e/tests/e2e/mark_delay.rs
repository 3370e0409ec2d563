//! With `nodeMarkDelay`, a failed node's pods leave their Services first, and its Node is marked later.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use swimlet_e2e::{MarkCounter, SOON, World};
use swimlet_protocol::Role;
use swimlet_rig::{Node, consistently, eventually};
use tokio::time::Instant;

const DELAY: Duration = Duration::from_secs(40);
/// By then swimlet has marked a Node whose failure lasted.
const MARKED_BY: Duration = Duration::from_secs(50);

pub(crate) fn helm_flags() -> Vec<String> {
    vec![format!("--set=nodeMarkDelay={}s", DELAY.as_secs())]
}

/// A cable is out for 20 s. The pod leaves its Service and returns, and the Node never changes.
pub(crate) async fn cable_out(world: World) -> World {
    let node = world.victim(0);
    world
        .deploy_web_servers(&[node.clone(), world.victim(1)])
        .await;
    unplug_for(&world, &node, Duration::from_secs(20)).await;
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

/// Pulls a node's cable, and checks that its Node stays unchanged until after the delay.
async fn unplug_for(world: &World, node: &Node, lasts: Duration) {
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
    eprintln!(
        "cable out for {lasts:?}: the endpoint left after {left:.1?}; from the cable's return, the kubelet \
         reconnected after {reconnected:.1?} and the endpoint was ready after {:.1?}",
        plugged.elapsed()
    );
    stays_ready(cut + MARKED_BY).await;
    world.wait_healthy().await;
    marks.assert_at_most(world, &[]);
}

/// Waits until the kubelet has answered a heartbeat request that raised its agent pod past `generation`.
async fn wait_for_echo(world: &World, node: &Node, generation: Option<i64>) {
    let has_echoed = async || {
        let pod = world.pod(Role::Agent, node).await?;
        let observed = pod.status.and_then(|status| status.observed_generation);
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
