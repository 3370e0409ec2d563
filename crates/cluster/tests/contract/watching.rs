//! The watch of Nodes.

use kube::api::DeleteParams;
use serde_json::json;
use swimlet_cluster::Mode;
use swimlet_standin::{Answer, StatusCode, Verb};
use swimlet_verdict::{Input, WatchHealth};

use crate::server::Server;
use crate::support::{dead, kubelet, objects, reached, start, to};
use swimlet_fixtures::edge::until;

/// Guards the relist: what vanished while nobody watched is told.
pub(crate) async fn a_node_that_vanished_before_a_relist_is_told_as_gone(server: Server) {
    let client = server.client().unwrap();
    let gone = kubelet(&server, "a", &[]).await;
    dead(&server, "b", &[]).await;
    gone.kill().await.unwrap();
    let watch = to(Verb::Watch, "nodes");
    let mut hold = server.hold(watch);
    let mut edge = start(&server, Mode::Observe);
    let seen = edge.node("a").await;
    reached(&mut hold).await;
    // The list is read, and no watch is open yet.
    let nodes = objects(&client, "Node", "nodes", false);
    nodes.delete("a", &DeleteParams::default()).await.unwrap();
    hold.answer(Answer::watch_expired());
    let node = edge
        .next("the node's end", |input| match input {
            Input::NodeGone(node) => Some(node),
            _ => None,
        })
        .await;
    assert_eq!(node, seen.node);
    assert_eq!(
        edge.handle
            .stats()
            .watch
            .expired
            .load(std::sync::atomic::Ordering::Relaxed),
        1
    );
}

/// Guards the picture after etcd was restored from a backup: the server accepts a watch from a version that it has
/// yet to reach, and says nothing on it.
pub(crate) async fn a_watch_from_a_version_to_come_is_given_up(server: Server) {
    let ahead = json!({"kind": "NodeList", "apiVersion": "v1", "items": [],
                       "metadata": {"resourceVersion": "900000000"}});
    let ahead = Answer::json(StatusCode::OK, &ahead);
    server.answer_next(1, to(Verb::List, "nodes"), ahead);
    let mut edge = start(&server, Mode::Observe);
    edge.next("the list's end", |input| {
        (input == Input::NodesListed).then_some(())
    })
    .await;
    dead(&server, "a", &[]).await;
    edge.node("a").await;
}

/// Guards the picture against an event that cannot be read: it would come again whenever the watch goes on.
pub(crate) async fn an_event_that_cannot_be_read_is_got_round(server: Server) {
    dead(&server, "a", &[]).await;
    let event = json!({"type": "MODIFIED", "object": {"metadata": {"name": ["a"]}}});
    let event = Answer::json(StatusCode::OK, &event);
    server.answer_all(to(Verb::Watch, "nodes"), event);
    let mut edge = start(&server, Mode::Observe);
    edge.node("a").await;
    dead(&server, "b", &[]).await;
    edge.node("b").await;
}

/// Guards an API server that is away at the start: it is waited for, and said so.
pub(crate) async fn an_api_server_that_is_away_at_the_start_is_waited_for(server: Server) {
    dead(&server, "a", &[]).await;
    server.away().await.unwrap();
    let mut edge = start(&server, Mode::Observe);
    let failures = edge.handle.stats().watch.clone();
    until("it was tried", async || {
        failures.failures.load(std::sync::atomic::Ordering::Relaxed) > 0
    })
    .await;
    assert!(!edge.handle.readiness().is_ready());
    assert_eq!(
        edge.handle.readiness().to_string(),
        "the API server is not responding"
    );
    server.back().await.unwrap();
    edge.node("a").await;
    edge.next("the list's end", |input| {
        (input == Input::NodesListed).then_some(())
    })
    .await;
    edge.next("a fresh picture", |input| {
        (input == Input::NodeWatch(WatchHealth::Fresh)).then_some(())
    })
    .await;
    let handle = edge.handle.clone();
    until("the edge is ready", async || handle.readiness().is_ready()).await;
}
