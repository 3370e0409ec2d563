//! Answers that bring nothing: from a proxy, to a token that has run out, over a connection that is
//! dead and does not say so.

use std::time::Duration;

use k8s_openapi::api::core::v1::ServiceAccount;
use kube::api::{Api, PostParams};
use kube::config::AuthInfo;
use serde_json::json;
use swimlet_cluster::{EdgeConfig, Mode};
use swimlet_standin::{Answer, Matcher, RequestRecord, StatusCode, Verb};
use swimlet_verdict::{Input, WatchHealth, WriteOutcome};

use crate::plain::object;
use crate::server::Server;
use crate::support::{US, assert_read_back, dead, objects, ours, reached, ready_status, to, value};
use swimlet_fixtures::edge::{QUICK, Running, config, decision, until};

fn quick() -> EdgeConfig {
    let mut quick = config("agg-0", Mode::Enforce);
    quick.election.timing = QUICK;
    quick
}

/// Guards against whatever stands between us and the API server and answers in its place: a page of
/// HTML is no object, whatever its status, and no permission to go on. Afterwards all goes on.
pub(crate) async fn an_api_server_that_answers_html_is_none(server: Server) {
    dead(&server, "a", &[]).await;
    let mut edge = Running::start(server.config(), quick());
    let seen = edge.node("a").await;
    for code in [StatusCode::OK, StatusCode::BAD_GATEWAY] {
        edge.leads().await;
        server.answer_all(Matcher::any().user_agent(US), Answer::html(code));
        let handle = edge.handle.clone();
        until("it no longer leads", async || !handle.leadership().leads()).await;
        edge.handle.decide(decision(&seen)).unwrap();
        assert_eq!(edge.outcome().await, WriteOutcome::Failed, "{code}");
        assert_eq!(
            handle.readiness().to_string(),
            "the API server is not responding"
        );
        server.clear_answers();
    }
    edge.leads().await;
    edge.write(&decision(&seen)).await;
}

/// Guards a write whose answer is a page of HTML: it may have happened, and only the Node can tell.
pub(crate) async fn a_write_that_html_answers_is_looked_up(server: Server) {
    dead(&server, "a", &[]).await;
    let mut edge = Running::start(server.config(), config("agg-0", Mode::Enforce));
    let seen = edge.node("a").await;
    edge.leads().await;
    let html = Answer::html(StatusCode::OK);
    assert_read_back(&server, &mut edge, &seen, Some(html)).await;
    edge.write(&decision(&seen)).await;
}

/// Guards an aggregator whose token has run out: it stops leading and writes nothing, and goes on by
/// itself once its token is taken again.
pub(crate) async fn without_a_valid_token_nothing_is_written(server: Server) {
    dead(&server, "a", &[]).await;
    let mut edge = Running::start(server.config(), quick());
    let seen = edge.node("a").await;
    edge.leads().await;
    server.answer_all(Matcher::any().user_agent(US), Answer::unauthorized());
    let handle = edge.handle.clone();
    until("it no longer leads", async || !handle.leadership().leads()).await;
    edge.handle.decide(decision(&seen)).unwrap();
    assert_eq!(edge.outcome().await, WriteOutcome::Failed);
    server.clear_answers();
    edge.leads().await;
    edge.write(&decision(&seen)).await;
}

/// Guards an aggregator whose kubelet was late: the token in its pod's volume has run out, and it goes
/// on by itself, within a minute, once another lies there.
pub(crate) async fn a_token_that_is_rotated_on_disk_is_taken_into_use(server: Server) {
    dead(&server, "a", &[]).await;
    let file = std::env::temp_dir().join(format!("swimlet-token-{}", std::process::id()));
    std::fs::write(&file, "run out").unwrap();
    let mut kube = server.config();
    kube.auth_info = AuthInfo {
        token_file: Some(file.display().to_string()),
        ..AuthInfo::default()
    };
    let mut edge = Running::start(kube, quick());
    let refused =
        |request: &RequestRecord| request.user_agent.starts_with(US) && request.code == 401;
    until("the old one is refused", async || {
        server.requests().iter().any(refused)
    })
    .await;

    let accounts = Api::<ServiceAccount>::namespaced(
        server.client_named("kubelet").unwrap(),
        "swimlet-system",
    );
    let request = object(json!({"metadata": {}, "spec": {"audiences": []}}));
    let answer = accounts
        .create_token_request("swimlet-aggregator", &PostParams::default(), &request)
        .await
        .unwrap();
    std::fs::write(&file, answer.status.unwrap().token).unwrap();
    edge.leads().await;
    let seen = edge.node("a").await;
    edge.write(&decision(&seen)).await;
    std::fs::remove_file(file).unwrap();
}

/// Guards against a route that drops every packet: nothing breaks, nothing answers. The leader steps
/// back by its clock, and the picture of the Nodes is called old after a watch's time and not
/// believed for ever.
pub(crate) async fn a_connection_that_says_nothing_is_noticed(server: Server) {
    dead(&server, "a", &[]).await;
    let mut edge = Running::start(server.config(), quick());
    let seen = edge.node("a").await;
    edge.leads().await;
    server.swallow().await;
    let handle = edge.handle.clone();
    until("it no longer leads", async || !handle.leadership().leads()).await;
    edge.handle.decide(decision(&seen)).unwrap();
    assert_eq!(edge.outcome().await, WriteOutcome::Failed);
    edge.next("the picture's age", |input| {
        (input == Input::NodeWatch(WatchHealth::Stale)).then_some(())
    })
    .await;
    server.away().await.unwrap();
    server.back().await.unwrap();
    edge.next("a fresh picture", |input| {
        (input == Input::NodeWatch(WatchHealth::Fresh)).then_some(())
    })
    .await;
    edge.leads().await;
    edge.write(&decision(&seen)).await;
    assert_eq!(
        ready_status(&server.client().unwrap(), "Node", "a").await,
        "Unknown"
    );
}

/// Guards a long list, whose next page has expired: it is read anew.
pub(crate) async fn a_list_that_expires_on_the_way_is_read_anew(server: Server) {
    dead(&server, "a", &[]).await;
    server.answer_next(1, to(Verb::List, "nodes"), Answer::gone());
    let mut edge = Running::start(server.config(), config("agg-0", Mode::Observe));
    edge.next("the list's end", |input| {
        (input == Input::NodesListed).then_some(())
    })
    .await;
    assert_eq!(edge.last_seen("a").await.node.name.as_str(), "a");
    assert_eq!(ours(&server, "nodes", "", Verb::List).len(), 2);
}

/// Guards a watch that breaks: it goes on from where it was, misses nothing, and costs no list.
pub(crate) async fn a_watch_that_breaks_goes_on_where_it_was(server: Server) {
    dead(&server, "a", &[]).await;
    let client = server.client().unwrap();
    let mut edge = Running::start(server.config(), config("agg-0", Mode::Observe));
    edge.next("a fresh picture", |input| {
        (input == Input::NodeWatch(WatchHealth::Fresh)).then_some(())
    })
    .await;
    until("it watches", async || {
        !ours(&server, "nodes", "", Verb::Watch).is_empty()
    })
    .await;
    let mut next = server.hold(to(Verb::Watch, "nodes"));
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
