//! The recipes of the guide "Failover without a BMC", with mock devices.

use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};
use swimlet_e2e::fencing::{self, Bmcs, Kind, Workload, wait_fence};
use swimlet_e2e::{Mode, NAMESPACE, SOON, Setup, World};
use swimlet_policy::Phase;
use swimlet_rig::{Node, eventually};
use tokio::time::Instant;

const GUIDE: &str = include_str!("../../../../docs/operate/without-bmc.md");
/// From a crash to a Ready replacement, at the median.
const FAILOVER_WITHIN: Duration = Duration::from_secs(10);

/// Three workers, so that none fails a third time, which swimlet would mark later.
pub(crate) async fn cluster() -> World {
    let world = World::start(Setup::new(6, 1), Mode::Enforce).await;
    world.install_fencer_with(json!({})).await;
    world
}

fn recipe(name: &str) -> Value {
    recipes().find(|recipe| recipe["name"] == name).unwrap()
}

fn recipes() -> impl Iterator<Item = Value> {
    GUIDE.split("```yaml\n").skip(1).flat_map(|block| {
        serde_saphyr::from_str::<Vec<Value>>(block.split("```").next().unwrap()).unwrap()
    })
}

/// The API server accepts every recipe, and rejects incomplete ones and credentials in a URL. The
/// policies select no node, so the fencer sends no request.
pub(crate) async fn recipes_are_valid(world: World) -> World {
    let try_apply = async |method| {
        let policy = fencing::policy(&["no-such-node"], method, "Observe", "Never");
        world.apply(&policy).await
    };
    for method in recipes() {
        try_apply(method).await.unwrap();
    }
    let with_password = json!("https://admin:secret@plug.invalid");
    for (name, pointer, value, phrase) in [
        ("shelly", "/type", json!("Proxmox"), "proxmox must be set"),
        ("proxmox", "/type", json!("HTTP"), "http must be set"),
        (
            "shelly",
            "/http/targets/0/url",
            with_password.clone(),
            "should match",
        ),
        ("proxmox", "/proxmox/urls/0", with_password, "should match"),
        (
            "proxmox",
            "/proxmox/urls/0",
            json!("http://pve.invalid"),
            "should match",
        ),
    ] {
        let mut method = recipe(name);
        *method.pointer_mut(pointer).unwrap() = value;
        let error = format!("{:#}", try_apply(method).await.unwrap_err());
        assert!(error.contains(phrase), "{error}");
    }
    for (field, phrase) in [
        ("powerOff", "needs powerOff"),
        ("secretName", "needs a secretName"),
    ] {
        let mut method = recipe("shelly");
        method["http"].as_object_mut().unwrap().remove(field);
        let error = format!("{:#}", try_apply(method).await.unwrap_err());
        assert!(error.contains(phrase), "{error}");
    }
    let delete = "delete nodelivenesspolicy workers";
    world.kubectl(delete).await;
    world
}

/// Each worker crashes once with each method, and its device reports off.
pub(crate) async fn crashes(world: World) -> World {
    let workers = Vec::from_iter(world.workers().iter().map(|node| node.name()));
    let host = world.control_plane.add_host("vendors").unwrap();
    let bmcs = Bmcs::start(
        &host,
        8443,
        workers.iter().map(|name| (*name).to_owned()).collect(),
    )
    .await;
    bmcs.start_vendors().await;
    let mut medians = Vec::new();
    bmcs.control_power_during(world.workers(), async {
        for name in ["proxmox", "shelly"] {
            let mut method = recipe(name);
            store_secret(&world, &bmcs.use_vendor_mocks(&mut method)).await;
            let policy = fencing::policy(&workers, method, "Enforce", "Never");
            let check = world.set_policy(&policy).await;
            assert_eq!(check.healthy_devices, 3, "{check:?}");
            let mut times = crash_each(&world, &bmcs, name).await;
            times.sort();
            let median = times[times.len() / 2];
            eprintln!("{name}: crash to a Ready replacement: {times:.1?}, median {median:.1?}");
            medians.push(median);
        }
    })
    .await;
    assert!(
        medians.iter().all(|median| *median <= FAILOVER_WITHIN),
        "{medians:.1?}"
    );
    world
}

async fn store_secret(world: &World, data: &Value) {
    let delete = format!("-n {NAMESPACE} delete secret swimlet-fencing --ignore-not-found");
    world.kubectl(&delete).await;
    let metadata = json!({"name": "swimlet-fencing", "namespace": NAMESPACE});
    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data});
    world.apply(&secret).await.unwrap();
}

async fn crash_each(world: &World, bmcs: &Bmcs, method: &str) -> Vec<Duration> {
    let deploy = async |node: &Node| {
        // Kubernetes' own taints outlast a node's return by some seconds.
        let is_schedulable = async || {
            let spec = world.node(node.name()).await?.spec.unwrap_or_default();
            let mut taints = spec.taints.into_iter().flatten();
            Ok((!taints.any(|taint| taint.key.starts_with("node.kubernetes.io/"))).then_some(()))
        };
        eventually(SOON, "the node to lose its taints", is_schedulable)
            .await
            .unwrap();
        let name = format!("{method}-{}", node.name());
        let nodes = [node.name(), world.nodes[1].name()];
        let workload = Workload::create(world, Kind::StatefulSet, &name, &nodes).await;
        assert_eq!(workload.wait_ready(None).await.1, node.name());
        workload
    };
    let workloads = join_all(world.workers().iter().map(deploy)).await;
    let mut times = Vec::new();
    for (node, workload) in world.workers().iter().zip(workloads) {
        world.wait_healthy().await;
        let crashed = Instant::now();
        bmcs.switch(node, false);
        workload.wait_ready(Some(node)).await;
        times.push(crashed.elapsed());
        let status = wait_fence(&world.client, node.name(), Phase::Released, "").await;
        assert_eq!(
            (status.method.as_deref(), status.power_off_time),
            (Some(method), None)
        );
        workload.handover().unwrap();
        bmcs.switch(node, true);
        world.wait_fence_completed(node).await;
    }
    let delete = "delete statefulsets --all --wait=false";
    world.kubectl(delete).await;
    times
}
