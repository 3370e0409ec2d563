//! A live node loses its peers. Only its kubelet's answer to a heartbeat request, within 3 s, spares its replicas.

use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, DeleteParams, ListParams, PostParams};
use serde_json::json;
use swimlet_e2e::{SOON, World, is_ready};
use swimlet_rig::{BUSYBOX_IMAGE, Node, eventually};

use crate::mark_delay::wait_for_renewal;

const TRIALS: usize = 10;
const PODS: usize = 25;
/// Longer than a period of the kubelet's Lease, and of its status loop.
const ISOLATED_FOR: Duration = Duration::from_secs(12);

/// In every second trial, the node starts 25 pods.
pub(crate) async fn ten_trials(world: World) -> World {
    let pods = Api::<Pod>::namespaced(world.client.clone(), "default");
    for trial in 0..TRIALS {
        let (node, count) = (world.victim(trial), trial % 2 * PODS);
        let of_trial = ListParams::default().labels(&format!("trial={trial}"));
        // So that no renewal comes in time to show that the kubelet is alive.
        wait_for_renewal(&world, &node).await;
        join_all((0..count).map(|_| start_pod(&pods, &node, trial))).await;
        let began = Timestamp::now();
        let unmarked = world.assert_no_writes_for(ISOLATED_FOR);
        world
            .while_isolated(std::slice::from_ref(&node), unmarked)
            .await;
        let (asked, answered) = first_echo(&world, &node, began);
        eprintln!(
            "isolated while it starts {count} pods: asked after {asked:.2?}, and answered {answered:.2?} later"
        );
        let have_started = async || {
            let all = pods.list(&of_trial).await?.items;
            Ok(all.iter().all(is_ready).then_some(()))
        };
        eventually(SOON, "the pods to start", have_started)
            .await
            .unwrap();
        let deletion = DeleteParams::default();
        pods.delete_collection(&deletion, &of_trial).await.unwrap();
    }
    let writes = world.marking_writes();
    assert!(writes.is_empty(), "{writes:?}");
    world
}

async fn start_pod(pods: &Api<Pod>, node: &Node, trial: usize) {
    let pod = json!({
        "metadata": {"generateName": "starting-", "labels": {"trial": trial.to_string()}},
        "spec": {
            "nodeName": node.name(), "terminationGracePeriodSeconds": 1,
            "containers": [{"name": "c", "image": BUSYBOX_IMAGE, "command": ["/bin/busybox", "httpd", "-f"]}],
        },
    });
    let pod = serde_json::from_value(pod).unwrap();
    pods.create(&PostParams::default(), &pod).await.unwrap();
}

/// The time until the first heartbeat request, and from there until the kubelet's answer. Fails without either,
/// because the trial would then have shown nothing.
fn first_echo(world: &World, node: &Node, began: Timestamp) -> (Duration, Duration) {
    let kubelet = format!("system:node:{}", node.name());
    let reports = world.audit_where(|event| {
        let is_report = event.verb == "patch" && event.name.starts_with("swimlet-agent-");
        is_report && event.user == kubelet && event.received > began
    });
    let (reports, requests) = (reports.unwrap(), world.heartbeat_requests());
    let agent = &reports
        .first()
        .expect("the kubelet answered no request")
        .name;
    let mut requests = requests.iter().filter(|request| request.name == *agent);
    let asked = requests.find(|request| request.received > began).unwrap();
    let mut answers = reports.iter().map(|report| report.received);
    let answered = answers.find(|at| *at > asked.received).unwrap();
    (
        asked.received.duration_since(began).unsigned_abs(),
        answered.duration_since(asked.received).unsigned_abs(),
    )
}
