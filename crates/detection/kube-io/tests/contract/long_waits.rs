//! Cases that wait for timers for 10 s or more.

use std::time::Duration;

use k8s_openapi::api::core::v1::ServiceAccount;
use kube::api::{Api, PostParams};
use kube::config::AuthInfo;
use serde_json::json;
use swimlet_fake_api::{Answer, Matcher, RequestRecord, StatusCode, Verb};
use swimlet_fixtures::kube_client::{Running, config, decision, until};
use swimlet_judge::{Input, PodOrder, PodReport, Verdict, WatchHealth, WriteOutcome};
use swimlet_kube_io::Mode;
use temp_dir::TempDir;

use super::server::Server;
use super::support::{
    Setup, USER_AGENT, dead_node, ready_status, request_to, set_unknown, short_lease, start, value,
};

/// The token in the pod's volume has expired, and the kubelet replaces it late.
pub(crate) async fn a_rotated_token_file_is_reloaded(server: Server) {
    dead_node(&server, "a", &[]).await;
    let folder = TempDir::new().unwrap();
    let file = folder.child("token");
    std::fs::write(&file, "run out").unwrap();
    let mut kubeconfig = server.config();
    kubeconfig.auth_info = AuthInfo {
        token_file: Some(file.display().to_string()),
        ..AuthInfo::default()
    };
    let mut kube = Running::start(kubeconfig, config("agg-0", Mode::Enforce));
    let refused =
        |request: &RequestRecord| request.user_agent.starts_with(USER_AGENT) && request.code == 401;
    until("the expired token is rejected", async || {
        server.requests().iter().any(refused)
    })
    .await;

    let accounts = Api::<ServiceAccount>::namespaced(
        server.client_named("kubelet").unwrap(),
        "swimlet-system",
    );
    let request = json!({"metadata": {}, "spec": {"audiences": []}});
    let request = serde_json::from_value(request).unwrap();
    let answer = accounts
        .create_token_request("swimlet-aggregator", &PostParams::default(), &request)
        .await
        .unwrap();
    std::fs::write(&file, answer.status.unwrap().token).unwrap();
    kube.leads().await;
    let seen = kube.node("a").await;
    kube.write(&decision(&seen)).await;
}

/// A route drops every packet, so no connection reports an error.
pub(crate) async fn a_black_holed_connection_ends_leadership_and_makes_the_cache_stale(
    server: Server,
) {
    dead_node(&server, "a", &[]).await;
    let mut kube = Running::start(server.config(), short_lease());
    let seen = kube.node("a").await;
    kube.leads().await;
    server.swallow().await;
    let handle = kube.handle.clone();
    until("leadership has expired", async || {
        !handle.leadership().leads()
    })
    .await;
    kube.decide(decision(&seen));
    assert_eq!(kube.outcome().await, WriteOutcome::Failed);
    kube.next("a stale Node cache", |input| {
        (input == Input::NodeWatch(WatchHealth::Stale)).then_some(())
    })
    .await;
    server.away().await.unwrap();
    server.back().await.unwrap();
    kube.next("a fresh Node cache", |input| {
        (input == Input::NodeWatch(WatchHealth::Fresh)).then_some(())
    })
    .await;
    kube.leads().await;
    kube.write(&decision(&seen)).await;
    assert_eq!(
        ready_status(&server.client().unwrap(), "Node", "a").await,
        "Unknown"
    );
}

/// After etcd is restored from a backup, the server accepts a watch from a version that it has not
/// reached, and sends nothing on it.
pub(crate) async fn a_watch_from_a_future_version_causes_a_relist(server: Server) {
    let ahead = json!({"kind": "NodeList", "apiVersion": "v1", "items": [],
                       "metadata": {"resourceVersion": "900000000"}});
    let ahead = Answer::json(StatusCode::OK, &ahead);
    server.answer_next(1, request_to(Verb::List, "nodes"), ahead);
    let mut kube = start(&server, Mode::Observe);
    kube.next("the end of the list", |input| {
        (input == Input::NodesListed).then_some(())
    })
    .await;
    assert!(!kube.handle.is_rolled_back());
    dead_node(&server, "a", &[]).await;
    kube.node("a").await;
    assert!(kube.handle.is_rolled_back());
}

/// The kubelet reverts the pod's mark, and dies before it reverts the Node's.
pub(crate) async fn a_pod_that_is_ready_again_is_reported_and_waits_for_the_next_order(
    server: Server,
) {
    let mut setup = Setup::of(server, Mode::Enforce, &["web"]).await;
    setup.kube.write(&decision(&setup.seen)).await;
    let stats = setup.kube.handle.stats().pods.clone();
    until("the pod is marked", async || value(&stats.done) > 0).await;
    setup.set_condition("web", "Ready", "True").await;
    assert_eq!(setup.report().await, PodReport::Reverted);
    assert_eq!(setup.pod_patches(), [200]);
    setup.carry_out(PodOrder::MarkRemaining).await;
    assert_eq!(setup.ready("web").await, "False");
}

/// A proxy may return an HTML page with any status code.
pub(crate) async fn html_responses_end_leadership_and_writes_until_the_server_recovers(
    server: Server,
) {
    dead_node(&server, "a", &[]).await;
    let mut kube = Running::start(server.config(), short_lease());
    let seen = kube.node("a").await;
    for code in [StatusCode::OK, StatusCode::BAD_GATEWAY] {
        kube.leads().await;
        server.answer_all(Matcher::any().user_agent(USER_AGENT), Answer::html(code));
        let handle = kube.handle.clone();
        until("leadership has expired", async || {
            !handle.leadership().leads()
        })
        .await;
        kube.decide(decision(&seen));
        assert_eq!(kube.outcome().await, WriteOutcome::Failed, "{code}");
        assert_eq!(
            handle.readiness().to_string(),
            "the API server is not responding"
        );
        server.clear_answers();
    }
    kube.leads().await;
    kube.write(&decision(&seen)).await;
}

/// Kubernetes does not mark the pods of a Node that swimlet has marked.
pub(crate) async fn pods_are_marked_although_each_node_read_is_slow(server: Server) {
    let client = server.client().unwrap();
    dead_node(&server, "a", &["web"]).await;
    set_unknown(&client, "a", Verdict::Unreachable.reason().unwrap()).await;
    server.delay_all(request_to(Verb::Get, "nodes"), Duration::from_millis(2_100));
    let mut running = Running::start(server.config(), config("agg-0", Mode::Enforce));
    running.last_seen("a").await;
    running.order("a", PodOrder::MarkRemaining);
    let stats = &running.handle.stats().pods;
    until("the pod is marked", async || value(&stats.marked) == 1).await;
    assert_eq!(ready_status(&client, "Pod", "web").await, "False");
}
