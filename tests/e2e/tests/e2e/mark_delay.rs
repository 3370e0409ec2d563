//! By default, a failed node's replicas leave their Services first. Its Node and its other pods follow after 40 s.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use kube::{Api, ResourceExt};
use swimlet_e2e::{MarkCounter, SOON, World};
use swimlet_protocol::Role;
use swimlet_rig::{Node, eventually};
use tokio::time::Instant;

/// No Node is marked sooner after its failure.
pub(crate) const MARKED_FROM: Duration = Duration::from_secs(35);

/// A host is paused until its replica has left the Service. The leader restores it, and the Node never changes.
pub(crate) async fn pause(world: World) -> World {
    let node = world.victim(0);
    world.deploy_web_servers(world.workers()).await;
    let (marks, since) = (MarkCounter::start(&world), Timestamp::now());
    node.suspend().unwrap();
    world.wait_endpoint(&node, false).await;
    // Otherwise the kubelet may restore the pod before the leader does.
    node.block_root_from(world.address()).unwrap();
    node.resume().unwrap();
    world.wait_endpoint(&node, true).await;
    node.clear_firewall().unwrap();
    for status in ["False", "True"] {
        assert_eq!(world.pods_set_to(status, since), only_replica(&node));
    }
    let event = world
        .wait_event("Node", node.name(), "NodeMarkDelayed")
        .await;
    assert_eq!(event.type_.as_deref(), Some("Warning"));
    world.wait_healthy().await;
    marks.assert_at_most(&world, &[(node.name(), 0)]);
    world
}

/// The other worker loses power. Its agent's pod is no replica, and so waits for the Node.
pub(crate) async fn crash(world: World) -> World {
    let node = world.victim(1);
    if world.nodes_with_ready_endpoints().await.unwrap().is_empty() {
        world.deploy_web_servers(world.workers()).await;
    }
    let agent = world.pod(Role::Agent, &node).await.unwrap().name_any();
    let (marks, since, crashed) = (MarkCounter::start(&world), Timestamp::now(), Instant::now());
    world.cut_power(&node);
    world.wait_endpoint(&node, false).await;
    let left = crashed.elapsed();
    assert_eq!(world.pods_set_to("False", since), only_replica(&node));
    marks.assert_at_most(&world, &[(node.name(), 0)]);

    world.wait_marked(node.name()).await;
    let marked = crashed.elapsed();
    eprintln!("the replica left after {left:.1?}, and the Node was marked after {marked:.1?}");
    assert!(marked >= MARKED_FROM, "{marked:?}");
    let follows = async || Ok(world.pods_set_to("False", since).take(&agent));
    eventually(SOON, "the mark of the other pod", follows)
        .await
        .unwrap();
    // The paused node's delay has run out by now too.
    marks.assert_at_most(&world, &[(node.name(), 1)]);
    world
}

fn only_replica(node: &Node) -> BTreeSet<String> {
    BTreeSet::from([format!("web-{}", node.name())])
}

/// Kubernetes counts its grace period from the last renewal, so it marks no Node within 50 s of this.
pub(crate) async fn wait_for_renewal(world: &World, node: &Node) {
    let before = last_renewal(world, node).await;
    let is_renewed = async || Ok((last_renewal(world, node).await != before).then_some(()));
    eventually(SOON, "a Lease renewal", is_renewed)
        .await
        .unwrap();
}

pub(crate) async fn last_renewal(world: &World, node: &Node) -> Timestamp {
    let leases = Api::<Lease>::namespaced(world.client.clone(), "kube-node-lease");
    let lease = leases.get(node.name()).await.unwrap();
    lease.spec.unwrap().renew_time.unwrap().0
}
