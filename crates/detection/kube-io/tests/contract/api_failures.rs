//! Failures between swimlet and the API server: HTML from a proxy, expired tokens and dead
//! connections.

use std::time::Duration;

use kube::api::PostParams;
use serde_json::json;
use swimlet_fake_api::{Answer, Matcher, StatusCode, Verb};
use swimlet_judge::{ApiHealth, Input, LeaseRead, WatchHealth, WriteOutcome};
use swimlet_kube_io::{Clients, HeartbeatRequests, Mode};

use crate::server::Server;
use crate::support::{
    USER_AGENT, assert_read_back, dead_node, objects, our_requests, reached, request_to,
    short_lease, value,
};
use swimlet_fixtures::kube_client::{Running, config, decision, until};

/// The patch may have been applied, and only the Node can show that.
pub(crate) async fn the_node_is_read_back_after_an_html_response_to_its_patch(server: Server) {
    dead_node(&server, "a", &[]).await;
    let mut kube = Running::start(server.config(), config("agg-0", Mode::Enforce));
    let seen = kube.node("a").await;
    kube.leads().await;
    let html = Answer::html(StatusCode::OK);
    assert_read_back(&server, &mut kube, &seen, Some(html)).await;
    kube.write(&decision(&seen)).await;
}

pub(crate) async fn without_a_valid_token_no_node_is_marked(server: Server) {
    dead_node(&server, "a", &[]).await;
    let mut kube = Running::start(server.config(), short_lease());
    let seen = kube.node("a").await;
    kube.leads().await;
    server.answer_all(
        Matcher::any().user_agent(USER_AGENT),
        Answer::unauthorized(),
    );
    let handle = kube.handle.clone();
    until("leadership has expired", async || {
        !handle.leadership().leads()
    })
    .await;
    kube.decide(decision(&seen));
    assert_eq!(kube.outcome().await, WriteOutcome::Failed);
    server.clear_answers();
    kube.leads().await;
    kube.write(&decision(&seen)).await;
}

pub(crate) async fn an_expired_list_is_restarted(server: Server) {
    dead_node(&server, "a", &[]).await;
    server.answer_next(1, request_to(Verb::List, "nodes"), Answer::gone());
    let mut kube = Running::start(server.config(), config("agg-0", Mode::Observe));
    kube.next("the end of the list", |input| {
        (input == Input::NodesListed).then_some(())
    })
    .await;
    assert_eq!(kube.last_seen("a").await.node.name.as_str(), "a");
    assert_eq!(our_requests(&server, "nodes", "", Verb::List).len(), 2);
}

pub(crate) async fn a_broken_watch_resumes_without_a_new_list(server: Server) {
    dead_node(&server, "a", &[]).await;
    let client = server.client().unwrap();
    let mut kube = Running::start(server.config(), config("agg-0", Mode::Observe));
    kube.next("a fresh Node cache", |input| {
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
    kube.node("b").await;
    assert_eq!(value(&kube.handle.stats().watch.lists), 1);
}

pub(crate) async fn a_silent_control_plane_node_moves_the_watches_and_is_no_outage(server: Server) {
    dead_node(&server, "a", &[]).await;
    let config = config("agg-0", Mode::Enforce);
    let clients = Clients::from_config(server.config()).unwrap();
    let mut kube = Running::with_heartbeats(clients, config, HeartbeatRequests::Always);
    let seen = kube.node("a").await;
    kube.leads().await;
    let watches = |resource| our_requests(&server, resource, "", Verb::Watch).len();
    until("the watches are open", async || {
        watches("nodes") > 0 && watches("pods") > 0
    })
    .await;
    // This read never gets a response, as on a connection to the dead server.
    let mut read = server.hold(request_to(Verb::Get, "leases").name("a"));
    kube.handle.read_lease(seen.node.clone()).unwrap();
    reached(&mut read).await;
    let mut resumed =
        ["nodes", "pods"].map(|resource| server.hold(request_to(Verb::Watch, resource)));

    kube.handle.leave_api_server(&seen.node.name);
    let lease = kube.next("the Lease", |input| match input {
        Input::Lease { read, .. } => Some(read),
        Input::Api(ApiHealth::Failing) | Input::ApiServerLost => panic!("{input:?}"),
        _ => None,
    });
    assert_ne!(lease.await, LeaseRead::Failed);
    for watch in &mut resumed {
        reached(watch).await;
    }
    let stats = &kube.handle.stats().watch;
    assert_eq!((value(&stats.lists), value(&stats.failures)), (1, 0));
}
