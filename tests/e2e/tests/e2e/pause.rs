//! Pods that stay Ready on a failed node, because Kubernetes skips them and swimlet is paused.

use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use swimlet_e2e::{NAMESPACE, SOON, World};
use swimlet_rig::eventually;

use crate::plugin::run_as_admin;

/// Two nodes report `Ready=False` and fail during a pause. Kubernetes sets them Unknown and leaves
/// their pods Ready. The operator marks the pods of one, and the leader those of the other when the pause ends.
pub(crate) async fn pending_pods(world: World) -> World {
    let victims = [world.victim(0), world.victim(1)];
    let [first, second] = &victims;
    annotate_lease(&world, "swimlet.dev/pause=a drill").await;
    let lease = "swimlet-aggregator";
    world.wait_event("Lease", lease, "WritesPaused").await;
    for node in &victims {
        world.cut_power(node);
        report_not_ready(&world, node.name()).await;
    }
    for node in &victims {
        let ready = world.wait_ready(node.name(), "Unknown", None).await;
        assert_eq!(ready.reason.as_deref(), Some("NodeStatusUnknown"));
    }
    wait_pending_nodes(&world, 2).await;
    let serving = world.nodes_with_ready_endpoints().await.unwrap();
    assert_eq!(serving.len(), world.nodes.len());
    let (_, output) = run_as_admin(&world, &["doctor"]).await;
    assert!(output.contains("2 nodes marked, pods pending"), "{output}");

    let (success, output) = run_as_admin(&world, &["mark-pods", first.name()]).await;
    assert!(success, "{output}");
    world.wait_endpoint(first, false).await;
    wait_pending_nodes(&world, 1).await;
    assert!(world.is_web_pod_ready(second).await.unwrap());
    let writes = world.marking_writes();
    assert!(writes.is_empty(), "marked during a pause: {writes:?}");

    annotate_lease(&world, "swimlet.dev/pause-").await;
    world.wait_endpoint(second, false).await;
    wait_pending_nodes(&world, 0).await;
    assert_eq!(world.status_writes_to(second.name()), 0);
    for node in &victims {
        node.power_on().unwrap();
    }
    world.wait_healthy().await;
    world
}

pub(crate) async fn annotate_lease(world: &World, annotation: &str) {
    let lease = "lease/swimlet-aggregator";
    let arguments = ["-n", NAMESPACE, "annotate", lease, annotation];
    world.kubectl(&arguments).await;
}

/// Writes the last status of a kubelet whose container runtime has failed.
async fn report_not_ready(world: &World, name: &str) {
    let ready = json!({"type": "Ready", "status": "False", "reason": "KubeletNotReady"});
    let patch = Patch::Strategic(json!({"status": {"conditions": [ready]}}));
    let (nodes, params) = (
        Api::<Node>::all(world.client.clone()),
        PatchParams::default(),
    );
    nodes.patch_status(name, &params, &patch).await.unwrap();
}

async fn wait_pending_nodes(world: &World, nodes: u8) {
    eventually(SOON, &format!("{nodes} pending nodes"), async || {
        let gauge = world.metric_sum("swimlet_pods_pending_nodes").await;
        Ok(((gauge - f64::from(nodes)).abs() < 0.5).then_some(()))
    })
    .await
    .unwrap();
}
