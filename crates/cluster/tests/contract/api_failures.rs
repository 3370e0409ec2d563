//! Failures between swimlet and the API server: HTML from a proxy, expired tokens and dead
//! connections.

use std::time::Duration;

use kube::api::PostParams;
use serde_json::json;
use swimlet_cluster::Mode;
use swimlet_standin::{Answer, Matcher, StatusCode, Verb};
use swimlet_verdict::{Input, WatchHealth, WriteOutcome};

use crate::server::Server;
use crate::support::{
    USER_AGENT, assert_read_back, dead_node, objects, our_requests, reached, request_to,
    short_lease, value,
};
use swimlet_fixtures::edge::{Running, config, decision, until};

/// The patch may have been applied, and only the Node can show that.
pub(crate) async fn the_node_is_read_back_after_an_html_response_to_its_patch(server: Server) {
    dead_node(&server, "a", &[]).await;
    let mut edge = Running::start(server.config(), config("agg-0", Mode::Enforce));
    let seen = edge.node("a").await;
    edge.leads().await;
    let html = Answer::html(StatusCode::OK);
    assert_read_back(&server, &mut edge, &seen, Some(html)).await;
    edge.write(&decision(&seen)).await;
}

pub(crate) async fn without_a_valid_token_no_node_is_marked(server: Server) {
    dead_node(&server, "a", &[]).await;
    let mut edge = Running::start(server.config(), short_lease());
    let seen = edge.node("a").await;
    edge.leads().await;
    server.answer_all(
        Matcher::any().user_agent(USER_AGENT),
        Answer::unauthorized(),
    );
    let handle = edge.handle.clone();
    until("leadership has expired", async || {
        !handle.leadership().leads()
    })
    .await;
    edge.handle.decide(decision(&seen)).unwrap();
    assert_eq!(edge.outcome().await, WriteOutcome::Failed);
    server.clear_answers();
    edge.leads().await;
    edge.write(&decision(&seen)).await;
}

pub(crate) async fn an_expired_list_is_restarted(server: Server) {
    dead_node(&server, "a", &[]).await;
    server.answer_next(1, request_to(Verb::List, "nodes"), Answer::gone());
    let mut edge = Running::start(server.config(), config("agg-0", Mode::Observe));
    edge.next("the end of the list", |input| {
        (input == Input::NodesListed).then_some(())
    })
    .await;
    assert_eq!(edge.last_seen("a").await.node.name.as_str(), "a");
    assert_eq!(our_requests(&server, "nodes", "", Verb::List).len(), 2);
}

pub(crate) async fn a_broken_watch_resumes_without_a_new_list(server: Server) {
    dead_node(&server, "a", &[]).await;
    let client = server.client().unwrap();
    let mut edge = Running::start(server.config(), config("agg-0", Mode::Observe));
    edge.next("a fresh Node cache", |input| {
        (input == Input::NodeWatch(WatchHealth::Fresh)).then_some(())
    })
    .await;
    until("the watch is open", async || {
        !our_requests(&server, "nodes", "", Verb::Watch).is_empty()
    })
    .await;
    let mut next = server.hold(request_to(Verb::Watch, "nodes"));
    server.away().await.unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    server.back().await.unwrap();
    reached(&mut next).await;
    let nodes = objects(&client, "Node", "nodes", false);
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "b"}});
    let node = serde_json::from_value(node).unwrap();
    nodes.create(&PostParams::default(), &node).await.unwrap();
    next.release();
    edge.node("b").await;
    assert_eq!(value(&edge.handle.stats().watch.lists), 1);
}
