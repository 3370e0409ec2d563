//! swimlet's Node watch.

use kube::api::DeleteParams;
use serde_json::json;
use swimlet_fake_api::{Answer, StatusCode, Verb};
use swimlet_judge::{Input, WatchHealth};
use swimlet_kube_io::Mode;

use crate::server::Server;
use crate::support::{dead_node, kubelet, objects, reached, request_to, start};
use swimlet_fixtures::kube_client::until;

pub(crate) async fn a_node_missing_from_a_relist_is_reported_as_gone(server: Server) {
    let client = server.client().unwrap();
    let gone = kubelet(&server, "a", &[]).await;
    dead_node(&server, "b", &[]).await;
    gone.kill().await.unwrap();
    let watch = request_to(Verb::Watch, "nodes");
    let mut hold = server.hold(watch);
    let mut kube = start(&server, Mode::Observe);
    let seen = kube.node("a").await;
    reached(&mut hold).await;
    // The list is read, and no watch is open yet.
    let nodes = objects(&client, "Node", "nodes", false);
    nodes.delete("a", &DeleteParams::default()).await.unwrap();
    hold.answer(Answer::watch_expired());
    let node = kube
        .next("the Node's removal", |input| match input {
            Input::NodeGone(node) => Some(node),
            _ => None,
        })
        .await;
    assert_eq!(node, seen.node);
    assert_eq!(
        kube.handle
            .stats()
            .watch
            .expired
            .load(std::sync::atomic::Ordering::Relaxed),
        1
    );
}

/// Resuming the watch would deliver the same event again.
pub(crate) async fn an_undecodable_event_causes_a_relist(server: Server) {
    dead_node(&server, "a", &[]).await;
    let event = json!({"type": "MODIFIED", "object": {"metadata": {"name": ["a"]}}});
    let event = Answer::json(StatusCode::OK, &event);
    server.answer_all(request_to(Verb::Watch, "nodes"), event);
    let mut kube = start(&server, Mode::Observe);
    kube.node("a").await;
    dead_node(&server, "b", &[]).await;
    kube.node("b").await;
}

pub(crate) async fn the_watch_retries_until_the_api_server_is_up(server: Server) {
    dead_node(&server, "a", &[]).await;
    server.away().await.unwrap();
    let mut kube = start(&server, Mode::Observe);
    let failures = kube.handle.stats().watch.clone();
    until("a request has failed", async || {
        failures.failures.load(std::sync::atomic::Ordering::Relaxed) > 0
    })
    .await;
    assert!(!kube.handle.readiness().is_ready());
    assert_eq!(
        kube.handle.readiness().to_string(),
        "the API server is not responding"
    );
    server.back().await.unwrap();
    kube.node("a").await;
    kube.next("the end of the list", |input| {
        (input == Input::NodesListed).then_some(())
    })
    .await;
    kube.next("a fresh Node cache", |input| {
        (input == Input::NodeWatch(WatchHealth::Fresh)).then_some(())
    })
    .await;
    let handle = kube.handle.clone();
    until("it is ready", async || handle.readiness().is_ready()).await;
}
