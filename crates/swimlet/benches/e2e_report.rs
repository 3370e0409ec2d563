//! Ten and more deaths on real kubelets, swimlet beside the in-tree detection, in one run.
//!
//! `just e2e-report` runs it and leaves `target/reports/e2e.json` with the machine's
//! facts. It measures and does not judge: the machine may be busy.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "a test that cannot go on fails"
)]

#[allow(dead_code, reason = "the world is shared with the end-to-end tests")]
#[path = "../tests/e2e/world.rs"]
mod world;

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, ListParams};
use serde_json::{Value, json};
use swimlet_rig::Node;
use tokio::time::{Instant, sleep};

use world::{Mode, Placing, World};

/// Kubelets, each of which dies once.
const NODES: usize = 12;
/// Between two looks at the API server. With the requests of one it is the resolution of every figure.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// In-tree detection takes up to 60 s after the last heartbeat.
const PATIENCE: Duration = Duration::from_secs(120);
/// Between two deaths of the in-tree round, so that they fall into different phases of its pass.
const STAGGER: Duration = Duration::from_millis(1_700);

/// What follows a death, as the report names it.
const STAGES: [&str; 4] = ["unknown", "tainted", "pod_not_ready", "endpoint_gone"];

/// How long after a death each of these was seen.
type Seen = [Option<Duration>; STAGES.len()];

fn main() {
    let runtime = tokio::runtime::Runtime::new().expect("a tokio runtime");
    let figures = runtime.block_on(async {
        let in_tree = in_tree().await;
        let swimlet = swimlet().await;
        json!({
            "kubernetes": "1.37.2",
            "kubelets": NODES,
            "in_tree": figures(&in_tree),
            "with_swimlet": figures(&swimlet),
        })
    });
    let path = swimlet_report::write("e2e", "just e2e-report", &figures);
    println!("{figures:#}\n{}", path.expect("a report").display());
}

/// The same deaths without swimlet, a little apart.
async fn in_tree() -> Vec<Seen> {
    let world = World::start_nodes(Mode::Enforce, NODES, Placing::Apart).await;
    serve_all(&world).await;
    let mut killed = Vec::new();
    for node in world.nodes.clone() {
        world.kill(&node);
        killed.push((node, Instant::now()));
        sleep(STAGGER).await;
    }
    watch(&world, &killed).await
}

/// One death after the other, each node once.
async fn swimlet() -> Vec<Seen> {
    let mut world = World::start(Mode::Enforce, NODES, Placing::Apart).await;
    serve_all(&world).await;
    let mut all = Vec::new();
    for (index, node) in world.nodes.clone().into_iter().enumerate() {
        let at = Instant::now();
        world.kill(&node);
        let seen = watch(&world, &[(node.clone(), at)]).await;
        println!("death {} of {NODES}: {seen:?}", index + 1);
        all.extend(seen);
        world.revive(&node).await;
    }
    let others = world
        .writes()
        .into_iter()
        .filter(|write| write.resource == "nodes")
        .count();
    assert_eq!(others, NODES, "each node was to be written once");
    all
}

async fn serve_all(world: &World) {
    for node in &world.nodes {
        world.serve(node.name(), &app(node)).await;
    }
}

async fn watch(world: &World, killed: &[(Node, Instant)]) -> Vec<Seen> {
    let mut seen = vec![Seen::default(); killed.len()];
    let deadline = Instant::now() + PATIENCE;
    while seen.iter().flatten().any(Option::is_none) && Instant::now() < deadline {
        let serving = serving(world).await;
        for (seen, (node, at)) in seen.iter_mut().zip(killed) {
            if !seen.contains(&None) {
                continue;
            }
            for (when, is_reached) in seen.iter_mut().zip(stages(world, node, &serving).await) {
                *when = when.or(is_reached.then(|| at.elapsed()));
            }
        }
        sleep(LOOK_EVERY).await;
    }
    seen
}

/// Which of the [`STAGES`] a node has reached.
async fn stages(
    world: &World,
    node: &Node,
    serving: &BTreeMap<String, bool>,
) -> [bool; STAGES.len()] {
    let ready = world.ready(node.name()).await;
    if !ready.is_ok_and(|ready| ready.status == "Unknown") {
        // All else follows from it, and to ask would keep the API server busy.
        return Default::default();
    }
    let taints = world.unreachable_taints(node.name()).await;
    let pod = world.pod_is_ready(&app(node)).await;
    [
        true,
        taints.is_ok_and(|taints| !taints.is_empty()),
        pod.is_ok_and(|is_ready| !is_ready),
        serving.get(&app(node)) == Some(&false),
    ]
}

/// Whether each Service has a ready endpoint.
async fn serving(world: &World) -> BTreeMap<String, bool> {
    let slices = Api::<EndpointSlice>::namespaced(world.client.clone(), "default");
    let Ok(slices) = slices.list(&ListParams::default()).await else {
        return BTreeMap::new();
    };
    let of = |slice: EndpointSlice| {
        let labels = slice.metadata.labels.unwrap_or_default();
        let app = labels.get("kubernetes.io/service-name")?.clone();
        let ready = |c: &k8s_openapi::api::discovery::v1::EndpointConditions| c.ready == Some(true);
        let mut endpoints = slice.endpoints.iter();
        Some((
            app,
            endpoints.any(|e| e.conditions.as_ref().is_some_and(ready)),
        ))
    };
    slices.items.into_iter().filter_map(of).collect()
}

fn app(node: &Node) -> String {
    format!("web-{}", node.name())
}

fn figures(seen: &[Seen]) -> Value {
    let mut figures = json!({ "deaths": seen.len() });
    for (index, stage) in STAGES.iter().enumerate() {
        figures[format!("crash_to_{stage}_ms")] = figure(seen.iter().map(|seen| seen[index]));
    }
    figures
}

fn figure(durations: impl Iterator<Item = Option<Duration>>) -> Value {
    let mut missing = 0;
    let mut ms: Vec<_> = durations
        .filter_map(|duration| {
            missing += usize::from(duration.is_none());
            duration.map(|d| d.as_millis() as u64)
        })
        .collect();
    ms.sort_unstable();
    json!({ "p50": ms.get(ms.len() / 2), "max": ms.last(), "all": ms, "never": missing })
}
