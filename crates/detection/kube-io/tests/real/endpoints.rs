//! Marked endpoints beside the real EndpointSlice controller, which alone can put them back.

use k8s_openapi::api::core::v1::{Node, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt};
use serde_json::{from_value, json};
use swimlet_fixtures::control_plane::{clients, control_plane_with, make_pod};
use swimlet_fixtures::kube_client::{Running, config, decision, until};
use swimlet_kube_io::{Mode, endpoint_permissions, missing_access};
use swimlet_rig::{ControlPlane, Options, User};

use crate::make_node;

/// Creates the control-plane Node "a", the worker "b", and a Service with a pod on each.
async fn create_service(admin: &Client) {
    let (pods, params) = (
        Api::<Pod>::default_namespaced(admin.clone()),
        PatchParams::default(),
    );
    for (node, address) in [("a", "10.1.0.1"), ("b", "10.1.0.2")] {
        make_node(admin, node).await;
        make_pod(admin, node, node, Some("True")).await;
        let patch = Patch::Merge(json!({
            "metadata": {"labels": {"app": "web"}},
            "status": {"podIP": address, "podIPs": [{"ip": address}]},
        }));
        pods.patch_status(node, &params, &patch).await.unwrap();
    }
    let role = json!({"metadata": {"labels": {"node-role.kubernetes.io/control-plane": ""}}});
    let nodes = Api::<Node>::all(admin.clone());
    nodes
        .patch("a", &params, &Patch::Merge(role))
        .await
        .unwrap();
    let spec = json!({"selector": {"app": "web"}, "ports": [{"port": 80}]});
    let service = from_value(json!({"metadata": {"name": "web"}, "spec": spec})).unwrap();
    let services = Api::<Service>::default_namespaced(admin.clone());
    services
        .create(&PostParams::default(), &service)
        .await
        .unwrap();
}

/// Waits until exactly these nodes' endpoints are ready, and returns the slice.
async fn until_ready(admin: &Client, expected: &[&str]) -> EndpointSlice {
    let slices = Api::<EndpointSlice>::default_namespaced(admin.clone());
    let params = ListParams::default().labels("kubernetes.io/service-name=web");
    let mut found = None;
    until(&format!("{expected:?} are ready"), async || {
        found = slices.list(&params).await.unwrap().items.pop();
        let endpoints = found.iter().flat_map(|slice| &slice.endpoints);
        let mut ready: Vec<_> = endpoints
            .filter(|endpoint| endpoint.conditions.as_ref().unwrap().ready == Some(true))
            .filter_map(|endpoint| endpoint.node_name.as_deref())
            .collect();
        ready.sort_unstable();
        ready == expected
    })
    .await;
    found.unwrap()
}

/// Starts a leader, which marks "a".
async fn mark_node_a(cluster: &ControlPlane) -> Running {
    let mut kube = Running::with_clients(clients(cluster).await, config("agg-0", Mode::Enforce));
    let seen = kube.last_seen("a").await;
    kube.last_seen("b").await;
    kube.leads().await;
    kube.write(&decision(&seen)).await;
    kube
}

/// Does what the kubelet of "a" does when it returns.
async fn recover_node_a(admin: &Client) {
    let ready = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    let (params, ready) = (PatchParams::default(), Patch::Strategic(ready));
    let nodes = Api::<Node>::all(admin.clone());
    nodes.patch_status("a", &params, &ready).await.unwrap();
    let pods = Api::<Pod>::default_namespaced(admin.clone());
    pods.patch_status("a", &params, &ready).await.unwrap();
}

#[tokio::test]
async fn the_controller_restores_a_marked_endpoint_although_it_never_saw_the_pod_unready() {
    let mut options = Options::machine();
    options.controllers = vec!["endpointslice-controller".to_owned()];
    let cluster = control_plane_with(options).await;
    let admin = cluster.client(&User::Admin).await.unwrap();
    let ours = clients(&cluster).await.main;
    let missing = missing_access(&ours, endpoint_permissions()).await;
    assert_eq!(missing.unwrap(), []);
    create_service(&admin).await;
    until_ready(&admin, &["a", "b"]).await;

    // The controller manager pauses with its node, and resumes.
    let paused = cluster.controller_manager().unwrap();
    paused.freeze().unwrap();
    let kube = mark_node_a(&cluster).await;
    until_ready(&admin, &["b"]).await;
    recover_node_a(&admin).await;
    kube.stopped().await.unwrap();
    paused.thaw().unwrap();
    until_ready(&admin, &["a", "b"]).await;

    // It dies, and its successor starts after the node has returned.
    paused.kill().unwrap();
    let kube = mark_node_a(&cluster).await;
    until_ready(&admin, &["b"]).await;
    recover_node_a(&admin).await;
    kube.stopped().await.unwrap();
    cluster.restart_controller_manager().await.unwrap();
    let mut slice = until_ready(&admin, &["a", "b"]).await;

    // A late patch arrives while it runs, and no pod changes.
    let conditions = slice.endpoints[0].conditions.as_mut().unwrap();
    (conditions.ready, conditions.serving) = (Some(false), Some(false));
    let patch = Patch::Merge(json!({"endpoints": slice.endpoints}));
    let (slices, params) = (
        Api::<EndpointSlice>::default_namespaced(ours),
        PatchParams::default(),
    );
    slices
        .patch(&slice.name_any(), &params, &patch)
        .await
        .unwrap();
    until_ready(&admin, &["a", "b"]).await;
}
