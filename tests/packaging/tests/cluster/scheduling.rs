//! Where the real scheduler puts aggregators.

use std::process::Stdio;
use std::time::Duration;

use serde_json::json;
use swimlet_rig::{Component, ControlPlane, Options, User, eventually};

use super::values::pod_template;
use super::{file, run_helm};

/// Each node's name, label and CPUs, in the order of preference. The less preferred nodes are
/// larger, so that the scheduler would choose them first.
const NODES: [(&str, &str, &str, &str); 6] = [
    (
        "control-plane",
        "node-role.kubernetes.io/control-plane",
        "",
        "200m",
    ),
    (
        "karpenter",
        "karpenter.sh/capacity-type",
        "on-demand",
        "300m",
    ),
    (
        "on-demand",
        "eks.amazonaws.com/capacityType",
        "ON_DEMAND",
        "500m",
    ),
    ("spot-1", "eks.amazonaws.com/capacityType", "SPOT", "64"),
    ("spot-2", "karpenter.sh/capacity-type", "spot", "64"),
    ("spot-3", "cloud.google.com/gke-spot", "true", "64"),
];

#[tokio::test]
async fn aggregators_take_spot_nodes_only_when_no_other_is_left() {
    let cluster = &ControlPlane::start(Options::machine()).await.unwrap();
    for (name, key, value, cpu) in NODES {
        let labels =
            json!({ key: value, "kubernetes.io/os": "linux", "kubernetes.io/hostname": name });
        let node = json!({
            "apiVersion": "v1", "kind": "Node", "metadata": { "name": name, "labels": labels },
            "status": { "capacity": { "cpu": cpu, "memory": "8Gi", "pods": "110" } },
        });
        cluster
            .kubectl(&format!("create -f {}", file(cluster, "node.json", &node)))
            .await;
    }
    cluster
        .kubectl("taint nodes --all node.kubernetes.io/not-ready-")
        .await;
    run_helm(cluster, "install", &["--create-namespace"]).await;
    // No controller gives the quota the status without which it rejects every pod.
    cluster
        .kubectl("delete resourcequota --all -n swimlet-system")
        .await;
    let mut scheduler = tokio::process::Command::from(Component::Scheduler.command().unwrap());
    scheduler.args(["--secure-port=0", "--leader-elect=false", "--kubeconfig"]);
    scheduler.arg(cluster.kubeconfig(&User::Admin).await.unwrap());
    let _scheduler = scheduler
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();

    let mut pod = pod_template(cluster, "deployment/swimlet-aggregator").await;
    (pod["apiVersion"], pod["kind"]) = (json!("v1"), json!("Pod"));
    let expected = ["control-plane", "karpenter", "on-demand", "spot-"];
    for (index, expected) in expected.into_iter().enumerate() {
        pod["metadata"]["name"] = json!(format!("p{index}"));
        let file = file(cluster, "pod.json", &pod);
        cluster
            .kubectl(&format!("create -n swimlet-system -f {file}"))
            .await;
        let node = eventually(Duration::from_mins(2), "a node", async || {
            let get = format!("get pod/p{index} -n swimlet-system -o=jsonpath={{.spec.nodeName}}");
            Ok(Some(cluster.kubectl(&get).await).filter(|node| !node.is_empty()))
        });
        let node = node.await.unwrap();
        assert!(node.starts_with(expected), "pod {index} runs on {node}");
    }
}
