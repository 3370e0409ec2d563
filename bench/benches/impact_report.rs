//! `swimlet impact` on a real API server with 5,000 Nodes and 150,000 pods, compared with a bare paged
//! listing of those Nodes and pods.
//!
//! `just impact-report` writes `target/reports/impact.json`. It needs GNU `time`.
//! `IMPACT_REPORT_NODES` sets another size, and `IMPACT_REPORT_PROGRAM` names the binary to measure.
//! The bare listing decodes only the start of each page, so its own build profile hardly matters.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    reason = "a benchmark that cannot go on fails"
)]

use std::io::Read as _;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use flate2::read::GzDecoder;
use http::Request;
use indicatif::ProgressIterator;
use kube::client::Body;
use kube::{Client, Config};
use serde_json::{Value, json};
use swimlet_e2e::median;
use swimlet_report::{Limit, Run};
use swimlet_rig::{ControlPlane, Options, User, eventually};
use tokio::time::Instant;

const PODS_EACH: usize = 30;
/// On each node, this many pods are their Deployment's only one. The rest have five replicas.
const SINGLES_EACH: usize = 5;
const REPLICAS: usize = 5;
const TRIALS: usize = 3;
const TIME: &str = "2026-01-02T03:04:05Z";

fn main() -> ExitCode {
    let program = std::env::var_os("IMPACT_REPORT_PROGRAM").expect("run `just impact-report`");
    let nodes = std::env::var("IMPACT_REPORT_NODES").map_or(Ok(5_000), |it| it.parse::<usize>());
    let nodes = nodes
        .expect("IMPACT_REPORT_NODES must be a number")
        .max(1)
        .next_multiple_of(REPLICAS);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let figures = runtime.block_on(measure(Path::new(&program), nodes));
    let limit = |key: &str, max: f64| Limit::at_most(key, max, figures[key].as_f64());
    Run::of_recipe("impact", &figures).finish(&[
        limit("of_the_bare_listing", 1.5),
        limit("peak_memory_mb", 300.0),
    ])
}

async fn measure(program: &Path, nodes: usize) -> Value {
    let cluster = ControlPlane::start(Options::machine()).await.unwrap();
    fill(&cluster, nodes).await;
    let admin = cluster.client(&User::Admin).await.unwrap();
    let kubeconfig = cluster.kubeconfig(&User::Admin).await.unwrap();
    let last = format!(
        "/api/v1/namespaces/team-{}/pods?resourceVersion=0",
        (nodes - 1) / REPLICAS
    );
    let is_cached = async || {
        let list: Value = admin.request(Request::get(&last).body(Vec::new())?).await?;
        Ok(list["items"].get(REPLICAS * PODS_EACH - 1).map(drop))
    };
    eventually(Duration::from_mins(10), "the watch cache", is_cached)
        .await
        .unwrap();

    let (mut bare, mut impact, mut peak_mb) = (Vec::new(), Vec::new(), 0);
    for _ in (0..TRIALS).progress() {
        let began = Instant::now();
        assert_eq!(list(&admin, "nodes").await, nodes.div_ceil(500));
        assert_eq!(
            list(&admin, "pods").await,
            (nodes * PODS_EACH).div_ceil(500)
        );
        bare.push(began.elapsed());

        let mut command = Command::new("time");
        command
            .arg("--format=%M")
            .arg(program)
            .args(["impact", "-o", "json"]);
        let began = Instant::now();
        let output = command
            .env("KUBECONFIG", &kubeconfig)
            .output()
            .expect("install GNU time");
        impact.push(began.elapsed());
        let stderr = String::from_utf8_lossy(&output.stderr);
        let report: Value = serde_json::from_slice(&output.stdout).expect(&stderr);
        assert_eq!(report["not_checked"], json!([]));
        // The last finding is that of open connections.
        assert_eq!(
            report["findings"].as_array().unwrap().len(),
            nodes * SINGLES_EACH + 1
        );
        peak_mb = peak_mb.max(stderr.trim().parse::<u64>().unwrap() * 1_024 / 1_000_000);
    }
    let [bare_s, impact_s] = [bare, impact].map(|it| median(it).unwrap().as_secs_f64());
    json!({
        "nodes": nodes, "pods": nodes * PODS_EACH, "bare_listing_s": bare_s, "impact_s": impact_s,
        "of_the_bare_listing": impact_s / bare_s, "peak_memory_mb": peak_mb,
    })
}

/// Downloads a list in the same compressed pages as `impact`, and returns their number.
async fn list(client: &Client, resource: &str) -> usize {
    let (mut pages, mut token) = (0, String::new());
    loop {
        let request = Request::get(format!("/api/v1/{resource}?limit=500&continue={token}"));
        let request = request
            .header("accept-encoding", "gzip")
            .body(Body::empty());
        let response = client.send(request.unwrap()).await.unwrap();
        assert_eq!(response.status(), 200);
        let body = response.into_body().collect_bytes().await.unwrap();
        pages += 1;
        let mut head = String::new();
        // Only a last page is small enough to arrive uncompressed.
        drop(
            GzDecoder::new(&body[..])
                .take(1_024)
                .read_to_string(&mut head),
        );
        let Some((_, rest)) = head.split_once(r#""continue":""#) else {
            return pages;
        };
        token = rest.split('"').next().unwrap().to_owned();
    }
}

/// Writes to etcd in one transaction per node. Through the API server, each pod takes two requests.
async fn fill(cluster: &ControlPlane, nodes: usize) {
    let url = format!("http://{}", cluster.etcd_address())
        .parse()
        .unwrap();
    let etcd = swimlet_cluster::client_of(Config::new(url)).unwrap();
    let put = |key: String, object: String| {
        let [key, value] = [key, object].map(|it| BASE64_STANDARD.encode(it));
        format!(r#"{{"requestPut":{{"key":"{key}","value":"{value}"}}}}"#)
    };
    let (node, pod) = (node().to_string(), pod().to_string());
    for index in (0..nodes).progress() {
        let (host, team) = (
            format!("node-{index}"),
            format!("team-{}", index / REPLICAS),
        );
        let mut puts = vec![put(
            format!("/registry/minions/{host}"),
            node.replace("HOST", &host),
        )];
        let pod = pod.replace("HOST", &host).replace("TEAM", &team);
        for slot in 0..PODS_EACH {
            let app = format!("app-{slot}-{}", if slot < SINGLES_EACH { index } else { 0 });
            puts.push(put(
                format!("/registry/pods/{team}/{app}-{host}"),
                pod.replace("APP", &app),
            ));
        }
        let body = format!(r#"{{"success":[{}]}}"#, puts.join(","));
        let request = Request::post("/v3/kv/txn").body(body.into_bytes());
        etcd.request_text(request.unwrap()).await.unwrap();
    }
}

fn conditions(types: &str) -> Value {
    let condition = |kind| json!({"type": kind, "status": "True", "lastTransitionTime": TIME});
    types.split(' ').map(condition).collect()
}

fn node() -> Value {
    let image = |it| json!({"names": [format!("registry.example/app-{it}@sha256:{it:064x}")]});
    json!({
        "apiVersion": "v1", "kind": "Node",
        "metadata": {"name": "HOST", "uid": "HOST",
            "labels": {"kubernetes.io/hostname": "HOST", "kubernetes.io/os": "linux"}},
        "status": {"conditions": conditions("Ready"), "images": Vec::from_iter((0..50).map(image))},
    })
}

fn pod() -> Value {
    let toleration = |taint| {
        json!({"key": format!("node.kubernetes.io/{taint}"), "operator": "Exists",
            "effect": "NoExecute", "tolerationSeconds": 300})
    };
    let variable = |it| json!({"name": format!("SETTING_{it}"), "value": "APP.TEAM.svc"});
    let (image, size) = (
        "registry.example/APP:1",
        json!({"cpu": "100m", "memory": "64Mi"}),
    );
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"namespace": "TEAM", "name": "APP-HOST", "uid": "APP-HOST",
            "creationTimestamp": TIME, "labels": {"app": "APP", "pod-template-hash": "5d8f"},
            "ownerReferences": [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "APP-5d8f",
                "uid": "TEAM-APP", "controller": true}]},
        "spec": {"nodeName": "HOST", "nodeSelector": {"kubernetes.io/os": "linux"},
            "tolerations": [toleration("not-ready"), toleration("unreachable")],
            "volumes": [{"name": "config", "configMap": {"name": "APP"}}],
            "containers": [{"name": "main", "image": image, "ports": [{"containerPort": 8080}],
                "env": Vec::from_iter((0..10).map(variable)),
                "resources": {"requests": size, "limits": size},
                "readinessProbe": {"httpGet": {"path": "/ready", "port": 8080}},
                "volumeMounts": [{"name": "config", "mountPath": "/etc/config"}]}]},
        "status": {"phase": "Running", "hostIP": "10.0.0.1", "podIP": "10.1.0.1", "startTime": TIME,
            "conditions": conditions("PodReadyToStartContainers Initialized Ready ContainersReady PodScheduled"),
            "containerStatuses": [{"name": "main", "image": image, "imageID": image, "ready": true,
                "state": {"running": {"startedAt": TIME}}}]},
    })
}
