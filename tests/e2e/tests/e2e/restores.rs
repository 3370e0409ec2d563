//! Pauses after which the leader must not restore a replica, or must mark it again.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use serde_json::json;
use swimlet_checker::MARKED_WITHIN;
use swimlet_e2e::{SOON, Setup, World, is_ready};
use swimlet_protocol::Role;
use swimlet_rig::{BUSYBOX_IMAGE, Signal, eventually};
use tokio::time::Instant;

use crate::defaults::{self, pause};

const PAUSE: Duration = Duration::from_secs(8);

/// Slow Leases, so that Kubernetes marks nothing itself.
pub(crate) async fn cluster() -> World {
    let setup = Setup::new(6, 0).leases(Duration::from_mins(8), Duration::from_mins(10));
    let world = defaults::cluster(setup).await;
    crate::proof::wait_all_passing(&world).await;
    world
}

/// Kubernetes alone shows the pod as NotReady with its kubelet's first report of the container's end.
pub(crate) async fn container_dies(world: World) -> World {
    const COMMAND: [&str; 3] = ["/bin/busybox", "sleep", "86399"];
    let (node, since) = (world.victim(0), Timestamp::now());
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "dies", "namespace": "default", "annotations": {"swimlet.dev/wait-for-node": "false"}},
        "spec": {
            "nodeName": node.name(), "restartPolicy": "Never", "automountServiceAccountToken": false,
            "containers": [{"name": "c", "image": BUSYBOX_IMAGE, "command": COMMAND}],
        },
    });
    world.apply(&pod).await.unwrap();
    world
        .kubectl("wait --for=condition=Ready --timeout=60s pod/dies")
        .await;
    let kill = async || node.signal(&COMMAND, Signal::KILL).unwrap();
    let trial = pause(&world, &node, PAUSE, kill).await;
    let back = Instant::now() - trial.returned;
    assert!(world.pods_set_to("False", since).contains("dies"));
    let pods = Api::<Pod>::namespaced(world.client.clone(), "default");
    let reported = eventually(SOON, "the kubelet's report", async || {
        let pod = pods.get("dies").await?;
        let containers = &json!(pod.status)["containerStatuses"];
        Ok((containers[0]["ready"] == false).then_some(pod))
    });
    assert!(!is_ready(&reported.await.unwrap()));
    let (took, restored) = (back.elapsed(), world.pods_set_to("True", since));
    eprintln!("a dead container: NotReady {took:.1?} after the pause; restored {restored:?}");
    world.wait_healthy().await;
    assert!(!is_ready(&pods.get("dies").await.unwrap()));
    let brief = json!({"outcome": "brief", "open": false});
    world.wait_incident(node.name(), brief).await;
    world
}

/// The kubelet loses the API server in the pause, which its agent does not notice. The leader that has restored
/// its replica then crashes.
pub(crate) async fn kubelet_is_cut_off(world: World) -> World {
    let (node, began) = (world.victim(1), Instant::now());
    let block = async || node.block_root_from(world.address()).unwrap();
    pause(&world, &node, PAUSE, block).await;
    let (cut_off, leader) = (began + PAUSE, world.leader().await);
    world.crash_member(Role::Aggregator, &leader).await;
    let is_marked = async || Ok((!world.is_web_pod_ready(&node).await?).then(|| cut_off.elapsed()));
    let took = eventually(2 * SOON, "the second mark", is_marked).await;
    let took = took.unwrap();
    eprintln!("a restored replica left again {took:.1?} after its kubelet lost the API server");
    assert!(took <= MARKED_WITHIN, "{took:?}");
    world.start_member(Role::Aggregator, &leader).await;
    node.clear_firewall().unwrap();
    world.wait_healthy().await;
    world.wait_endpoint(&node, true).await;
    world
}

pub(crate) async fn reboot(world: World) -> World {
    let (node, since) = (world.victim(2), Timestamp::now());
    world.cut_power(&node);
    world.wait_endpoint(&node, false).await;
    world.power_on_and_rejoin(&node).await;
    world.wait_endpoint(&node, true).await;
    assert_eq!(world.pods_set_to("True", since), BTreeSet::new());
    world
}

pub(crate) async fn marked_node(world: World) -> World {
    let (node, since) = (world.victim(0), Timestamp::now());
    let until_marked = async || drop(world.wait_marked(node.name()).await);
    let trial = pause(&world, &node, PAUSE, until_marked).await;
    eprintln!("the kubelet restored its pod after {:.1?}", trial.returned);
    assert_eq!(world.pods_set_to("True", since), BTreeSet::new());
    world
}
