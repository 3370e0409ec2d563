//! The agent pod watch and heartbeat requests.

use http::Request;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use swimlet_fake_api::{Answer, Hold, StatusCode, Verb};
use swimlet_judge::{AgentPod, ECHO_GAP_MAX, HeartbeatRequest, Input};
use swimlet_kube_io::{
    Clients, HeartbeatRequests, Mode, PAUSE_ANNOTATION, REQUESTS_AT_ONCE, REQUESTS_QUEUED_MAX,
    request_patch,
};

use crate::server::Server;
use crate::support::{dead_node, our_requests, reached, request_to, value};
use swimlet_fixtures::control_plane::{agent_pod, make_running};
use swimlet_fixtures::kube_client::{Running, config, decision, until};

fn start(server: &Server, mode: Mode) -> Running {
    let clients = Clients::from_config(server.config()).unwrap();
    Running::with_heartbeats(clients, config("agg-0", mode), HeartbeatRequests::Auto)
}

fn pods(server: &Server) -> Api<Pod> {
    Api::namespaced(server.client().unwrap(), "swimlet-system")
}

/// Creates the agent pod of node "a", and starts a leader that has seen it.
async fn leader(server: &Server) -> (Running, AgentPod) {
    make_running(&pods(server), agent_pod("agent-a", "a")).await;
    let mut kube = start(server, Mode::Enforce);
    let pod = next_pod(&mut kube, "a").await.unwrap();
    kube.leads().await;
    (kube, pod)
}

/// Returns the next pod change, which must be on `expected`. No request may fail before it.
pub(crate) async fn next_pod(kube: &mut Running, expected: &str) -> Option<AgentPod> {
    let change = kube.next("an agent pod", |input| match input {
        Input::AgentPod { node, pod } => Some((node, pod)),
        Input::RequestFailed(node) => panic!("the request to {node} failed"),
        _ => None,
    });
    let (node, pod) = change.await;
    assert_eq!(node.as_str(), expected, "{pod:?}");
    pod
}

fn request(pod: &AgentPod) -> HeartbeatRequest {
    HeartbeatRequest {
        node: "a".parse().unwrap(),
        pod: pod.uid.clone(),
        generation: pod.generation,
    }
}

async fn assert_request_fails(kube: &mut Running, request: HeartbeatRequest) {
    kube.handle.request_heartbeat(request).unwrap();
    next_failure(kube).await;
}

async fn next_failure(kube: &mut Running) {
    let failed = Input::RequestFailed("a".parse().unwrap());
    kube.next("the failure", |input| (input == failed).then_some(()))
        .await;
}

async fn set_status(server: &Server, name: &str, status: Value) {
    let (params, patch) = (PatchParams::default(), json!({"status": status}));
    let (pods, patch) = (pods(server), Patch::Strategic(patch));
    pods.patch_status(name, &params, &patch).await.unwrap();
}

async fn delete(server: &Server, name: &str) {
    let now = DeleteParams::default().grace_period(0);
    pods(server).delete(name, &now).await.unwrap();
}

async fn generation(server: &Server) -> Option<i64> {
    let pod = pods(server).get("agent-a").await.unwrap();
    pod.metadata.generation
}

pub(crate) async fn a_request_raises_the_generation_and_its_echo_is_reported(server: Server) {
    let (mut kube, mut pod) = leader(&server).await;
    assert_eq!((pod.generation, pod.requested, pod.observed), (1, 0, None));
    for raised in [2, 3] {
        kube.handle.request_heartbeat(request(&pod)).unwrap();
        (pod.generation, pod.requested) = (raised, raised);
        assert_eq!(next_pod(&mut kube, "a").await.as_ref(), Some(&pod));
        set_status(&server, "agent-a", json!({"message": raised.to_string()})).await;
        set_status(&server, "agent-a", json!({"observedGeneration": raised})).await;
        pod.observed = Some(raised);
        assert_eq!(next_pod(&mut kube, "a").await.as_ref(), Some(&pod));
    }
}

/// A pod from a backup has generation 1, and the value of its first request.
pub(crate) async fn a_request_to_a_restored_pod_raises_the_generation(server: Server) {
    let mut restored = agent_pod("agent-a", "a");
    restored["spec"]["tolerations"][1]["tolerationSeconds"] = json!(2);
    make_running(&pods(&server), restored).await;
    let mut kube = start(&server, Mode::Enforce);
    let mut pod = next_pod(&mut kube, "a").await.unwrap();
    kube.leads().await;
    for raised in [2, 3] {
        kube.handle.request_heartbeat(request(&pod)).unwrap();
        pod = next_pod(&mut kube, "a").await.unwrap();
        assert_eq!((pod.generation, pod.requested), (raised, raised));
    }
}

pub(crate) async fn a_request_for_an_outdated_pod_changes_nothing(server: Server) {
    let (mut kube, pod) = leader(&server).await;
    let mut stale = request(&pod);
    stale.generation += 1;
    assert_request_fails(&mut kube, stale).await;
    assert_eq!(generation(&server).await, Some(1));

    // The pod is replaced while the patch is in flight.
    let mut patch = server.hold(request_to(Verb::Patch, "pods"));
    kube.handle.request_heartbeat(request(&pod)).unwrap();
    reached(&mut patch).await;
    delete(&server, "agent-a").await;
    make_running(&pods(&server), agent_pod("agent-a", "a")).await;
    patch.release();
    next_failure(&mut kube).await;
    assert_eq!(generation(&server).await, Some(1));
}

pub(crate) async fn a_request_that_is_denied_or_undone_fails(server: Server) {
    let (mut kube, pod) = leader(&server).await;
    let unchanged = serde_json::to_value(pods(&server).get("agent-a").await.unwrap()).unwrap();
    let mut undone = unchanged.clone();
    undone["metadata"]["generation"] = json!(2);
    for answer in [
        Answer::forbidden("denied by a webhook"),
        Answer::too_many_requests(1),
        Answer::json(StatusCode::OK, &unchanged),
        Answer::json(StatusCode::OK, &undone),
    ] {
        server.answer_next(1, request_to(Verb::Patch, "pods"), answer);
        assert_request_fails(&mut kube, request(&pod)).await;
    }
    assert_eq!(generation(&server).await, Some(1), "a request was retried");
}

/// Sends a request and aborts it by an API failover. Returns its repeat, which is held.
async fn aborted_request(server: &Server, kube: &Running, pod: &AgentPod) -> Hold {
    let [mut first, mut repeat] = [(); 2].map(|()| server.hold(request_to(Verb::Patch, "pods")));
    kube.handle.request_heartbeat(request(pod)).unwrap();
    reached(&mut first).await;
    kube.handle.leave_api_server(&"a".parse().unwrap());
    reached(&mut repeat).await;
    first.answer(Answer::internal_error());
    repeat
}

/// Applies a JSON patch to the agent pod as the admin.
async fn patch_pod(server: &Server, patch: &Value) {
    let request = Request::patch("/api/v1/namespaces/swimlet-system/pods/agent-a")
        .header("content-type", "application/json-patch+json")
        .body(patch.to_string().into_bytes());
    let client = server.client().unwrap();
    client.request::<Pod>(request.unwrap()).await.unwrap();
}

pub(crate) async fn an_aborted_request_is_repeated_and_stored_once(server: Server) {
    let (mut kube, pod) = leader(&server).await;
    aborted_request(&server, &kube, &pod).await.release();
    let pod = next_pod(&mut kube, "a").await.unwrap();
    assert_eq!((pod.generation, pod.requested), (2, 2));

    // This time, the aborted patch is applied after all.
    let aborted = request_patch(&pods(&server).get("agent-a").await.unwrap());
    let repeat = aborted_request(&server, &kube, &pod).await;
    patch_pod(&server, &aborted.unwrap()).await;
    repeat.release();
    assert_eq!(next_pod(&mut kube, "a").await.unwrap().requested, 3);
    let later = tokio::time::timeout(ECHO_GAP_MAX, next_pod(&mut kube, "a")).await;
    assert!(later.is_err(), "{later:?}");
    let patches = our_requests(&server, "pods", "", Verb::Patch);
    assert!(patches.iter().any(|patch| patch.code == 422), "{patches:?}");
}

pub(crate) async fn a_repeat_fails_if_another_change_raised_the_generation(server: Server) {
    let (mut kube, pod) = leader(&server).await;
    let repeat = aborted_request(&server, &kube, &pod).await;
    let image = json!([{"op": "add", "path": "/spec/containers/0/image", "value": "other"}]);
    patch_pod(&server, &image).await;
    repeat.release();
    next_failure(&mut kube).await;
    assert_eq!(generation(&server).await, Some(2));
}

pub(crate) async fn a_request_that_is_always_aborted_fails_after_four_repeats(server: Server) {
    let (mut kube, pod) = leader(&server).await;
    let mut copies = [(); 6].map(|()| server.hold(request_to(Verb::Patch, "pods")));
    let handle = kube.handle.clone();
    let mut aborted = 0;
    let abort_each = async {
        for copy in &mut copies {
            reached(copy).await;
            handle.leave_api_server(&"a".parse().unwrap());
            aborted += 1;
        }
    };
    tokio::select! {
        () = abort_each => {}
        () = assert_request_fails(&mut kube, request(&pod)) => {}
    }
    assert!((2..=5).contains(&aborted), "{aborted} copies were sent");
    for copy in copies {
        copy.answer(Answer::internal_error());
    }
}

pub(crate) async fn a_pause_stops_requests(server: Server) {
    let (mut kube, pod) = leader(&server).await;
    let leases: Api<Lease> = Api::namespaced(server.client().unwrap(), "swimlet-system");
    let pause = Patch::Merge(json!({"metadata": {"annotations": {PAUSE_ANNOTATION: "test"}}}));
    let params = PatchParams::default();
    let paused = leases.patch("swimlet-aggregator", &params, &pause).await;
    paused.unwrap();
    until("it is paused", async || kube.handle.pause().is_some()).await;
    assert_request_fails(&mut kube, request(&pod)).await;
    assert!(our_requests(&server, "pods", "", Verb::Patch).is_empty());
}

pub(crate) async fn a_follower_watches_and_sends_no_request(server: Server) {
    let (_leader, pod) = leader(&server).await;
    let clients = Clients::from_config(server.config()).unwrap();
    let config = config("agg-1", Mode::Observe);
    let mut follower = Running::with_heartbeats(clients, config, HeartbeatRequests::Always);
    assert_eq!(next_pod(&mut follower, "a").await.as_ref(), Some(&pod));
    assert_request_fails(&mut follower, request(&pod)).await;
    assert!(our_requests(&server, "pods", "", Verb::Patch).is_empty());
}

pub(crate) async fn observe_mode_does_not_watch_pods_by_default(server: Server) {
    let kube = start(&server, Mode::Observe);
    kube.leads().await;
    let request = HeartbeatRequest {
        node: "a".parse().unwrap(),
        pod: "uid".into(),
        generation: 1,
    };
    assert!(kube.handle.request_heartbeat(request).is_err());
    let list = request_to(Verb::List, "pods").namespace("swimlet-system");
    assert!(!server.requests().iter().any(|sent| list.matches(sent)));
}

pub(crate) async fn stalled_requests_are_bounded_and_do_not_delay_marking(server: Server) {
    let (mut kube, pod) = leader(&server).await;
    dead_node(&server, "b", &[]).await;
    let seen = kube.node("b").await;
    let stall = request_to(Verb::Patch, "pods").no_subresource();
    server.delay_all(stall, swimlet_fixtures::kube_client::PATIENCE);
    let sent = (0..=REQUESTS_QUEUED_MAX + REQUESTS_AT_ONCE)
        .filter(|_| kube.handle.request_heartbeat(request(&pod)).is_ok())
        .count();
    assert!(sent <= REQUESTS_QUEUED_MAX + REQUESTS_AT_ONCE);
    assert!(value(&kube.handle.heartbeat_stats().queue_overflow) > 0);
    kube.decide(decision(&seen));
    let (mut failed, mut has_outcome) = (0, false);
    kube.next("every failure and the mark", |input| {
        failed += usize::from(matches!(input, Input::RequestFailed(_)));
        has_outcome |= matches!(input, Input::Written { .. });
        (failed == sent && has_outcome).then_some(())
    })
    .await;
    assert_eq!(value(&kube.handle.stats().client.waited), 0);
}

/// PodGC sets `observedGeneration` when it fails a pod, which would look like an echo.
pub(crate) async fn a_terminal_or_foreign_pod_is_no_agent_pod(server: Server) {
    let (mut kube, pod) = leader(&server).await;
    let mut foreign = agent_pod("aggregator", "b");
    foreign["metadata"]["labels"]["app.kubernetes.io/component"] = json!("aggregator");
    make_running(&pods(&server), foreign).await;
    let failed = json!({"phase": "Failed", "observedGeneration": 1});
    set_status(&server, "agent-a", failed).await;
    assert_eq!(next_pod(&mut kube, "a").await, None);
    assert_request_fails(&mut kube, request(&pod)).await;
    assert!(our_requests(&server, "pods", "", Verb::Patch).is_empty());
}

pub(crate) async fn a_broken_watch_is_reported_and_a_relist_drops_deleted_pods(server: Server) {
    let (mut kube, _) = leader(&server).await;
    make_running(&pods(&server), agent_pod("agent-b", "b")).await;
    assert!(next_pod(&mut kube, "b").await.is_some());
    let mut watch = server.hold(request_to(Verb::Watch, "pods"));
    server.away().await.unwrap();
    kube.next("the loss of the API server", |input| {
        (input == Input::ApiServerLost).then_some(())
    })
    .await;
    server.back().await.unwrap();
    reached(&mut watch).await;
    delete(&server, "agent-b").await;
    watch.answer(Answer::watch_expired());
    let change = kube.next("the deletion", |input| match input {
        Input::AgentPod { node, pod } => Some((node.to_string(), pod)),
        Input::ApiServerLost => panic!("a 410 is no loss of the API server"),
        _ => None,
    });
    assert_eq!(change.await, ("b".to_owned(), None));
}

/// The previous release's permissions allow listing pods, but not watching them.
pub(crate) async fn a_forbidden_watch_reports_no_pods_and_keeps_readiness(server: Server) {
    make_running(&pods(&server), agent_pod("agent-a", "a")).await;
    server.answer_all(
        request_to(Verb::Watch, "pods"),
        Answer::forbidden("an old Role"),
    );
    let mut kube = start(&server, Mode::Enforce);
    until("the watch is refused and the client is ready", async || {
        let refused = value(&kube.handle.heartbeat_stats().watch_failures) > 0;
        refused && kube.handle.readiness().is_ready()
    })
    .await;
    while let Ok(input) = kube.inputs.try_recv() {
        let is_of_pods = matches!(input, Input::AgentPod { .. } | Input::ApiServerLost);
        assert!(!is_of_pods, "{input:?}");
    }
    server.clear_answers();
    assert!(next_pod(&mut kube, "a").await.is_some());
}

pub(crate) async fn a_control_plane_node_is_reported_after_its_node(server: Server) {
    let nodes: Api<Node> = Api::all(server.client().unwrap());
    let control_plane = json!({"node-role.kubernetes.io/control-plane": ""});
    for (name, labels) in [("a", json!({})), ("b", control_plane)] {
        let node = json!({"metadata": {"name": name, "labels": labels}});
        let node = serde_json::from_value(node).unwrap();
        nodes.create(&PostParams::default(), &node).await.unwrap();
    }
    let mut kube = start(&server, Mode::Observe);
    let node = kube.next("a control plane node", |input| match input {
        Input::ControlPlaneNode(node) => Some(node),
        _ => None,
    });
    let node = node.await;
    assert_eq!(node, kube.last_seen("b").await.node);
}
