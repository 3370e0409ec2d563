//! What a leader's reads of 150,000 endpoints cost, however they are spread over Services.
//!
//! ```sh
//! cargo test --workspace --test contract memory -- --ignored --test-threads=1
//! ```
//!
//! Eight nodes fail together. Each has a pod in every namespace, and every Service there selects it, so all endpoints
//! are read. One is a control-plane node, so the endpoint marker reads them too. The leader is a process of its own.

#![allow(clippy::print_stdout, reason = "the figures are the result")]

use std::net::Ipv4Addr;
use std::process::Command;

use kube::{Client, Config};
use serde_json::{Value, json};
use swimlet_fake_api::Verb;
use swimlet_fixtures::kube_client::{Running, config, until};
use swimlet_judge::PodOrder;
use swimlet_kube_io::{Mode, NODES_AT_ONCE};

use crate::server::Server;
use crate::support::{our_requests, value};

/// In the leader's process, this variable has the API server's URL and the number of pods to mark.
pub(crate) const LEADER: &str = "SWIMLET_MEMORY_LEADER";
const ENDPOINTS: usize = 150_000;
/// The most for the default size. Its request leaves less room than that of `large`.
const NODES: usize = 1_000;
/// The EndpointSlice controller's default.
const ENDPOINTS_PER_SLICE: usize = 100;
/// A quarter of what an aggregator of the default size requests.
const GROWTH_MAX_MIB: u64 = 32;

pub(crate) async fn one_service(server: Server) {
    measure(server, 1, 1).await;
}

pub(crate) async fn thirty_services(server: Server) {
    measure(server, 30, 1).await;
}

pub(crate) async fn ten_thousand_services(server: Server) {
    measure(server, 100, 100).await;
}

async fn measure(server: Server, namespaces: usize, services_each: usize) {
    let client = server.client().unwrap();
    for index in 0..NODES {
        let labels = (index == 0).then(|| json!({"node-role.kubernetes.io/control-plane": ""}));
        let node = json!({
            "metadata": {"name": node_name(index), "labels": labels},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]},
        });
        send(&client, "POST", "/api/v1/nodes", &node).await;
    }
    for index in 0..namespaces {
        let name = format!("team-{index}");
        fill_namespace(&client, &name, services_each, ENDPOINTS / namespaces).await;
    }
    let mut leader = Command::new(std::env::current_exe().unwrap());
    leader.env(LEADER, format!("{} {namespaces}", server.url()));
    // As in the image.
    leader.env("MIMALLOC_ALLOW_THP", "0");
    let output = tokio::task::spawn_blocking(move || leader.output());
    let output = output.await.unwrap().unwrap();
    assert!(output.status.success(), "{output:?}");
    let [before, peak, after]: [u64; 3] = serde_json::from_slice(&output.stdout).unwrap();
    let lists =
        ["services", "endpointslices"].map(|it| our_requests(&server, it, "", Verb::List).len());
    println!(
        "{before} MiB before, {peak} at the peak and {after} at the end; {} lists of Services and {} of slices",
        lists[0], lists[1],
    );
    assert!(peak - before <= GROWTH_MAX_MIB);
}

/// Runs the first step on the failed nodes, and prints its memory in MiB before, at the peak and at the end.
pub(crate) async fn lead(task: &str) {
    let (url, namespaces) = task.split_once(' ').unwrap();
    let namespaces: u64 = namespaces.parse().unwrap();
    let kubeconfig = Config::new(url.parse().unwrap());
    let mut kube = Running::start(kubeconfig, config("agg-0", Mode::Enforce));
    for index in 0..NODES {
        kube.last_seen(&node_name(index)).await;
    }
    kube.leads().await;
    // This resets the peak.
    std::fs::write("/proc/self/clear_refs", "5").unwrap();
    let before = resident_mib("VmRSS");
    for index in 0..NODES_AT_ONCE {
        kube.order(&node_name(index), PodOrder::MarkReplicas);
    }
    until("the pods and endpoints are marked", async || {
        value(&kube.handle.stats().pods.marked) == namespaces * NODES_AT_ONCE as u64
            && kube.handle.endpoints_marked() == namespaces
    })
    .await;
    let (after, peak) = (resident_mib("VmRSS"), resident_mib("VmHWM"));
    println!("{}", json!([before, peak, after]));
}

/// Leaves out the executable's pages, of which a debug build has many.
fn resident_mib(field: &str) -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let kib = |field: &str| -> u64 {
        let line = status.lines().find(|line| line.starts_with(field)).unwrap();
        line.split_whitespace().nth(1).unwrap().parse().unwrap()
    };
    (kib(field) - kib("RssFile")) / 1_024
}

fn node_name(index: usize) -> String {
    format!("worker-{:04}.region-1.compute.internal", index % NODES)
}

async fn fill_namespace(client: &Client, namespace: &str, services: usize, endpoints: usize) {
    let object = json!({"metadata": {"name": namespace}});
    send(client, "POST", "/api/v1/namespaces", &object).await;
    let mut uids = Vec::new();
    for index in 0..NODES_AT_ONCE {
        uids.push(create_pod(client, namespace, index).await);
    }
    let mut indexes = 0..;
    for service in 0..services {
        let name = format!("web-{service}");
        let spec = json!({"selector": {"app": "web"}, "ports": [{"name": "http", "port": 80}]});
        let object = json!({"metadata": {"name": name}, "spec": spec});
        let path = format!("/api/v1/namespaces/{namespace}/services");
        send(client, "POST", &path, &object).await;
        let indexes = Vec::from_iter(indexes.by_ref().take(endpoints / services));
        for indexes in indexes.chunks(ENDPOINTS_PER_SLICE) {
            let endpoints = (indexes.iter()).map(|it| endpoint(namespace, *it, uids.get(*it)));
            let slice = json!({
                "metadata": {"name": format!("{name}-{}", indexes[0]), "labels": {
                    "endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io",
                    "kubernetes.io/service-name": name,
                }},
                "addressType": "IPv4",
                "ports": [{"name": "http", "port": 8080, "protocol": "TCP"}],
                "endpoints": Value::from_iter(endpoints),
            });
            let path = format!("/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices");
            send(client, "POST", &path, &slice).await;
        }
    }
}

/// Creates a Ready pod on the node of this index, and returns its UID.
async fn create_pod(client: &Client, namespace: &str, index: usize) -> Value {
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "u", "controller": true});
    let (path, name) = (
        format!("/api/v1/namespaces/{namespace}/pods"),
        pod_name(index),
    );
    let pod = json!({
        "metadata": {"name": name, "labels": {"app": "web"}, "ownerReferences": [owner]},
        "spec": {"nodeName": node_name(index), "containers": [{"name": "c", "image": "i"}]},
    });
    let mut pod = send(client, "POST", &path, &pod).await;
    pod["status"] =
        json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]});
    send(client, "PUT", &format!("{path}/{name}/status"), &pod).await["metadata"]["uid"].take()
}

fn pod_name(index: usize) -> String {
    format!("web-7d9f8c6b54-{index:06}")
}

/// An endpoint with every field that the controller sets by default.
fn endpoint(namespace: &str, index: usize, uid: Option<&Value>) -> Value {
    let uid = uid
        .cloned()
        .unwrap_or_else(|| json!(format!("{index:036}")));
    json!({
        "addresses": [Ipv4Addr::from_bits(0x0a00_0001 + u32::try_from(index).unwrap())],
        "conditions": {"ready": true, "serving": true, "terminating": false},
        "nodeName": node_name(index),
        "zone": "region-1a",
        "targetRef": {"kind": "Pod", "namespace": namespace, "name": pod_name(index), "uid": uid},
    })
}

async fn send(client: &Client, method: &str, path: &str, object: &Value) -> Value {
    let request = http::Request::builder().method(method).uri(path);
    let request = request.body(object.to_string().into_bytes()).unwrap();
    client.request(request).await.unwrap()
}
