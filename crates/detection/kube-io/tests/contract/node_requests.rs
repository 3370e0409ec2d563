//! Heartbeat requests through a Node's status, and the routes that the judge is given.

use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{Api, Patch, PatchParams};
use serde_json::{Value, json};
use swimlet_fake_api::Verb;
use swimlet_fixtures::control_plane::{agent_pod, make_running};
use swimlet_fixtures::kube_client::Running;
use swimlet_judge::{NodeRef, NodeRoute, Routes};
use swimlet_kube_io::{HOLD_ANNOTATION, Mode};

use crate::heartbeats::next_pod;
use crate::server::Server;
use crate::support::{dead_node, reached, request_to, set_unknown};

fn nodes(server: &Server) -> Api<Node> {
    Api::all(server.client().unwrap())
}

async fn status(server: &Server) -> Value {
    json!(nodes(server).get("a").await.unwrap().status)
}

async fn set_info(server: &Server, info: Value) {
    let (params, patch) = (
        PatchParams::default(),
        Patch::Merge(json!({"status": {"nodeInfo": info}})),
    );
    nodes(server)
        .patch_status("a", &params, &patch)
        .await
        .unwrap();
}

async fn annotate(server: &Server, annotations: Value) {
    let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
    nodes(server)
        .patch("a", &PatchParams::default(), &patch)
        .await
        .unwrap();
}

/// Starts a leader that has seen the Node "a".
async fn leader(server: &Server, mode: Mode, through_nodes: bool) -> (Running, NodeRef) {
    let mut kube = Running::with_routes(server.config(), mode, through_nodes);
    let node = kube.node("a").await.node;
    kube.leads().await;
    (kube, node)
}

fn send(kube: &Running, node: &NodeRef) {
    kube.handle.request_through_node(node.clone()).unwrap();
}

async fn until_request_fails(kube: &Running) {
    kube.until_told("the failure", |told| {
        told.node_requests.pop() == Some(false)
    })
    .await;
}

async fn until_route_is(kube: &Running, node: &NodeRef, route: NodeRoute) {
    let is_route = |routes: &Routes| routes.node == route;
    kube.until_told("the route", |told| {
        told.routes.get(node.name.as_str()).is_some_and(is_route)
    })
    .await;
}

pub(crate) async fn a_request_changes_one_field_and_its_reset_is_reported(server: Server) {
    dead_node(&server, "a", &[]).await;
    set_info(&server, json!({"kubeletVersion": "v1.30.3+k3s1"})).await;
    let (kube, node) = leader(&server, Mode::Enforce, true).await;
    let mut expected = status(&server).await;
    expected["nodeInfo"]["kubeProxyVersion"] = json!("v1.30.3+k3s1.swimlet");
    send(&kube, &node);
    until_route_is(&kube, &node, NodeRoute::Requested).await;
    assert_eq!(status(&server).await, expected);
    set_info(&server, json!({"kubeProxyVersion": ""})).await;
    until_route_is(&kube, &node, NodeRoute::Idle).await;
    kube.until_told("the request's end", |told| told.node_requests == [true])
        .await;
}

pub(crate) async fn a_request_fails_if_the_node_changes_or_is_not_eligible(server: Server) {
    dead_node(&server, "a", &[]).await;
    let (kube, node) = leader(&server, Mode::Enforce, true).await;
    let before = status(&server).await["nodeInfo"].take();

    let replaced = NodeRef {
        uid: "another".into(),
        ..node.clone()
    };
    send(&kube, &replaced);
    until_request_fails(&kube).await;

    // The hold begins while the patch is in flight, and then stands.
    let mut patch = server.hold(request_to(Verb::Patch, "nodes"));
    send(&kube, &node);
    reached(&mut patch).await;
    annotate(&server, json!({HOLD_ANNOTATION: "maintenance"})).await;
    patch.release();
    until_request_fails(&kube).await;
    send(&kube, &node);
    until_request_fails(&kube).await;

    annotate(&server, json!({HOLD_ANNOTATION: null})).await;
    set_unknown(&server.client().unwrap(), "a", "NodeStatusUnknown").await;
    send(&kube, &node);
    until_request_fails(&kube).await;
    assert_eq!(status(&server).await["nodeInfo"], before);
}

pub(crate) async fn requests_are_off_in_observe_mode_and_by_the_setting(server: Server) {
    dead_node(&server, "a", &[]).await;
    for (mode, through_nodes) in [(Mode::Observe, true), (Mode::Enforce, false)] {
        let (kube, node) = leader(&server, mode, through_nodes).await;
        until_route_is(&kube, &node, NodeRoute::Off).await;
        kube.stopped().await.unwrap();
    }
}

pub(crate) async fn a_pod_that_does_not_run_is_reported_with_its_state(server: Server) {
    let pods: Api<Pod> = Api::namespaced(server.client().unwrap(), "swimlet-system");
    make_running(&pods, agent_pod("agent-a", "a")).await;
    let mut kube = Running::with_routes(server.config(), Mode::Enforce, false);
    let until_agent_runs = async |kube: &Running, runs: bool| {
        let is_told = |routes: &Routes| routes.agent_runs == runs;
        kube.until_told("the pod's state", |told| {
            told.routes.get("a").is_some_and(is_told)
        })
        .await;
    };
    let running = next_pod(&mut kube, "a").await;
    assert!(running.is_some());
    until_agent_runs(&kube, true).await;
    let container = json!({"name": "swimlet", "image": "i", "imageID": "", "ready": false,
        "restartCount": 0, "state": {"waiting": {"reason": "ImagePullBackOff"}}});
    let patch = Patch::Merge(json!({"status": {"containerStatuses": [container]}}));
    pods.patch_status("agent-a", &PatchParams::default(), &patch)
        .await
        .unwrap();
    assert_eq!(next_pod(&mut kube, "a").await, running);
    until_agent_runs(&kube, false).await;
}
