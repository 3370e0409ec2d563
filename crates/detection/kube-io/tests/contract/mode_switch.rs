//! A change of the mode in swimlet's ConfigMap.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, DeleteParams, PostParams};
use serde_json::json;
use swimlet_fake_api::{Answer, Hold, StatusCode, Verb};
use swimlet_fixtures::kube_client::{Running, decision, until};
use swimlet_judge::{NodeSeen, Policy, Profile, WriteOutcome};
use swimlet_kube_io::{Mode, PolicyResolver};

use crate::raw_api::object;
use crate::server::Server;
use crate::support::{
    dead_node, decide_and_hold, node_pod_list, our_requests, reached, ready_status, request_to,
    value,
};

async fn set_mode(server: &Server, mode: &str) {
    let maps = Api::<ConfigMap>::namespaced(server.client().unwrap(), "swimlet-system");
    // The fake API server starts without it.
    let _ = maps.delete("swimlet", &DeleteParams::default()).await;
    let map = object(json!({"metadata": {"name": "swimlet"}, "data": {"mode": mode}}));
    maps.create(&PostParams::default(), &map).await.unwrap();
}

/// Starts a leader in `mode` while the ConfigMap says `enforce`, and returns it with the Node "a".
pub(crate) async fn leader(server: &Server, mode: Mode) -> (Running, NodeSeen) {
    set_mode(server, "enforce").await;
    let mut kube = Running::following_mode(server.config(), mode);
    let seen = kube.last_seen("a").await;
    kube.leads().await;
    (kube, seen)
}

/// Writes `mode`, and holds the next poll. A test can thus switch before another request that it
/// holds times out.
pub(crate) async fn prepare(server: &Server, mode: &str) -> Hold {
    let mut poll = server.hold(request_to(Verb::Get, "configmaps"));
    reached(&mut poll).await;
    set_mode(server, mode).await;
    poll
}

pub(crate) async fn switch(kube: &Running, poll: Hold) {
    poll.release();
    kube.until_told("the judge has the new mode", |told| {
        !std::mem::take(&mut told.policy_changes).is_empty()
    })
    .await;
}

pub(crate) async fn observe_stops_a_mark_in_flight_and_enforce_resumes(server: Server) {
    dead_node(&server, "a", &[]).await;
    let (mut kube, seen) = leader(&server, Mode::Enforce).await;
    let read = decide_and_hold(&server, &mut kube, &seen, request_to(Verb::Get, "nodes")).await;
    switch(&kube, prepare(&server, "observe").await).await;
    read.release();
    assert_eq!(kube.outcome().await, WriteOutcome::Superseded);
    kube.assert_outcome(&decision(&seen), WriteOutcome::WouldWrite)
        .await;
    assert!(our_requests(&server, "nodes", "status", Verb::Patch).is_empty());

    // The cleaners' orders and the heartbeat requests follow these.
    assert_eq!(kube.handle.mode(&seen.node.name), Mode::Observe);
    assert!(kube.handle.is_mode_lowered());
    dead_node(&server, "new", &[]).await;
    let new = kube.last_seen("new").await;
    let policy = kube.handle.policy(&new.node).unwrap();
    assert_eq!(
        (
            policy.mode,
            policy.profile,
            policy.node_mark_delay.as_secs()
        ),
        (Mode::Observe, Profile::Cautious, 60)
    );

    set_mode(&server, "enforce").await;
    until("it enforces", async || {
        kube.handle.policy(&seen.node).is_none()
    })
    .await;
    kube.write(&decision(&seen)).await;
}

pub(crate) async fn observe_stops_the_pods_of_a_marked_node(server: Server) {
    dead_node(&server, "a", &["web"]).await;
    let (mut kube, seen) = leader(&server, Mode::Enforce).await;
    let poll = prepare(&server, "observe").await;
    let mut list = server.hold(node_pod_list());
    kube.write(&decision(&seen)).await;
    reached(&mut list).await;
    switch(&kube, poll).await;
    list.release();
    let pods = &kube.handle.stats().pods;
    until("the pass ends", async || {
        value(&pods.interrupted) + value(&pods.marked) > 0
    })
    .await;
    assert_eq!(
        ready_status(&server.client().unwrap(), "Pod", "web").await,
        "True"
    );
}

pub(crate) async fn an_invalid_mode_means_observe_and_a_failed_read_changes_nothing(
    server: Server,
) {
    dead_node(&server, "a", &[]).await;
    let (mut kube, seen) = leader(&server, Mode::Enforce).await;
    let missing = Answer::status(StatusCode::NOT_FOUND, "NotFound", "not found");
    prepare(&server, "enforce").await.answer(missing);
    let poll = prepare(&server, "Observe").await;
    assert_eq!(kube.handle.default_mode(), Mode::Enforce);
    switch(&kube, poll).await;
    prepare(&server, "enforce")
        .await
        .answer(Answer::forbidden("no"));
    let poll = prepare(&server, "observe").await;
    assert_eq!(kube.handle.default_mode(), Mode::Observe);
    poll.release();

    let enforced = |_: &_| Some(Policy::new(Mode::Enforce, Profile::Default));
    kube.handle
        .set_policy_resolver(PolicyResolver::new(enforced));
    kube.write(&decision(&seen)).await;
}

pub(crate) async fn an_aggregator_that_started_in_observe_mode_stays_there(server: Server) {
    dead_node(&server, "a", &[]).await;
    let (mut kube, seen) = leader(&server, Mode::Observe).await;
    kube.assert_outcome(&decision(&seen), WriteOutcome::WouldWrite)
        .await;
    assert!(our_requests(&server, "configmaps", "", Verb::Get).is_empty());
}
