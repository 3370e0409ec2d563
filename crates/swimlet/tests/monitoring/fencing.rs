//! A real fencer, whose fence agent is a script that fails on request.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use k8s_openapi::api::core::v1::{Node, Pod, ServiceAccount};
use kube::api::{Api, Patch, PatchParams, PostParams};
use serde_json::{from_value, json};
use swimlet_fixtures::fencing::{create, set_status};
use swimlet_fixtures::leader::kubeconfig;
use swimlet_fixtures::mesh::{AGGREGATORS, Mesh, Process, address, name};
use swimlet_fixtures::prometheus::{Prometheus, SOON};
use swimlet_monitoring::{SWIMLET, queries};
use swimlet_rig::eventually;

use crate::{RULES, is_in_own_network, night, rerun_in_own_network, wait_panel_has_data};

/// The alerts that this test fires.
pub(crate) const ALERTS: [&str; 7] = [
    "SwimletFenceDeviceFailing",
    "SwimletFenceStalled",
    "SwimletFenceActionsFailing",
    "SwimletFenceOverdue",
    "SwimletNodeFenced",
    "SwimletRepairsBlocked",
    "SwimletNoFencerLeader",
];
const PROGRAM: &str = env!("CARGO_BIN_EXE_swimlet");
const NAMESPACE: &str = "swimlet-system";
const NODES: usize = 6;
const VICTIM: usize = NODES - 1;
/// Reports the state in the file beside it, and never changes the power.
const AGENT: &str = r#"#!/bin/sh
case "$(grep action=) $(cat "$0.state")" in
  "action=status on") exit 0 ;;
  "action=status off") echo "Status: OFF"; exit 2 ;;
  *) exit 1 ;;
esac
"#;

/// Whether a query needs a fencer.
pub(crate) fn is_about_fencing(query: &str) -> bool {
    query.contains("swimlet_fence")
}

#[test]
#[ignore = "takes five minutes; .ci/full runs it"]
fn a_failing_fence_device_fires_each_alert_of_the_fencer() {
    if !is_in_own_network() {
        return rerun_in_own_network(
            "fencing::a_failing_fence_device_fires_each_alert_of_the_fencer",
        );
    }
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let mesh = Mesh::start(NODES, Path::new(PROGRAM)).await;
        let prometheus = Prometheus::start(&mesh, &night::speed_up(RULES));
        let fencer = start_fencer(&mesh).await;
        prometheus.scrape_with(&mesh, &[fencer_address()]);
        prometheus.formed(NODES).await;
        fail_and_recover(&mesh, &prometheus).await;
        for (panel, query) in queries(&SWIMLET) {
            if is_about_fencing(query.expr) {
                wait_panel_has_data(&prometheus, panel.title, query.expr).await;
            }
        }

        two_nodes_are_unhealthy(&mesh, &prometheus).await;
        drop(fencer);
        firing(&prometheus, &["SwimletNoFencerLeader"]).await;
        wait_prints(&mesh, &["doctor"], &["no fencer renews the Lease"]).await;
        prometheus.scrape(&mesh);
        firing(&prometheus, &[]).await;
    });
}

async fn fail_and_recover(mesh: &Mesh, prometheus: &Prometheus) {
    let [device, stalled, actions, overdue, fenced, ..] = ALERTS;
    let node = name(VICTIM);
    firing(prometheus, &[device]).await;
    let findings = ["node-1 is the leader", "bmc of node-6 (AgentFailed)"];
    wait_prints(mesh, &["doctor"], &findings).await;

    mesh.kill(VICTIM).await;
    firing(prometheus, &[device, stalled]).await;
    wait_prints(mesh, &["explain", &node], &["stalled Reason NoProof"]).await;
    report(mesh, "on");
    firing(prometheus, &[device, stalled, actions, overdue]).await;
    wait_prints(mesh, &["status"], &["PoweringOff (PowerOffTimedOut)"]).await;
    report(mesh, "off");
    firing(prometheus, &[device, fenced]).await;
    wait_prints(mesh, &["explain", &node], &["Proof bmc reported"]).await;

    let unfenced = run(mesh, &["unfence", &node]);
    assert!(unfenced.contains("Completed"), "{unfenced}");
    report(mesh, "on");
    mesh.revive(VICTIM).await;
    prometheus.formed(NODES).await;
    // The next check would come in five minutes.
    let unchecked = json!({ "fencing": null });
    set_status(mesh.fake_api(), "NodeLivenessPolicy", "db", unchecked).await;
    firing(prometheus, &[]).await;
}

/// The two nodes have a pool of their own, without a device.
async fn two_nodes_are_unhealthy(mesh: &Mesh, prometheus: &Prometheus) {
    let names = [name(VICTIM - 2), name(VICTIM - 1)];
    let hosts = json!({ "key": "kubernetes.io/hostname", "operator": "In", "values": names });
    let unhealthy = json!({ "type": "KernelDeadlock", "status": "True", "duration": "1h" });
    let policy = json!({
        "nodeSelector": { "matchExpressions": [hosts] },
        "mode": "Enforce",
        "fencing": { "unhealthyConditions": [unhealthy] },
    });
    create(mesh.fake_api(), "NodeLivenessPolicy", "web", policy).await;
    let nodes = Api::<Node>::all(mesh.fake_api().client().unwrap());
    let report = async |status: &str| {
        let condition = json!({ "type": "KernelDeadlock", "status": status });
        let patch = Patch::Strategic(json!({ "status": { "conditions": [condition] } }));
        for name in &names {
            let params = PatchParams::default();
            nodes.patch_status(name, &params, &patch).await.unwrap();
        }
    };
    report("True").await;
    // The fences stall later, and overdue ones fire an alert of their own.
    let blocked = eventually(2 * SOON, "the repairs to be blocked", async || {
        let firing = prometheus.firing().await?;
        Ok(firing.contains("SwimletRepairsBlocked").then_some(()))
    });
    blocked.await.unwrap();
    let parts = ["OthersUnhealthy", "repair of KernelDeadlock=True"];
    wait_prints(mesh, &["explain", &names[0], "--verbose"], &parts).await;
    report("False").await;
    firing(prometheus, &[]).await;
}

fn fencer_address() -> SocketAddr {
    SocketAddr::new(address(0), 10_274)
}

/// Sets what the fence agent reports.
fn report(mesh: &Mesh, state: &str) {
    fs::write(mesh.folder().join("fence_test.state"), state).unwrap();
}

/// Starts a fencer with a policy for one node, whose device fails.
async fn start_fencer(mesh: &Mesh) -> Process {
    let (folder, fake_api) = (mesh.folder(), mesh.fake_api());
    let agent = folder.join("fence_test");
    fs::write(&agent, AGENT).unwrap();
    fs::set_permissions(&agent, Permissions::from_mode(0o755)).unwrap();
    report(mesh, "broken");
    let target = json!({ "node": name(VICTIM), "parameters": { "plug": "1" } });
    let policy = json!({
        "nodeSelector": { "matchLabels": { "kubernetes.io/hostname": name(VICTIM) } },
        "mode": "Enforce",
        "fencing": { "mode": "Enforce", "powerOffDelaySeconds": 0, "methods": [{
            "name": "bmc", "type": "FenceAgent", "timeoutSeconds": 5,
            "fenceAgent": { "program": "fence_test", "targets": [target] },
        }] },
    });
    create(fake_api, "NodeLivenessPolicy", "db", policy).await;
    for index in 0..AGGREGATORS {
        pod(mesh, "aggregator", index, 10_273).await;
    }
    pod(mesh, "fencer", 0, fencer_address().port()).await;

    let accounts = Api::<ServiceAccount>::namespaced(fake_api.client().unwrap(), NAMESPACE);
    let request = from_value(json!({ "spec": { "audiences": ["swimlet"] } })).unwrap();
    let params = PostParams::default();
    let issued = accounts.create_token_request("swimlet-fencer", &params, &request);
    let token = issued.await.unwrap().status.unwrap().token;
    fs::write(folder.join("token"), token).unwrap();
    kubeconfig(folder, fake_api);
    let mut command = Command::new(PROGRAM);
    command
        .args(["fencer", "--node-name=node-1", "--log-level=warn"])
        .arg(format!("--admin-bind={}", fencer_address()))
        .args(["--kubeconfig".into(), folder.join("kubeconfig")])
        .args(["--token-file".into(), folder.join("token")])
        .args(["--fence-agents".into(), agent]);
    Process::start(&command)
}

/// Creates the pod by which the fencer and the commands find a process.
pub(crate) async fn pod(mesh: &Mesh, component: &str, index: usize, port: u16) {
    let pods = Api::<Pod>::namespaced(mesh.fake_api().client().unwrap(), NAMESPACE);
    let pod_name = format!("{component}-{index}");
    let labels =
        json!({ "app.kubernetes.io/name": "swimlet", "app.kubernetes.io/component": component });
    let container = json!({ "name": "c", "ports": [{ "name": "admin", "containerPort": port }] });
    let pod = from_value(json!({
        "metadata": { "name": pod_name, "labels": labels },
        "spec": { "nodeName": name(index), "containers": [container] },
    }));
    let params = PostParams::default();
    pods.create(&params, &pod.unwrap()).await.unwrap();
    let status = json!({ "status": { "phase": "Running", "podIP": address(index) } });
    let (params, patch) = (PatchParams::default(), Patch::Merge(status));
    pods.patch_status(&pod_name, &params, &patch).await.unwrap();
}

/// Waits until these alerts of the fencer fire, and no other of them.
async fn firing(prometheus: &Prometheus, wanted: &[&str]) {
    let what = format!("{wanted:?}");
    let seen = eventually(2 * SOON, &what, async || {
        let firing = prometheus.firing().await?;
        let ours = ALERTS.into_iter().filter(|alert| firing.contains(*alert));
        let is_wanted = BTreeSet::from_iter(ours) == wanted.iter().copied().collect();
        anyhow::ensure!(is_wanted, "{firing:?} fire");
        Ok(Some(()))
    });
    seen.await.unwrap();
}

/// Repeats a command until it prints all `parts`. Alerts lag behind the state that commands read.
pub(crate) async fn wait_prints(mesh: &Mesh, args: &[&str], parts: &[&str]) {
    let what = format!("{args:?} to print {parts:?}");
    let printed = eventually(SOON, &what, async || {
        let words = run(mesh, args);
        anyhow::ensure!(parts.iter().all(|part| words.contains(part)), "{words}");
        Ok(Some(()))
    });
    printed.await.unwrap();
}

/// Runs a command once, and returns its output without line breaks.
fn run(mesh: &Mesh, args: &[&str]) -> String {
    let mut command = Command::new(PROGRAM);
    command.env_clear().args(args).arg("--kubeconfig");
    let output = command.arg(mesh.folder().join("kubeconfig")).output();
    let output = output.unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
