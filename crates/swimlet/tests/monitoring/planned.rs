//! Planned work fires no critical alert, unless it takes a Service's last endpoint.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, Patch, PatchParams, PostParams};
use serde_json::{Value, from_value, json};
use swimlet_fixtures::mesh::{Mesh, name};
use swimlet_fixtures::prometheus::Prometheus;
use swimlet_rig::eventually;

pub(crate) const ALERTS: [&str; 3] = [
    "SwimletLastEndpointLost",
    "SwimletHealthyNodeOnHold",
    "SwimletNodeFlapping",
];
const SOON: Duration = Duration::from_secs(240);

pub(crate) async fn run(mesh: Mesh, prometheus: Prometheus) {
    let [lost, on_hold, flapping] = ALERTS;
    most_nodes_are_switched_off(&mesh, &prometheus, lost).await;
    wait_any(&prometheus, &firing(on_hold, 5)).await;
    mesh.hold(5, None).await;

    wait_any(&prometheus, "absent(swimlet_node_pods)").await;
    add_service(&mesh, "shop", &[3, 0]).await;
    for _ in 0..3 {
        assert!(
            prometheus
                .query(&firing(flapping, 3))
                .await
                .unwrap()
                .is_empty()
        );
        mesh.kill(3).await;
        wait_any(
            &prometheus,
            r#"swimlet_node_pods{affected_node="node-4",outcome="left_early"} == 1"#,
        )
        .await;
        mesh.revive(3).await;
        wait_until_ready(&mesh, "shop-node-4").await;
        wait_any(&prometheus, "absent(swimlet_node_pods)").await;
    }
    wait_any(&prometheus, &firing(flapping, 3)).await;
}

async fn most_nodes_are_switched_off(mesh: &Mesh, prometheus: &Prometheus, lost: &str) {
    let nodes = Api::<Node>::all(mesh.fake_api().client().unwrap());
    let tainted = |key| json!({"taints": [{"key": key, "effect": "NoSchedule"}]});
    let (cordoned, reclaimed) = (
        json!({"unschedulable": true}),
        tainted("cloud.google.com/impending-node-termination"),
    );
    for (index, spec) in [
        (4, &cordoned),
        (6, &cordoned),
        (7, &cordoned),
        (8, &reclaimed),
        (9, &tainted("karpenter.sh/disrupted")),
    ] {
        let patch = Patch::Merge(json!({"spec": spec}));
        nodes
            .patch(&name(index), &PatchParams::default(), &patch)
            .await
            .unwrap();
    }
    mesh.hold(5, Some("new disk")).await;
    add_service(mesh, "db", &[8]).await;
    // The earlier crash has left every alert's range by now, and the leader has seen the plans.
    wait_any(prometheus, r#"absent(ALERTS{severity="critical"}) and on () swimlet_node_findings{finding="healthy_on_hold"}"#).await;
    let began = prometheus
        .query("vector(time())")
        .await
        .unwrap()
        .remove(0)
        .value;
    for index in 4..10 {
        mesh.kill(index).await;
    }
    wait_any(
        prometheus,
        r#"swimlet_brake_engaged{brake="minority"} == 1"#,
    )
    .await;
    wait_any(prometheus, &firing(lost, 8)).await;
    // An unplanned node pages after 120 s.
    wait_any(
        prometheus,
        r#"count(time() - swimlet_node_down_start_time_seconds{planned="true"} > 135) == 6"#,
    )
    .await;
    let now = prometheus
        .query("vector(time())")
        .await
        .unwrap()
        .remove(0)
        .value;
    let seconds = now.parse::<f64>().unwrap() - began.parse::<f64>().unwrap();
    let paged = format!(
        r#"max_over_time(ALERTS{{severity="critical",alertstate="firing",alertname!="{lost}"}}[{seconds:.0}s])"#
    );
    let paged = prometheus.query(&paged).await.unwrap();
    assert!(paged.is_empty(), "{paged:?}");
    for index in 4..10 {
        mesh.revive(index).await;
    }
    prometheus.formed(crate::NODES).await;
    wait_any(prometheus, r#"absent(ALERTS{severity="critical"})"#).await;
}

fn firing(alert: &str, index: usize) -> String {
    format!(
        r#"ALERTS{{alertname="{alert}",alertstate="firing",affected_node="{}"}}"#,
        name(index)
    )
}

async fn wait_any(prometheus: &Prometheus, query: &str) {
    let found = eventually(SOON, query, async || {
        Ok(prometheus.query(query).await?.pop())
    });
    found.await.unwrap();
}

async fn wait_until_ready(mesh: &Mesh, pod: &str) {
    let pods = Api::<Pod>::default_namespaced(mesh.fake_api().client().unwrap());
    let ready = eventually(SOON, pod, async || {
        let status = pods.get(pod).await?.status.unwrap_or_default();
        let mut conditions = status.conditions.into_iter().flatten();
        Ok(conditions.find(|it| it.type_ == "Ready" && it.status == "True"))
    });
    ready.await.unwrap();
}

/// Adds a Service with a Ready pod of a ReplicaSet on each of these nodes.
async fn add_service(mesh: &Mesh, app: &str, nodes: &[usize]) {
    let (client, params) = (mesh.fake_api().client().unwrap(), PostParams::default());
    let pods = Api::<Pod>::default_namespaced(client.clone());
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": app, "uid": app, "controller": true});
    let conditions = ["ContainersReady", "Ready"].map(
        |it| json!({"type": it, "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}),
    );
    let ready = Patch::Strategic(json!({"status": {"phase": "Running", "conditions": conditions}}));
    for node in nodes.iter().copied().map(name) {
        let name = format!("{app}-{node}");
        let pod = json!({
            "metadata": {"name": name, "labels": {"app": app}, "ownerReferences": [owner]},
            "spec": {"nodeName": node, "containers": [{"name": "c", "image": "i"}]},
        });
        pods.create(&params, &from_value(pod).unwrap())
            .await
            .unwrap();
        pods.patch_status(&name, &PatchParams::default(), &ready)
            .await
            .unwrap();
    }
    let service = json!({"metadata": {"name": app}, "spec": {"selector": {"app": app}}});
    let services = Api::<Service>::default_namespaced(client.clone());
    services
        .create(&params, &from_value(service).unwrap())
        .await
        .unwrap();
    let endpoints = nodes
        .iter()
        .map(|index| json!({"addresses": [format!("10.1.0.{index}")], "nodeName": name(*index)}));
    let slice = json!({
        "metadata": {"name": app, "labels": {"kubernetes.io/service-name": app}},
        "addressType": "IPv4", "endpoints": Value::from_iter(endpoints),
    });
    let slices = Api::<EndpointSlice>::default_namespaced(client);
    slices
        .create(&params, &from_value(slice).unwrap())
        .await
        .unwrap();
}
