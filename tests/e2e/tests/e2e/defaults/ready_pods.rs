//! A node fails just after its pod has become Ready again. With default Leases, the pod must be NotReady no later than
//! with Kubernetes alone.

use std::time::Duration;

use jiff::Timestamp;
use serde_json::json;
use swimlet_e2e::{SOON, World};
use swimlet_rig::{Node, eventually};

use super::pause;
use crate::mark_delay::{last_renewal, wait_for_renewal};
use crate::pause::annotate_lease;

/// Kubernetes alone marks no pod sooner after the last renewal.
const GRACE_PERIOD: Duration = Duration::from_secs(50);
/// It takes up to 5 s longer, because it checks the Leases that often, and then a moment for its writes.
pub(crate) const KUBERNETES_MARKS_BY: Duration = Duration::from_secs(57);
/// Longer than a Lease's period, so that the kubelet renews it on waking.
const PAUSE: Duration = Duration::from_secs(12);

/// The kubelet has reverted its pod, but not yet its Node. Kubernetes marks no pod under swimlet's `Unknown`.
pub(crate) async fn node_fails_again(world: World) -> World {
    let node = world.victim(0);
    wait_for_renewal(&world, &node).await;
    node.link_down().unwrap();
    world.wait_marked(node.name()).await;
    // The kubelet reverts them in either order. This picks one.
    deny_node_status(&world, &node).await;
    node.link_up().unwrap();
    world.wait_endpoint(&node, true).await;
    wait_for_renewal(&world, &node).await;
    world.cut_power(&node);
    world.wait_marked(node.name()).await;
    assert_marked_within(&world, &node, GRACE_PERIOD, "a second failure").await;
    world
        .kubectl("delete validatingadmissionpolicybinding no-node-status")
        .await;
    world.power_on_and_rejoin(&node).await;
    world.wait_endpoint(&node, true).await;
    world
}

pub(crate) async fn kubelet_dies(world: World) -> World {
    let node = world.victim(1);
    pause(&world, &node, PAUSE, async || ()).await;
    node.kubelet().kill().unwrap();
    assert_marked_within(&world, &node, KUBERNETES_MARKS_BY, "a dead kubelet").await;
    node.restart_kubelet().unwrap();
    world.wait_healthy().await;
    world.wait_endpoint(&node, true).await;
    world
}

/// This is its stage's last scenario.
pub(crate) async fn writes_are_paused(world: World) -> World {
    let node = world.victim(2);
    pause(&world, &node, PAUSE, async || ()).await;
    annotate_lease(&world, "swimlet.dev/pause=test").await;
    let writes = world.marking_writes().len();
    world.cut_power(&node);
    assert_marked_within(&world, &node, KUBERNETES_MARKS_BY, "paused writes").await;
    assert_eq!(world.marking_writes().len(), writes);
    world
}

/// `limit` counts from the last renewal of the node's Lease.
async fn assert_marked_within(world: &World, node: &Node, limit: Duration, case: &str) {
    assert!(world.is_web_pod_ready(node).await.unwrap());
    let is_marked = async || Ok((!world.is_web_pod_ready(node).await?).then(Timestamp::now));
    let marked = eventually(2 * SOON, "the pod's mark", is_marked).await;
    let renewed = last_renewal(world, node).await;
    let took = marked.unwrap().duration_since(renewed).unsigned_abs();
    eprintln!("{case}: the pod was NotReady {took:.1?} after the last renewal");
    assert!(took <= limit, "{took:?}");
}

async fn deny_node_status(world: &World, node: &Node) {
    let kubelet = format!("system:node:{}", node.name());
    let policy = json!({
        "matchConstraints": {"resourceRules": [{"apiGroups": [""], "apiVersions": ["v1"],
            "operations": ["UPDATE"], "resources": ["nodes/status"]}]},
        "validations": [{"expression": format!("request.userInfo.username != '{kubelet}' && !request.dryRun")}],
    });
    world.deny("no-node-status", policy).await;
    // A kubelet may not make the read that precedes kubectl's patch, so the policy denies dry runs too.
    let update = format!(
        "patch node {} --subresource=status --dry-run=server -p {{}}",
        node.name()
    );
    let is_denied = async || {
        let error = world.try_kubectl(&update).await.err();
        Ok(error.filter(|error| format!("{error:#}").contains("no-node-status")))
    };
    eventually(SOON, "the policy to take effect", is_denied)
        .await
        .unwrap();
}
