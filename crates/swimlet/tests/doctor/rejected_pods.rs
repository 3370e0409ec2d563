//! A policy that rejects swimlet's pods, with the real controllers, and the guide's exception to it.

use serde_json::json;
use swimlet_fixtures::control_plane::{apply, base};
use swimlet_rig::{ControlPlane, Options, User, eventually};

use super::{SOON, wait_findings};

const POLICY: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/doctor/no-host-ports.yaml"
);
const GUIDE: &str = include_str!("../../../../docs/start.md");
const DENIAL: &str = "host ports are not allowed";

/// The guide's code block that starts with `start`.
fn block(start: &str) -> &'static str {
    let blocks = GUIDE
        .split("```")
        .filter_map(|block| block.split_once('\n'));
    let mut texts = blocks.map(|(_, text)| text.trim());
    texts.find(|text| text.starts_with(start)).unwrap()
}

/// Waits until the policy denies, or admits, a pod with a host port in `namespace`.
async fn until_denied(cluster: &ControlPlane, namespace: &str, is_denied: bool) {
    let ports = json!([{ "containerPort": 1, "hostPort": 1 }]);
    let pod = json!({ "spec": { "containers": [{ "name": "c", "image": "a", "ports": ports }] } });
    let run = format!("run probe -n {namespace} --image=a --dry-run=server --overrides={pod}");
    let applies = eventually(SOON, "the policy to apply", async || {
        let denial = cluster.try_kubectl(&run).await.err();
        let was_denied = denial.is_some_and(|error| error.to_string().contains(DENIAL));
        Ok((was_denied == is_denied).then_some(()))
    });
    applies.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_quotes_the_rejection_until_the_guides_exception_is_made() {
    let mut options = Options::machine();
    let controllers = ["daemonset", "deployment", "replicaset", "resourcequota"];
    options.controllers = controllers.map(|name| format!("{name}-controller")).into();
    let cluster = &ControlPlane::start(options).await.unwrap();
    let node = json!({ "apiVersion": "v1", "kind": "Node",
        "metadata": { "name": "a", "labels": { "kubernetes.io/os": "linux" } } });
    let file = cluster.folder().join("node.json");
    std::fs::write(&file, node.to_string()).unwrap();
    apply(cluster, "-f", &file).await;
    apply(cluster, "-f", POLICY.as_ref()).await;
    until_denied(cluster, "default", true).await;
    apply(cluster, "-k", &base()).await;

    let admin = cluster.kubeconfig(&User::Admin).await.unwrap();
    let rejected = |words| ("pod creation", "broken", words);
    let expected = [
        rejected("DaemonSet swimlet-agent cannot create any pods. FailedCreate: Error creating"),
        rejected("Deployment swimlet-aggregator cannot create any pods"),
    ];
    // The first attempts can fail because the quota has no status yet.
    let output = eventually(SOON, "both denials", async || {
        let output = wait_findings(&admin, &expected).await;
        Ok((output.matches(DENIAL).count() == 2).then_some(output))
    });
    let output = output.await.unwrap();
    assert!(!output.contains("kubectl apply"), "{output}");
    assert!(output.contains("start.md#if-pods-are-rejected"), "{output}");

    let exception: serde_json::Value = serde_saphyr::from_str(block("matchResources")).unwrap();
    let binding = "validatingadmissionpolicybinding/no-host-ports";
    let patch = format!(
        "patch {binding} --type=merge -p {}",
        json!({ "spec": exception })
    );
    cluster.kubectl(&patch).await;
    until_denied(cluster, "swimlet-system", false).await;
    let restart = block("kubectl -n swimlet-system rollout restart");
    cluster.kubectl(&restart["kubectl ".len()..]).await;
    let cleared = eventually(SOON, "the findings to clear", async || {
        let output = wait_findings(&admin, &[]).await;
        Ok((!output.contains("pod creation")).then_some(()))
    });
    cleared.await.unwrap();
}
