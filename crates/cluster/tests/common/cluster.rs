//! A real control plane with everything that is shipped applied, for the tests that want one.

#![allow(dead_code, reason = "each test binary uses a part of it")]

use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::{Node, Pod};
use kube::Client;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use swimlet_cluster::{Clients, Source};
use swimlet_rig::{ControlPlane, Options, User};

use crate::common::until;

/// The shipped manifests.
pub(crate) fn base() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../daemonset/base")
}

/// A control plane to which `daemonset/base` was applied as a user applies it, and on which its
/// admission policies are in force.
pub(crate) async fn control_plane() -> ControlPlane {
    control_plane_with(Options::machine()).await
}

/// The same, as `options` have it.
pub(crate) async fn control_plane_with(options: Options) -> ControlPlane {
    let cluster = ControlPlane::start(options).await.unwrap();
    apply(&cluster, "-k", &base()).await;
    until_confined(&cluster).await;
    cluster
}

pub(crate) async fn apply(cluster: &ControlPlane, how: &str, path: &Path) {
    // A namespace that every cluster has is made by the API server itself, a little later.
    until("the manifests are applied", async || {
        let path = path.to_str().unwrap();
        cluster.kubectl(&["apply", how, path]).await.is_ok()
    })
    .await;
}

/// The API server learns of its policies a moment after they are stored.
async fn until_confined(cluster: &ControlPlane) {
    let admin = cluster.client(&User::Admin).await.unwrap();
    let nodes: Api<Node> = Api::all(admin);
    let probe = serde_json::from_value(json!({"metadata": {"name": "probe"}})).unwrap();
    nodes.create(&PostParams::default(), &probe).await.unwrap();
    let ours: Api<Node> = Api::all(cluster.client(&aggregator()).await.unwrap());
    until("the admission policies are in force", async || {
        let patch = Patch::Merge(json!({"metadata": {"labels": {"probe": "yes"}}}));
        let params = PatchParams::default();
        ours.patch_status("probe", &params, &patch).await.is_err()
    })
    .await;
    let pods = cluster.client(&aggregator()).await.unwrap();
    until_pods_are_confined(&nodes.into_client(), &pods).await;
}

async fn until_pods_are_confined(admin: &Client, ours: &Client) {
    let pods: Api<Pod> = Api::default_namespaced(admin.clone());
    let probe = json!({
        "metadata": {"name": "probe"},
        "spec": {"containers": [{"name": "c", "image": "registry.example/a:1"}]},
    });
    let probe = serde_json::from_value(probe).unwrap();
    pods.create(&PostParams::default(), &probe).await.unwrap();
    let theirs: Api<Pod> = Api::default_namespaced(ours.clone());
    until("the admission policies are in force", async || {
        let patch = Patch::Merge(json!({"status": {"phase": "Failed"}}));
        let params = PatchParams::default();
        theirs.patch_status("probe", &params, &patch).await.is_err()
    })
    .await;
    let now = DeleteParams::default().grace_period(0);
    pods.delete("probe", &now).await.unwrap();
    let nodes: Api<Node> = Api::all(admin.clone());
    nodes.delete("probe", &now).await.unwrap();
}

/// Returns the sum of the API server's series that start with `prefix`; 0 if there is none.
pub(crate) async fn metric(admin: &Client, prefix: &str) -> f64 {
    let request = http::Request::get("/metrics").body(Vec::new()).unwrap();
    let text = admin.request_text(request).await.unwrap();
    let series = text.lines().filter(|line| line.starts_with(prefix));
    let value = |line: &str| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap();
    series.map(value).sum()
}

pub(crate) fn aggregator() -> User {
    User::service_account("swimlet-system", "swimlet-aggregator")
}

pub(crate) async fn clients(cluster: &ControlPlane) -> Clients {
    clients_of(cluster, &aggregator()).await
}

pub(crate) async fn clients_of(cluster: &ControlPlane, user: &User) -> Clients {
    let path = cluster.kubeconfig(user).await.unwrap();
    Clients::connect(&Source::Kubeconfig {
        path,
        context: None,
    })
    .await
    .unwrap()
}

/// A pod on that node, and what it says of being ready, if anything.
pub(crate) async fn make_pod(admin: &Client, node: &str, name: &str, ready: Option<&str>) {
    let pods: Api<Pod> = Api::namespaced(admin.clone(), "default");
    let pod = json!({
        "metadata": {"name": name},
        "spec": {
            "nodeName": node,
            "automountServiceAccountToken": false,
            "containers": [{"name": "c", "image": "registry.example/a:1"}],
        },
    });
    let pod: Pod = serde_json::from_value(pod).unwrap();
    pods.create(&PostParams::default(), &pod).await.unwrap();
    let Some(ready) = ready else { return };
    let condition = |kind: &str, status: &str| {
        json!({"type": kind, "status": status, "reason": "AsItIs", "message": "as it is",
               "lastTransitionTime": "2026-01-02T03:04:05Z"})
    };
    let status = json!({"status": {
        "phase": "Running",
        "conditions": [condition("PodScheduled", "True"), condition("Ready", ready)],
    }});
    let params = PatchParams::default();
    pods.patch_status(name, &params, &Patch::Strategic(status))
        .await
        .unwrap();
}

/// An agent pod on `node`, with the labels and tolerations of the shipped DaemonSet.
pub(crate) fn agent_pod(name: &str, node: &str) -> Value {
    json!({
        "metadata": {"name": name, "labels": {
            "app.kubernetes.io/name": "swimlet",
            "app.kubernetes.io/component": "agent",
        }},
        "spec": {
            "nodeName": node,
            "serviceAccountName": "swimlet-agent",
            "automountServiceAccountToken": false,
            "containers": [{"name": "swimlet", "image": "registry.example/a:1"}],
            "tolerations": [
                {"operator": "Exists"},
                {"key": "swimlet.dev/heartbeat", "operator": "Exists", "effect": "NoExecute",
                 "tolerationSeconds": 0},
            ],
        },
    })
}

/// Creates a pod and sets its phase to Running.
pub(crate) async fn make_running(pods: &Api<Pod>, pod: Value) {
    let pod: Pod = serde_json::from_value(pod).unwrap();
    pods.create(&PostParams::default(), &pod).await.unwrap();
    let running = Patch::Strategic(json!({"status": {"phase": "Running"}}));
    let (name, params) = (pod.metadata.name.unwrap(), PatchParams::default());
    pods.patch_status(&name, &params, &running).await.unwrap();
}
