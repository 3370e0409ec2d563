//! The chart's values that depend on the cluster or on its admission.

use std::time::Duration;

use serde_json::{Value, json};
use swimlet_packaging::repository;
use swimlet_rig::{ControlPlane, Options, eventually};

use super::{file, path, run_helm};

const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";

pub(super) async fn pod_template(cluster: &ControlPlane, workload: &str) -> Value {
    let get = [
        "-n",
        "swimlet-system",
        "get",
        workload,
        "-o=jsonpath={.spec.template}",
    ];
    serde_json::from_str(&cluster.kubectl(&get).await).unwrap()
}

/// Creates a Linux node, or replaces its taints.
async fn set_node(cluster: &ControlPlane, name: &str, role: &str, taints: Value) {
    let node = json!({
        "apiVersion": "v1", "kind": "Node",
        "metadata": { "name": name, "labels": { role: "", "kubernetes.io/os": "linux" } },
    });
    let node = file(cluster, "node.json", &node);
    cluster.kubectl(&["apply", "-f", &node]).await;
    // Admission gives every new Node the taint not-ready, which this removes.
    let patch = json!({ "spec": { "taints": taints } }).to_string();
    let patch = ["patch", "node", name, "--type=merge", "-p", &patch];
    cluster.kubectl(&patch).await;
}

/// Whether aggregators require control-plane nodes after an upgrade to these values.
async fn is_pinned(cluster: &ControlPlane, values: Value) -> bool {
    let values = format!("--set-json={values}");
    let arguments = ["--install", "--create-namespace", "--reset-values", &values];
    run_helm(cluster, "upgrade", &arguments).await;
    let pod = pod_template(cluster, "deployment/swimlet-aggregator").await;
    let affinity = &pod["spec"]["affinity"]["nodeAffinity"];
    let required = &affinity["requiredDuringSchedulingIgnoredDuringExecution"];
    required.to_string().contains(CONTROL_PLANE)
}

/// Requiring nodes that cannot take them would leave aggregators Pending.
#[tokio::test]
#[ignore = "takes over a minute; .ci/full runs it"]
async fn aggregators_are_pinned_only_to_a_control_plane_that_can_run_them() {
    let cluster = &ControlPlane::start(Options::machine()).await.unwrap();
    let taint = |key: &str| json!([{ "key": key, "effect": "NoSchedule" }]);
    let pinned =
        async |aggregator: Value| is_pinned(cluster, json!({ "aggregator": aggregator })).await;
    for name in ["w1", "w2", "w3"] {
        set_node(cluster, name, "node-role.kubernetes.io/worker", json!([])).await;
    }
    assert!(!pinned(json!({})).await, "a managed cluster");

    for name in ["c1", "c2"] {
        set_node(cluster, name, CONTROL_PLANE, taint(CONTROL_PLANE)).await;
    }
    assert!(!pinned(json!({})).await, "fewer nodes than replicas");
    assert!(is_pinned(cluster, json!({ "aggregators": 2 })).await);

    set_node(cluster, "c3", CONTROL_PLANE, taint("dedicated")).await;
    assert!(!pinned(json!({})).await, "a taint that is not tolerated");
    assert!(pinned(json!({ "tolerations": [{ "operator": "Exists" }] })).await);

    set_node(
        cluster,
        "c3",
        CONTROL_PLANE,
        taint("node.kubernetes.io/unschedulable"),
    )
    .await;
    assert!(pinned(json!({})).await, "a cordon does not release them");
    assert!(!pinned(json!({ "controlPlane": "preferred" })).await);
    assert!(!pinned(json!({})).await, "a cordon may be permanent");

    set_node(cluster, "c3", CONTROL_PLANE, taint(CONTROL_PLANE)).await;
    assert!(pinned(json!({})).await, "a node for each replica");
    let workers = json!({ "node-role.kubernetes.io/worker": "" });
    assert!(!pinned(json!({ "nodeSelector": workers })).await);
    let term = json!({ "matchExpressions": [{ "key": "rack", "operator": "Exists" }] });
    let required = json!({ "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": [term] } });
    assert!(!pinned(json!({ "affinity": { "nodeAffinity": required } })).await);
}

/// A Pending aggregator would fail `--wait`.
#[tokio::test]
async fn a_small_cluster_gets_one_aggregator_per_node_and_a_note() {
    let cluster = &ControlPlane::start(Options::machine()).await.unwrap();
    let get = "get deployment/swimlet-aggregator -n swimlet-system -o=jsonpath={.spec.replicas}";
    for nodes in 1..=3 {
        set_node(cluster, &format!("n{nodes}"), "worker", json!([])).await;
        let notes = run_helm(cluster, "upgrade", &["--install", "--create-namespace"]).await;
        let replicas = cluster.kubectl(get).await;
        assert_eq!(replicas, nodes.to_string());
        let note = format!("only {nodes} of the 3 Linux nodes");
        assert_eq!(notes.contains(&note), nodes < 3, "{notes}");
    }
}

/// With the user's tolerations, the policy admits a heartbeat request and still protects the others.
#[tokio::test]
async fn the_api_server_accepts_every_value_and_then_a_heartbeat_request() {
    let cluster = ControlPlane::start(Options::machine()).await.unwrap();
    let values = repository().join("tests/packaging/every-value.yaml");
    run_helm(
        &cluster,
        "install",
        &["--create-namespace", "-f", path(&values)],
    )
    .await;
    let mut pod = pod_template(&cluster, "daemonset/swimlet-agent").await;
    pod["apiVersion"] = json!("v1");
    pod["kind"] = json!("Pod");
    pod["metadata"]["name"] = json!("agent");
    let pod = file(&cluster, "pod.json", &pod);
    let create = ["create", "-n", "swimlet-system", "-f", &pod];
    cluster.kubectl(&create).await;

    let set_seconds = async |index: usize, key: &str| {
        let toleration = format!("/spec/tolerations/{index}");
        let patch = json!([
            { "op": "test", "path": format!("{toleration}/key"), "value": key },
            { "op": "add", "path": format!("{toleration}/tolerationSeconds"), "value": 2 },
        ]);
        let patch = format!("--patch={patch}");
        let user = "--as=system:serviceaccount:swimlet-system:swimlet-aggregator";
        let command = [
            "patch",
            "pod/agent",
            "-n",
            "swimlet-system",
            "--type=json",
            "--dry-run=server",
            user,
            &patch,
        ];
        cluster.try_kubectl(&command).await
    };
    eventually(Duration::from_mins(1), "the policy to apply", async || {
        let refusal = set_seconds(1, "spot").await.err();
        Ok(refusal.filter(|error| error.to_string().contains("tolerations other than")))
    })
    .await
    .unwrap();
    set_seconds(2, "swimlet.dev/heartbeat").await.unwrap();
}
