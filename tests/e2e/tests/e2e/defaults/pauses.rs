//! Pauses that Kubernetes alone ignores, on hosts with the workloads that a mark would damage for good.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::ensure;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use serde_json::{Value, json};
use swimlet_e2e::fencing::on_hosts;
use swimlet_e2e::{MarkCounter, SOON, World, is_ready, ready_of};
use swimlet_rig::{BUSYBOX_IMAGE, Node, eventually};
use tokio::time::Instant;

use super::{MARKED_BY, pause};
use crate::mark_delay::wait_for_renewal;

/// One for each worker. The longest is last, so that little of its delay is left to wait for.
const PAUSES_S: [u64; 3] = [8, 20, 33];
const BACK_WITHIN: Duration = Duration::from_secs(2);
/// The workloads whose pods are replicas. The others are `stuck`, `database` and `only-NODE`.
const REPLICATED: [&str; 3] = ["web", "rook", "current"];

pub(crate) async fn do_no_damage(world: World) -> World {
    deploy(&world).await;
    wait_for_hints(&world).await;
    let (marks, before) = (MarkCounter::start(&world), lasting_state(&world).await);
    let (mut returns, mut began) = (Vec::new(), Instant::now());
    for (node, lasts) in world.workers().iter().zip(PAUSES_S) {
        let replicas = replicas_on(&world, node).await;
        // Otherwise Kubernetes itself may mark the Node before the kubelet has reconnected.
        wait_for_renewal(&world, node).await;
        let since = Timestamp::now();
        began = Instant::now();
        let trial = pause(&world, node, Duration::from_secs(lasts), async || ()).await;
        let after_ready = time_since_ready(&world, node, since).await;
        let hints = wait_for_hints(&world).await;
        eprintln!(
            "a pause of {lasts} s: the replica left after {:.1?}, was back {:.1?} after its host, \
             and had zone hints {hints:.1?} later",
            trial.left, trial.returned
        );
        assert_eq!(world.pods_set_to("False", since), replicas);
        returns.push(after_ready.map_or(trial.returned, |it| it.min(trial.returned)));
    }
    let delay_left = MARKED_BY.saturating_sub(began.elapsed());
    let paused = Vec::from_iter(world.workers().iter().map(|node| (node.name(), 0)));
    marks.assert_at_most_for(&world, delay_left, &paused).await;
    let longest_paused = &world.workers()[PAUSES_S.len() - 1];
    let mut after = state_once_ready(&world, longest_paused, &before).await;
    // Only its kubelet can have changed it, since swimlet has marked no Node.
    let key = format!("Node {}", longest_paused.name());
    after.get_mut(&key).unwrap()[2] = before[&key][2].clone();
    assert_eq!(after, before);
    assert!(
        returns.iter().all(|took| *took <= BACK_WITHIN),
        "{returns:?}"
    );
    world
        .kubectl("delete daemonsets,deployments,statefulsets --all --wait=false")
        .await;
    world
}

/// The time since the Node became Ready again, if its kubelet has reported `Ready=False` since then. Kubernetes marks
/// the pods of such a Node itself, so swimlet restores none.
async fn time_since_ready(world: &World, node: &Node, since: Timestamp) -> Option<Duration> {
    let (now, ready) = (
        Timestamp::now(),
        world.ready_condition(node.name()).await.unwrap(),
    );
    // The API cuts off the fraction of a second.
    let changed_by = ready.last_transition_time?.0 + Duration::from_secs(1);
    (ready.status == "True" && changed_by > since).then(|| {
        now.duration_since(changed_by)
            .try_into()
            .unwrap_or_default()
    })
}

/// After a pause of over 30 s, a kubelet may run its status loop before its check of the container runtime. It then
/// reports `Ready=False` until its next loop, with or without swimlet.
async fn state_once_ready(
    world: &World,
    node: &Node,
    before: &BTreeMap<String, Value>,
) -> BTreeMap<String, Value> {
    let key = format!("Node {}", node.name());
    let is_ready_and_untainted = async || {
        let state = lasting_state(world).await;
        let (now, then) = (&state[&key], &before[&key]);
        ensure!(now[0] == then[0] && now[1] == then[1], "{now}");
        Ok(Some(state))
    };
    eventually(SOON, "the kubelet's report", is_ready_and_untainted)
        .await
        .unwrap()
}

/// Puts a pod of each workload on every worker.
async fn deploy(world: &World) {
    let workers = Vec::from_iter(world.workers().iter().map(|node| node.name()));
    let mut rook = workload("Deployment", "rook", &workers);
    rook["spec"]["template"]["spec"]["tolerations"] = json!([{"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 5}]);
    let mut database = workload("StatefulSet", "database", &workers);
    database["spec"]["serviceName"] = json!("database");
    let mut headless = service("database");
    headless["spec"]["clusterIP"] = json!("None");
    let mut items = vec![rook, database, headless];
    items.extend(["stuck", "current"].map(|name| workload("DaemonSet", name, &workers)));
    items.extend(["rook", "stuck", "current"].map(service));
    for worker in &workers {
        let name = format!("only-{worker}");
        items.extend([workload("Deployment", &name, &[worker]), service(&name)]);
    }
    world.apply_all(&items).await;
    world
        .kubectl("annotate service web service.kubernetes.io/topology-mode=Auto")
        .await;
    let running = 6 * workers.len();
    wait_for_pods(world, running, 0).await;

    // The pod on a further node uses up `maxUnavailable`, so every worker keeps its outdated one.
    let hosts = [&workers[..], &[world.nodes[0].name()]].concat();
    let mut stuck = workload("DaemonSet", "stuck", &hosts);
    stuck["spec"]["template"]["spec"]["containers"][0]["image"] = json!("localhost:1/missing:1");
    world.apply(&stuck).await.unwrap();
    wait_for_pods(world, running, 1).await;
}

/// A workload with one pod on each of `hosts`.
pub(crate) fn workload(kind: &str, name: &str, hosts: &[&str]) -> Value {
    let (labels, mut affinity) = (json!({"app": name}), on_hosts("In", hosts));
    affinity["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] = json!([{"labelSelector": {"matchLabels": labels}, "topologyKey": "kubernetes.io/hostname"}]);
    let pod = json!({"metadata": {"labels": labels}, "spec": {
        "affinity": affinity, "terminationGracePeriodSeconds": 1,
        "containers": [{"name": "c", "image": BUSYBOX_IMAGE, "command": ["/bin/busybox", "httpd", "-f"]}],
    }});
    let mut spec = json!({"selector": {"matchLabels": labels}, "template": pod});
    if kind != "DaemonSet" {
        spec["replicas"] = json!(hosts.len());
    }
    json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

pub(crate) fn service(name: &str) -> Value {
    let spec = json!({"selector": {"app": name}, "ports": [{"port": 80}]});
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec})
}

pub(crate) async fn pods(world: &World, params: &ListParams) -> Vec<Pod> {
    let pods = Api::<Pod>::namespaced(world.client.clone(), "default");
    pods.list(params).await.unwrap().items
}

pub(crate) async fn wait_for_pods(world: &World, ready: usize, unready: usize) {
    let are_there = async || {
        let all = pods(world, &ListParams::default()).await;
        let found = (all.iter().filter(|pod| is_ready(pod)).count(), all.len());
        ensure!(found == (ready, ready + unready), "{found:?}");
        Ok(Some(()))
    };
    eventually(2 * SOON, "the workloads' pods", are_there)
        .await
        .unwrap();
}

async fn replicas_on(world: &World, node: &Node) -> BTreeSet<String> {
    let params = ListParams::default()
        .labels(&format!("app in ({})", REPLICATED.join(",")))
        .fields(&format!("spec.nodeName={}", node.name()));
    let replicas = pods(world, &params).await;
    assert_eq!(replicas.len(), REPLICATED.len());
    replicas.iter().map(ResourceExt::name_any).collect()
}

pub(crate) async fn slices(world: &World, service_is: &str) -> Vec<EndpointSlice> {
    let slices = Api::<EndpointSlice>::namespaced(world.client.clone(), "default");
    let params = ListParams::default().labels(&format!("kubernetes.io/service-name{service_is}"));
    slices.list(&params).await.unwrap().items
}

/// Waits until each endpoint of `web` has a zone hint, and returns how long that took.
async fn wait_for_hints(world: &World) -> Duration {
    let began = Instant::now();
    let have_hints = async || {
        let slices = slices(world, "=web").await;
        let endpoints = slices.iter().flat_map(|slice| &slice.endpoints);
        let hinted = endpoints.filter(|endpoint| endpoint.hints.is_some());
        ensure!(hinted.count() == world.workers().len(), "{slices:?}");
        Ok(Some(()))
    };
    eventually(SOON, "the zone hints", have_hints)
        .await
        .unwrap();
    began.elapsed()
}

/// What Kubernetes alone would leave as it is: the Nodes, the pods, and the endpoints of all that are no replicas.
async fn lasting_state(world: &World) -> BTreeMap<String, Value> {
    let mut state = BTreeMap::new();
    for node in &world.nodes {
        let node = world.node(node.name()).await.unwrap();
        let ready = ready_of(&node).unwrap();
        let facts = json!([node.spec, ready.status, ready.last_transition_time]);
        state.insert(format!("Node {}", node.name_any()), facts);
    }
    let all = Api::<Pod>::all(world.client.clone());
    for pod in all.list(&ListParams::default()).await.unwrap() {
        let facts = json!([pod.uid(), pod.metadata.deletion_timestamp, is_ready(&pod)]);
        state.insert(format!("Pod {}", pod.name_any()), facts);
    }
    // The unready pod of `stuck` joins its slice at any time.
    for slice in slices(world, &format!(" notin (stuck,{})", REPLICATED.join(","))).await {
        // The generation also shows a change that was undone.
        let facts = json!([slice.metadata.generation, slice.endpoints]);
        state.insert(format!("EndpointSlice {}", slice.name_any()), facts);
    }
    state
}
