//! Deleting a Node revokes its agent's certificate.

use std::time::Duration;

use k8s_openapi::api::core::v1::Node as ApiNode;
use kube::api::{Api, DeleteParams};
use swimlet_e2e::World;
use swimlet_protocol::Role;
use swimlet_rig::{Signal, eventually};

/// An agent repeats its request for a certificate within half a minute.
const DEADLINE: Duration = Duration::from_secs(180);
const CLOSED: &str = "swimlet_transport_total{what=\"links_closed_revoked\"}";
const SIGNED: &str = "swimlet_transport_total{what=\"enrolments_signed\"}";
const REFUSED: &str = "swimlet_transport_total{what=\"enrolments_refused\"}";

/// An operator deletes the Node of a running machine, and its kubelet registers it again. The agent is disconnected,
/// gets no certificate in between, and recovers by itself. No node is marked.
pub(crate) async fn node_deleted_and_recreated(world: World) -> World {
    let node = world.victim(0);
    let name = node.name();
    let before = world.marking_writes().len();
    let (closed, refused) = (
        world.metric_sum(CLOSED).await,
        world.metric_sum(REFUSED).await,
    );
    let nodes: Api<ApiNode> = Api::all(world.client.clone());
    let now = DeleteParams::default().grace_period(0);
    // A running kubelet would stop the agent a minute later, when the pod is garbage-collected.
    node.kubelet().kill().unwrap();
    nodes.delete(name, &now).await.unwrap();
    eventually(
        DEADLINE,
        "the agent to be cut off, and refused",
        async || {
            let is_cut_off = world.metric_sum(CLOSED).await > closed;
            let is_refused = world.metric_sum(REFUSED).await > refused;
            Ok((is_cut_off && is_refused).then_some(()))
        },
    )
    .await
    .unwrap();
    world.pid(Role::Agent, &node).unwrap();

    let signed = world.metric_sum(SIGNED).await;
    // If PodGC has deleted the pod by now, its replacement would race the orphan for the ports.
    if world.pod(Role::Agent, &node).await.is_err() {
        world.signal(Role::Agent, &node, Signal::KILL);
    }
    node.restart_kubelet().unwrap();
    world.wait_ready(name, "True", None).await;
    eventually(
        DEADLINE,
        "the agent to have a new certificate",
        async || Ok((world.metric_sum(SIGNED).await > signed).then_some(())),
    )
    .await
    .unwrap();
    world.wait_healthy().await;
    assert_eq!(world.marking_writes().len(), before);
    world
}
