//! A node with 100 replicas, each of another Service.

use std::pin::pin;
use std::time::Duration;

use anyhow::ensure;
use futures::{StreamExt, TryStreamExt};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams, WatchEvent, WatchParams};
use serde_json::{Value, json};
use swimlet_e2e::{Mode, SOON, Setup, World, is_ready, is_write};
use swimlet_rig::{BUSYBOX_IMAGE, Node, eventually};
use tokio::time::sleep;

use crate::defaults::pauses::{service, slices};
use crate::services::{OUTAGE, RESTORED_WITHIN, wait_restored};

const COUNT: usize = 100;
const MARKED_WITHIN: Duration = Duration::from_secs(6);

/// To spare the machine, the pods use the host's network, and one pod is the other endpoint of all Services.
pub(crate) async fn cluster() -> World {
    let world = World::start(Setup::new(5, 0), Mode::Enforce).await;
    let pod = |name: &str, node: Node, services: &[String]| {
        let labels = Value::from_iter(services.iter().map(|service| (service, "true")));
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": labels}, "spec": {
            "nodeName": node.name(), "hostNetwork": true, "automountServiceAccountToken": false,
            "containers": [{"name": "c", "image": BUSYBOX_IMAGE}],
        }})
    };
    let names = Vec::from_iter((0..COUNT).map(|index| format!("app-{index}")));
    let mut items = vec![pod("other", world.victim(1), &names)];
    for name in &names {
        let mut service = service(name);
        service["spec"]["selector"] = json!({name: "true"});
        let replica = pod(name, world.victim(0), std::slice::from_ref(name));
        items.extend([service, replica]);
    }
    // Otherwise the API server and the controller manager, which share its cores here, starve the leader.
    for node in world.aggregator_nodes() {
        node.reserve_cpu().unwrap();
    }
    for batch in items.chunks(50) {
        world.apply_all(batch).await;
    }
    wait_for_endpoints(&world, 2 * COUNT).await;
    world.adopt("app", &names).await;
    world.wait_healthy().await;
    world
}

pub(crate) async fn pause(world: World) -> World {
    let (node, since) = (world.victim(0), Timestamp::now());
    node.suspend().unwrap();
    sleep(OUTAGE).await;
    let left = wait_for_endpoints(&world, COUNT).await;
    let marks = world.pod_writes(&node, since);
    let marks = Vec::from_iter(marks.iter().filter(|write| write.is_ours));
    assert_eq!(marks.len(), COUNT);
    let [first, last, left] =
        [marks[0].at, marks[COUNT - 1].at, left].map(|at| at.duration_since(since).unsigned_abs());
    eprintln!(
        "{COUNT} replicas were marked from {first:.1?} to {last:.1?}, their slices after {left:.1?}"
    );
    resume(&world, &node, since).await;
    assert!(last <= MARKED_WITHIN, "{last:.1?}");
    world
}

pub(crate) async fn return_during_the_marks(world: World) -> World {
    let (node, since) = (world.victim(0), Timestamp::now());
    let pods = Api::<Pod>::namespaced(world.client.clone(), "default");
    let list = pods.list(&ListParams::default().limit(1)).await.unwrap();
    let version = list.metadata.resource_version.unwrap();
    let changes = pods.watch(&WatchParams::default(), &version).await.unwrap();
    let is_mark = |event: &_| matches!(event, WatchEvent::Modified(pod) if !is_ready(pod));
    let mut marks = pin!(changes.try_filter(|event| std::future::ready(is_mark(event))));
    node.suspend().unwrap();
    marks.next().await.unwrap().unwrap();
    let returned = resume(&world, &node, since).await;
    let writes = world.pod_writes(&node, returned);
    let late = writes.iter().filter(|it| it.is_ours && !is_ready(&it.pod));
    let (late, all) = (late.count(), world.pods_set_to("False", since).len());
    eprintln!("{late} of {all} marks were stored after the host's return");
    assert!(late > 0, "the marks had ended");
    world
}

/// Resumes the host, and checks that its pods are back in time. Returns when it was resumed.
async fn resume(world: &World, node: &Node, since: Timestamp) -> Timestamp {
    // Signalling hundreds of processes takes a while, and the cable is plugged in last.
    node.resume().unwrap();
    let returned = Timestamp::now();
    // The test's own reads must not slow down what it measures.
    sleep(2 * RESTORED_WITHIN).await;
    let restored = wait_restored(world, node, since).await;
    let served = wait_for_endpoints(world, 2 * COUNT).await;
    let [restored, served] =
        [restored, served].map(|at| at.duration_since(returned).unsigned_abs());
    eprintln!(
        "the replicas were back {restored:.1?} after their host, their slices after {served:.1?}"
    );
    assert!(restored <= RESTORED_WITHIN, "{restored:.1?}");
    world.wait_healthy().await;
    returned
}

/// Waits until the Services have this many ready endpoints in all. Returns the time of the last write to a slice.
async fn wait_for_endpoints(world: &World, count: usize) -> Timestamp {
    let are_there = async || {
        sleep(Duration::from_secs(1)).await;
        let endpoints = slices(world, "!=kubernetes").await.into_iter();
        let conditions = endpoints
            .flat_map(|slice| slice.endpoints)
            .filter_map(|it| it.conditions);
        let ready = conditions.filter(|it| it.ready == Some(true)).count();
        ensure!(ready == count, "{ready} are ready");
        Ok(Some(()))
    };
    eventually(5 * SOON, "the endpoints", are_there)
        .await
        .unwrap();
    let writes = world.audit_where(|event| event.resource == "endpointslices" && is_write(event));
    writes.unwrap().pop().unwrap().reached_stage
}
