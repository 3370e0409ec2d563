//! What `drill` refuses, creates and removes. There is no kubelet, as on a node that is down.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{Api, ListParams, PostParams};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use swimlet_fixtures::control_plane::{agent_pod, control_plane, make_running};
use swimlet_rig::{ControlPlane, User, eventually};

use super::{NAMESPACE, SOON};

const DRILL_LABEL: &str = "app.kubernetes.io/name=swimlet-drill";

fn drill(kubeconfig: &Path, node: &str) -> Child {
    let mut drill = Command::new(env!("CARGO_BIN_EXE_swimlet"));
    drill
        .env_clear()
        .env("KUBECONFIG", kubeconfig)
        .args(["drill", node, "-o", "json"]);
    drill
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

/// Checks that the drill fails with these words and leaves nothing behind. Returns its standard output.
async fn assert_fails(cluster: &ControlPlane, drill: Child, words: &str) -> Vec<u8> {
    let output = drill.wait_with_output().unwrap();
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(1) && printed.contains(words),
        "{words}: {printed}"
    );
    let left = cluster
        .kubectl(&format!(
            "-n {NAMESPACE} get pods,services -o name -l {DRILL_LABEL}"
        ))
        .await;
    assert_eq!(left.trim(), "");
    output.stdout
}

/// Adds nodes that are named after what is special about them.
async fn add_nodes(cluster: &ControlPlane, pods: &Api<Pod>) {
    let nodes = Api::<Node>::all(pods.clone().into_client());
    for name in "a bare control cordoned down endpoint w x y z".split(' ') {
        let ready = if name == "down" { "Unknown" } else { "True" };
        let mut node = json!({ "metadata": { "name": name }, "spec": { "unschedulable": name == "cordoned" },
            "status": { "conditions": [{ "type": "Ready", "status": ready }] } });
        if name == "control" {
            node["metadata"]["labels"] = json!({ "node-role.kubernetes.io/control-plane": "" });
        }
        if name == "endpoint" {
            node["status"]["addresses"] =
                json!([{ "type": "InternalIP", "address": cluster.address().ip() }]);
        }
        nodes
            .create(
                &PostParams::default(),
                &serde_json::from_value(node).unwrap(),
            )
            .await
            .unwrap();
        if name != "bare" {
            let mut agent = agent_pod(name, name);
            agent["spec"]["imagePullSecrets"] = json!([{ "name": "registry" }]);
            make_running(pods, agent).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn drill_explains_each_refusal_and_removes_its_restricted_pods() {
    let cluster = &control_plane().await;
    let pods = Api::<Pod>::namespaced(cluster.client(&User::Admin).await.unwrap(), NAMESPACE);
    add_nodes(cluster, &pods).await;
    let restrict =
        "label --overwrite namespace swimlet-system pod-security.kubernetes.io/enforce=restricted";
    cluster.kubectl(restrict).await;
    let is_restricted = async || {
        let run = [
            "run",
            "plain",
            "--image=a",
            "--dry-run=server",
            "-n",
            NAMESPACE,
        ];
        Ok(cluster
            .try_kubectl(&run)
            .await
            .err()
            .filter(|error| error.to_string().contains("restricted")))
    };
    eventually(SOON, "Pod Security to apply", is_restricted)
        .await
        .unwrap();

    let anna = cluster
        .kubeconfig(&User::service_account("default", "anna"))
        .await
        .unwrap();
    assert_fails(
        cluster,
        drill(&anna, "a"),
        "get pods/log in namespace swimlet-system",
    )
    .await;
    let admin = &cluster.kubeconfig(&User::Admin).await.unwrap();
    for (node, words) in [
        ("typo", "there is no Node \"typo\""),
        ("down", "down is not Ready"),
        ("bare", "no agent of namespace swimlet-system runs on bare"),
        ("control", "no majority of the control-plane nodes is left"),
        ("endpoint", "is on endpoint itself"),
    ] {
        assert_fails(cluster, drill(admin, node), words).await;
    }

    let created = async || {
        let drill_pods = pods
            .list(&ListParams::default().labels(DRILL_LABEL))
            .await?
            .items;
        Ok((drill_pods.len() >= 6).then_some(drill_pods))
    };
    let running = drill(admin, "a");
    let drill_pods = eventually(SOON, "the pods", &created).await.unwrap();
    kill_process(Pid::from_child(&running), Signal::INT).unwrap();
    let report: Value =
        serde_json::from_slice(&assert_fails(cluster, running, "Removed").await).unwrap();
    assert_eq!(report["result"], "interrupted");
    let specs = Vec::from_iter(drill_pods.iter().map(|pod| json!(pod.spec)));
    let nodes = Vec::from_iter(specs.iter().map(|spec| spec["nodeName"].clone()));
    assert_eq!(nodes, ["a", "control", "endpoint", "w", "x", "y"]);
    assert_eq!(specs[0]["imagePullSecrets"][0]["name"], "registry");

    let running = drill(admin, "a");
    let drill_pods = eventually(SOON, "the pods", &created).await.unwrap();
    let rejected = json!({ "status": { "phase": "Failed", "reason": "OutOfpods" } });
    for client in &drill_pods[1..] {
        let name = client.metadata.name.as_ref().unwrap();
        let reject = format!("-n {NAMESPACE} patch pod {name} --subresource=status -p {rejected}");
        cluster.kubectl(&reject).await;
    }
    assert_fails(cluster, running, "no client can run; on control: OutOfpods").await;
}
