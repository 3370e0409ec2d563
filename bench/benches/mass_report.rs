//! Fails 1,667 of 5,000 Nodes at once, with ten pods each, on a real API server.
//!
//! `just report mass` writes `target/reports/mass.json`: the Kubernetes client's write rate compared
//! with a plain loop of the same requests, and the cost of the Node watch. It enforces no limits.
//!
//! Each pod is a replica, so the first step reads its Service and marks it. The Nodes follow all at once,
//! which is the worst case for their writer.
//!
//! The cluster has the `large` overlay and 500 other clients that watch all Nodes. The leader uses
//! the shipped election timing and is idle for a minute before the failure, so that its API priority
//! level has only the seats of a quiet cluster. `MASS_REPORT_NODES` and `MASS_REPORT_WATCHERS` set
//! other sizes.
//!
//! The watchers receive 833,500 Nodes, which takes a small machine longer than the writes.
//! `MASS_REPORT_FILTERED=1` gives them a label selector that matches nothing. The API server then
//! charges each patch as many seats, but sends no events, which isolates the priority level.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "a benchmark that cannot go on fails"
)]

use std::collections::BTreeMap;
use std::future::ready;
use std::path::PathBuf;
use std::pin::Pin;
use std::process::{Command, ExitCode};
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::{AsyncBufRead, StreamExt, stream};
use http::Request;
use http::header::ACCEPT;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::Client;
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use swimlet_cluster::{Clients, Mode, Source, Timing};
use swimlet_demo::create_service;
use swimlet_judge::{Input, NodeSeen, PodOrder, WriteOutcome};
use swimlet_report::Run;
use swimlet_rig::{ControlPlane, Options, User};
use tokio::task::JoinSet;
use tokio::time::Instant;

use swimlet_fixtures::control_plane::{
    aggregator, apply, base, clients, control_plane, make_pod, metric,
};
use swimlet_fixtures::kube_client::{Running, basis, config, decision, until};

const NODES: usize = 5_000;
/// Other clients that watch all Nodes, as some network plugins do from every node.
const WATCHERS: usize = 500;
/// Six of the API server's periods for lending seats.
const REST: Duration = Duration::from_secs(60);
const PODS_EACH: usize = 10;
/// As a kubelet reports them by default (`nodeStatusMaxImages`).
const IMAGES: usize = 50;
/// The number of concurrent requests, in both the baseline loop and swimlet's writer.
const AT_ONCE: usize = 16;
/// Names the kubeconfig for the process that only watches.
const WATCH: &str = "MASS_REPORT_WATCH";
/// If set, the other watchers select no Node.
const FILTERED: &str = "MASS_REPORT_FILTERED";

fn main() -> ExitCode {
    let runtime = tokio::runtime::Runtime::new().expect("a tokio runtime");
    if let Some(path) = std::env::var_os(WATCH) {
        println!("{}", runtime.block_on(watch_alone(path.into())));
        return ExitCode::SUCCESS;
    }
    let figures = runtime.block_on(measure());
    let (name, command) = if is_filtered() {
        ("mass-filtered", "MASS_REPORT_FILTERED=1 just report mass")
    } else {
        ("mass", "just report mass")
    };
    Run::new(name, command, &figures).finish(&[])
}

fn is_filtered() -> bool {
    std::env::var_os(FILTERED).is_some()
}

/// Returns the number in this environment variable, or the default.
fn size(variable: &str, default: usize) -> usize {
    std::env::var(variable).map_or(default, |text| {
        let number = text.parse();
        number.unwrap_or_else(|error| panic!("{variable}={text}: {error}"))
    })
}

fn nodes() -> usize {
    let nodes = size("MASS_REPORT_NODES", NODES);
    assert!(nodes >= 3, "MASS_REPORT_NODES must be at least 3");
    nodes
}

async fn measure() -> Value {
    let (nodes, watchers) = (nodes(), size("MASS_REPORT_WATCHERS", WATCHERS));
    let cluster = control_plane().await;
    apply(&cluster, "-k", &base().join("../overlays/large")).await;
    let admin = cluster.client(&User::Admin).await.unwrap();
    let names: Vec<String> = (0..nodes).map(|index| format!("node-{index:04}")).collect();
    // One zone of three.
    let fell = nodes.div_ceil(3);
    let (fallen, others) = names.split_at(fell);
    side_by_side(&names, async |name| make_node(&admin, name).await).await;
    let apps = Vec::from_iter((0..PODS_EACH).map(|index| format!("web-{index}")));
    let pods = fallen
        .iter()
        .flat_map(|node| apps.iter().map(move |app| (node, app)));
    let pods = Vec::from_iter(pods);
    side_by_side(&pods, async |(node, app)| {
        make_replica(&admin, node, app).await
    })
    .await;
    for app in &apps {
        // The endpoints on the other Nodes need no pods.
        let selector = json!({ "app": app });
        (create_service(admin.clone(), app, &selector, &names).await).unwrap();
    }
    println!("created {nodes} Nodes and {} pods", pods.len());

    let watches = watch_nodes(&admin, watchers).await;
    // First, because the API server remembers a priority level's demand for minutes.
    let measured = fall(&cluster, fallen).await;
    let ours = cluster.client(&aggregator()).await.unwrap();
    let bare = bare_loop(&ours, &others[..fell]).await;
    drop(watches);
    let watching = watched_by_a_process(&cluster).await;
    let (bare, written) = (rate(fell, bare), rate(fell, measured.nodes));
    json!({
        "nodes": nodes,
        "fell": fell,
        "other_watchers": watchers,
        "watchers_charged": measured.watchers_charged,
        "rest_s": REST.as_secs(),
        "seats_at_rest": measured.seats,
        "queued_for_seats_s": measured.queued_s,
        "leadership_lost": measured.leadership_lost,
        "pods_each": PODS_EACH,
        "all_nodes_written_ms": measured.nodes.as_millis() as u64,
        "nodes_per_second": written,
        "bare_loop_nodes_per_second": bare,
        "of_the_bare_loop": written / bare,
        "all_pods_marked_ms": measured.pods.as_millis() as u64,
        "pods_per_second": rate(pods.len(), measured.pods),
        "in_tree": in_tree().await,
        "watching": watching,
    })
}

/// Measures how fast the node lifecycle controller marks the pods of Nodes that it detects as failed itself. Uses
/// few Nodes, because the controller is limited to 20 requests per second in total.
async fn in_tree() -> Value {
    const SILENT: usize = 60;
    let options = Options::machine().node_controllers();
    let cluster = ControlPlane::start(options).await.unwrap();
    let admin = cluster.client(&User::Admin).await.unwrap();
    let names: Vec<String> = (0..SILENT).map(|index| format!("node-{index}")).collect();
    // These Nodes send no heartbeats after their creation.
    side_by_side(&names, async |name| {
        make_node(&admin, name).await;
        for pod in 0..PODS_EACH {
            make_pod(&admin, name, &format!("{name}-{pod}"), Some("True")).await;
        }
    })
    .await;
    let marked = || {
        let events = cluster.audit().unwrap().into_iter();
        // Only the controller uses `update` on pod status; this benchmark uses patches.
        let marked = events.filter(|event| {
            (event.resource.as_str(), event.subresource.as_str()) == ("pods", "status")
                && event.verb == "update"
                && event.code < 300
        });
        marked.map(|event| event.received).collect::<Vec<_>>()
    };
    until("the controller has marked all pods", async || {
        marked().len() >= SILENT * PODS_EACH
    })
    .await;
    let times = marked();
    let (first, last) = (times.iter().min().unwrap(), times.iter().max().unwrap());
    let took = last.duration_since(*first).unsigned_abs();
    json!({ "nodes": SILENT, "pods": times.len(), "pods_per_second": rate(times.len(), took) })
}

/// Opens this many watches of all Nodes, in protobuf as client-go does, and discards the events.
/// The watches end when the set is dropped.
async fn watch_nodes(admin: &Client, watchers: usize) -> JoinSet<()> {
    let mut watches = JoinSet::new();
    for _ in 0..watchers {
        let mut events = open_watch(admin).await;
        let admin = admin.clone();
        watches.spawn(async move {
            loop {
                // The server closes a watch that falls behind.
                let _ = futures::io::copy_buf(events, &mut futures::io::sink()).await;
                events = open_watch(&admin).await;
            }
        });
    }
    watches
}

async fn open_watch(admin: &Client) -> Pin<Box<dyn AsyncBufRead + Send>> {
    let nodes: Api<Node> = Api::all(admin.clone());
    let list = nodes.list_metadata(&ListParams::default().limit(1)).await;
    let version = list.unwrap().metadata.resource_version.unwrap();
    let mut path = format!("/api/v1/nodes?watch=1&resourceVersion={version}");
    if is_filtered() {
        path.push_str("&labelSelector=no-such-label");
    }
    let request = Request::get(path);
    let request = request.header(ACCEPT, "application/vnd.kubernetes.protobuf");
    let events = admin.request_stream(request.body(Vec::new()).unwrap());
    Box::pin(events.await.unwrap())
}

/// The measurements of a zone failure.
struct Fell {
    /// The time from the decisions until the last Node is marked.
    nodes: Duration,
    /// The time from the first step's orders until the last pod is marked.
    pods: Duration,
    /// The seats of swimlet's priority level just before the failure.
    seats: f64,
    /// The watchers for which the API server charged each patch.
    watchers_charged: f64,
    /// The total time that swimlet's requests waited for seats.
    queued_s: f64,
    /// How often the leader lost its Lease, from the start of the idle period until the last Node was marked.
    leadership_lost: usize,
}

/// Idles, and then orders the first step for all these Nodes at once, as the judge does when a zone fails. Then it
/// submits their decisions.
async fn fall(cluster: &ControlPlane, names: &[String]) -> Fell {
    let admin = cluster.client(&User::Admin).await.unwrap();
    let mut config = config("agg-0", Mode::Enforce);
    config.election.timing = Timing::DEFAULT;
    let mut kube = Running::with_selectors(
        clients(cluster).await,
        config,
        swimlet_cluster::Deadlines::DEFAULT,
        swimlet_cluster::PodSelectors::shipped(),
    );
    let seen = all_nodes(&mut kube).await;
    kube.leads().await;
    // Discard the inputs from before the election.
    while kube.inputs.try_recv().is_ok() {}
    let mut leadership_lost = losses_during(&mut kube, tokio::time::sleep(REST)).await;
    let seats = r#"apiserver_flowcontrol_current_limit_seats{priority_level="swimlet"}"#;
    let seats = metric(&admin, seats).await;

    let began = Instant::now();
    leadership_lost += mark_replicas(&mut kube, names.iter().map(|name| &seen[name])).await;
    let (pods, began) = (began.elapsed(), Instant::now());
    for name in names {
        kube.decide(decision(&seen[name]));
    }
    let mut left = names.len();
    while left > 0 {
        let pick = |input| match input {
            Input::Written { node, outcome, .. } => Some((node.name, outcome)),
            Input::Leadership(false) => {
                leadership_lost += 1;
                None
            }
            _ => None,
        };
        match kube.next("an outcome", pick).await {
            (_, WriteOutcome::Written) => left -= 1,
            // The write waited too long. Decide again, as the judge would after checking the node again.
            (name, WriteOutcome::Superseded | WriteOutcome::Late | WriteOutcome::Failed) => {
                kube.decide(decision(&seen[name.as_str()]));
            }
            (name, other) => panic!("{name}: {other:?}"),
        }
    }
    let nodes = began.elapsed();
    println!("{} Nodes are marked after {nodes:.1?}", names.len());
    let charged = r#"apiserver_flowcontrol_watch_count_samples_sum{flow_schema="swimlet","#;
    let watchers_charged = metric(&admin, charged).await / names.len() as f64;
    kube.stopped().await.unwrap();
    let queued = "apiserver_flowcontrol_request_wait_duration_seconds_sum";
    let queued = format!(r#"{queued}{{execute="true",flow_schema="swimlet","#);
    Fell {
        nodes,
        pods,
        seats,
        watchers_charged,
        queued_s: metric(&admin, &queued).await,
        leadership_lost,
    }
}

/// Runs the first step on these nodes, and counts the losses of leadership.
async fn mark_replicas(kube: &mut Running, nodes: impl Iterator<Item = &NodeSeen>) -> usize {
    let (stats, mut all) = (kube.handle.stats().pods.clone(), 0);
    for seen in nodes {
        kube.order_with(&seen.node, PodOrder::MarkReplicas, basis(seen));
        all += PODS_EACH as u64;
    }
    let marked = until("all pods are marked", async || {
        stats.marked.load(Ordering::Relaxed) >= all
    });
    losses_during(kube, marked).await
}

/// Reads the judge's inputs until `work` ends, and counts the losses of leadership.
async fn losses_during(kube: &mut Running, work: impl Future<Output = ()>) -> usize {
    let inputs = stream::poll_fn(|context| kube.inputs.poll_recv(context));
    let losses = inputs.filter(|input| ready(*input == Input::Leadership(false)));
    losses.take_until(work).count().await
}

async fn all_nodes(kube: &mut Running) -> BTreeMap<String, NodeSeen> {
    let mut all = BTreeMap::new();
    let nodes = nodes();
    while all.len() < nodes {
        let pick = |input| match input {
            Input::Node(seen) => Some(seen),
            _ => None,
        };
        let seen = kube.next("every Node", pick).await;
        all.insert(seen.node.name.to_string(), seen);
    }
    all
}

/// The baseline: only a live read and the resulting patch for each Node.
async fn bare_loop(client: &Client, names: &[String]) -> Duration {
    let nodes: Api<Node> = Api::all(client.clone());
    let began = Instant::now();
    side_by_side(names, async |name| {
        let node = nodes.get(name).await.unwrap();
        let now = Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
        let patch = json!({
            "metadata": {
                "uid": node.metadata.uid,
                "resourceVersion": node.metadata.resource_version,
            },
            "status": {"conditions": [{
                "type": "Ready",
                "status": "Unknown",
                "reason": "NodeUnreachableFromPeers",
                "message": "a bare loop",
                "lastTransitionTime": now,
            }]},
        });
        let params = PatchParams::default();
        let patch = Patch::Strategic(patch);
        nodes.patch_status(name, &params, &patch).await.unwrap();
    })
    .await;
    began.elapsed()
}

/// Watches the same Nodes in a separate process, and returns that process's resource use.
async fn watched_by_a_process(cluster: &ControlPlane) -> Value {
    let kubeconfig = cluster.kubeconfig(&aggregator()).await.unwrap();
    let told = tokio::task::spawn_blocking(move || {
        let program = std::env::current_exe().unwrap();
        Command::new(program).env(WATCH, kubeconfig).output()
    });
    let told = told.await.unwrap().unwrap();
    assert!(told.status.success(), "{told:?}");
    serde_json::from_slice(&told.stdout).unwrap()
}

async fn watch_alone(path: PathBuf) -> Value {
    let source = Source::Kubeconfig {
        path,
        context: None,
    };
    let clients = Clients::connect(&source).await.unwrap();
    let mut kube = Running::with_clients(clients, config("agg-1", Mode::Observe));
    let seen = all_nodes(&mut kube).await;
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let kib = |field: &str| {
        let line = status.lines().find(|line| line.starts_with(field)).unwrap();
        let value = line.split_whitespace().nth(1).unwrap();
        value.parse::<u64>().unwrap()
    };
    json!({
        "nodes": seen.len(),
        "resident_mib": kib("VmRSS") / 1_024,
        "most_resident_mib": kib("VmHWM") / 1_024,
    })
}

/// A Node of real size: 50 images with two names each, and a kubelet's conditions.
async fn make_node(admin: &Client, name: &str) {
    let nodes: Api<Node> = Api::all(admin.clone());
    let node = json!({
        "metadata": {"name": name, "labels": {"topology.kubernetes.io/zone": "z1"}},
    });
    let node = serde_json::from_value(node).unwrap();
    nodes.create(&PostParams::default(), &node).await.unwrap();
    let time = "2026-01-02T03:04:05Z";
    let condition = |kind: &str, status: &str| {
        json!({"type": kind, "status": status, "reason": "AsItIs", "message": "as it is",
               "lastHeartbeatTime": time, "lastTransitionTime": time})
    };
    let image = |index: usize| {
        let name = format!("registry.example/platform/some-team/some-service-{index}");
        let digest = format!("{index:064x}");
        json!({"names": [format!("{name}@sha256:{digest}"), format!("{name}:v1.2.{index}")],
               "sizeBytes": 100_000_000 + index})
    };
    let status = json!({"status": {
        "conditions": [
            condition("MemoryPressure", "False"),
            condition("DiskPressure", "False"),
            condition("PIDPressure", "False"),
            condition("Ready", "True"),
        ],
        "addresses": [{"type": "InternalIP", "address": "10.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
        "images": (0..IMAGES).map(image).collect::<Vec<_>>(),
    }});
    let params = PatchParams::default();
    let status = Patch::Strategic(status);
    nodes.patch_status(name, &params, &status).await.unwrap();
}

/// Creates a Ready pod of the ReplicaSet `app`.
async fn make_replica(admin: &Client, node: &str, app: &str) {
    let name = format!("{app}-{node}");
    make_pod(admin, node, &name, Some("True")).await;
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": app, "uid": app, "controller": true});
    let patch =
        Patch::Merge(json!({"metadata": {"labels": {"app": app}, "ownerReferences": [owner]}}));
    let pods = Api::<Pod>::default_namespaced(admin.clone());
    (pods.patch(&name, &PatchParams::default(), &patch).await).unwrap();
}

async fn side_by_side<'a, T>(items: &'a [T], work: impl AsyncFn(&'a T)) {
    stream::iter(items)
        .for_each_concurrent(AT_ONCE, |item| work(item))
        .await;
}

#[allow(clippy::cast_precision_loss, reason = "some thousands")]
fn rate(count: usize, took: Duration) -> f64 {
    count as f64 / took.as_secs_f64()
}
