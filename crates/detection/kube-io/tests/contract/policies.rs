//! Nodes whose policies give them different modes.

use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use swimlet_fake_api::Verb;
use swimlet_judge::{AgentPod, HeartbeatRequest, NodeSeen, Policy, Profile, WriteOutcome};
use swimlet_kube_io::{Clients, HeartbeatRequests, Mode, PolicyResolver};

use crate::heartbeats::next_pod;
use crate::server::Server;
use crate::support::{
    Setup, dead_node, decide_and_hold, events, objects, our_requests, ready_status, request_to,
    set_unknown, start, status_patch, value,
};
use swimlet_fixtures::control_plane::{agent_pod, make_running};
use swimlet_fixtures::kube_client::{PATIENCE, Running, config, decision, until};

const LABEL: &str = "example.com/mode";

fn policy(mode: Mode) -> Option<Policy> {
    Some(Policy::new(mode, Profile::Default))
}

/// Gives a Node the mode that its label names.
fn by_label() -> PolicyResolver {
    PolicyResolver::new(|labels| policy(labels.get(LABEL)?.parse().ok()?))
}

fn for_all(mode: Mode) -> PolicyResolver {
    PolicyResolver::new(move |_| policy(mode))
}

async fn label(client: &Client, node: &str, mode: Mode) {
    let mode = mode.as_str();
    let patch = Patch::Merge(json!({"metadata": {"labels": {LABEL: mode}}}));
    let (nodes, params) = (
        objects(client, "Node", "nodes", false),
        PatchParams::default(),
    );
    nodes.patch(node, &params, &patch).await.unwrap();
}

pub(crate) async fn each_node_is_handled_in_its_own_mode(server: Server) {
    let client = server.client().unwrap();
    dead_node(&server, "a", &["web-a"]).await;
    dead_node(&server, "b", &["web-b"]).await;
    label(&client, "a", Mode::Enforce).await;
    let mut kube = start(&server, Mode::Observe);
    let (a, b) = (kube.last_seen("a").await, kube.last_seen("b").await);
    kube.leads().await;
    kube.handle.set_policy_resolver(by_label());
    kube.until_told("the new policy", |told| {
        told.policy_changes == std::slice::from_ref(&a.node)
    })
    .await;
    assert_eq!(kube.handle.policy(&a.node), policy(Mode::Enforce));
    assert_eq!(kube.handle.policy(&b.node), None);

    kube.assert_outcome(&decision(&b), WriteOutcome::WouldWrite)
        .await;
    kube.write(&decision(&a)).await;
    until("both Nodes and one pod have an Event", async || {
        let events = events(&client).await;
        let expected = [
            ("a", "NodeUnreachableFromPeers"),
            ("web-a", "NodeNotReady"),
            ("b", "WouldSetReadyUnknown"),
        ];
        expected.iter().all(|(name, reason)| {
            let mut events = events.iter();
            events
                .any(|event| event["involvedObject"]["name"] == *name && event["reason"] == *reason)
        })
    })
    .await;
    for (kind, name, status) in [
        ("Node", "a", "Unknown"),
        ("Pod", "web-a", "False"),
        ("Node", "b", "True"),
        ("Pod", "web-b", "True"),
    ] {
        assert_eq!(ready_status(&client, kind, name).await, status, "{name}");
    }
}

/// In both directions: a decision made in observe mode marks no node in enforce mode either.
pub(crate) async fn a_policy_change_supersedes_a_decision_in_flight(server: Server) {
    let Setup {
        server,
        mut kube,
        seen,
        ..
    } = Setup::of(server, Mode::Enforce, &[]).await;
    for (old, new) in [(None, Mode::Observe), (Some(Mode::Observe), Mode::Enforce)] {
        kube.handle
            .set_policy_resolver(PolicyResolver::new(move |_| policy(old?)));
        let read = decide_and_hold(&server, &mut kube, &seen, request_to(Verb::Get, "nodes")).await;
        kube.handle.set_policy_resolver(for_all(new));
        read.release();
        assert_eq!(kube.outcome().await, WriteOutcome::Superseded);
    }
    // The judge has not learnt of the policy yet.
    kube.handle.submit(decision(&seen)).unwrap();
    assert_eq!(kube.outcome().await, WriteOutcome::Superseded);
    assert!(our_requests(&server, "nodes", "status", Verb::Patch).is_empty());
    kube.write(&decision(&seen)).await;
}

/// The Node is moved to observe mode while the watch lags.
pub(crate) async fn a_label_that_the_watch_has_not_seen_stops_the_write(server: Server) {
    let client = server.client().unwrap();
    dead_node(&server, "a", &[]).await;
    server.delay_all(request_to(Verb::Watch, "nodes"), PATIENCE);
    let (mut kube, seen) = enforcing_leader(&server).await;

    let patch = decide_and_hold(&server, &mut kube, &seen, status_patch()).await;
    label(&client, "a", Mode::Observe).await;
    patch.release();
    assert_eq!(kube.outcome().await, WriteOutcome::Conflict);

    kube.assert_outcome(&decision(&seen), WriteOutcome::Superseded)
        .await;
    assert_eq!(
        kube.handle.policy(&seen.node),
        None,
        "the watch must not have seen the label"
    );
    assert_eq!(ready_status(&client, "Node", "a").await, "True");
}

pub(crate) async fn a_label_that_the_watch_has_not_seen_stops_the_marking_of_pods(server: Server) {
    let client = server.client().unwrap();
    dead_node(&server, "a", &["web"]).await;
    set_unknown(&client, "a", "NodeStatusUnknown").await;
    server.delay_all(request_to(Verb::Watch, "nodes"), PATIENCE);
    let (kube, seen) = enforcing_leader(&server).await;
    label(&client, "a", Mode::Observe).await;
    kube.order("a", swimlet_judge::PodOrder::MarkRemaining);
    let stats = &kube.handle.stats().pods;
    until("a pass has ended", async || {
        value(&stats.interrupted) + value(&stats.done) > 0
    })
    .await;
    assert_eq!(
        kube.handle.policy(&seen.node),
        None,
        "the watch must not have seen the label"
    );
    assert_eq!(ready_status(&client, "Pod", "web").await, "True");

    kube.handle.set_policy_resolver(for_all(Mode::Enforce));
    until("the pod is marked", async || {
        ready_status(&client, "Pod", "web").await == "False"
    })
    .await;
}

/// The judge sees only the pods that it may send a request to.
pub(crate) async fn heartbeat_requests_follow_each_nodes_mode(server: Server) {
    let client = server.client().unwrap();
    let pods: Api<Pod> = Api::namespaced(client.clone(), "swimlet-system");
    for node in ["a", "b"] {
        dead_node(&server, node, &[]).await;
        make_running(&pods, agent_pod(&format!("agent-{node}"), node)).await;
    }
    let clients = Clients::from_config(server.config()).unwrap();
    let config = config("agg-0", Mode::Observe);
    let mut kube = Running::with_heartbeats(clients, config, HeartbeatRequests::Auto);
    kube.handle.set_policy_resolver(by_label());
    kube.leads().await;

    label(&client, "b", Mode::Enforce).await;
    let b = next_pod(&mut kube, "b").await.unwrap();
    kube.handle.request_heartbeat(request("b", &b)).unwrap();
    let b = next_pod(&mut kube, "b").await.unwrap();
    assert_eq!(b.requested, 2);

    label(&client, "b", Mode::Observe).await;
    assert_eq!(next_pod(&mut kube, "b").await, None);
    label(&client, "a", Mode::Enforce).await;
    assert!(next_pod(&mut kube, "a").await.is_some());
    assert!(kube.handle.request_heartbeat(request("b", &b)).is_err());
    let patches = || our_requests(&server, "pods", "", Verb::Patch).len();
    until("the patch is answered", async || patches() > 0).await;
    assert_eq!(patches(), 1);
}

/// Starts a leader whose default is enforce mode, and returns it with Node "a".
async fn enforcing_leader(server: &Server) -> (Running, NodeSeen) {
    let mut kube = start(server, Mode::Enforce);
    kube.handle.set_policy_resolver(by_label());
    let seen = kube.node("a").await;
    kube.leads().await;
    (kube, seen)
}

fn request(node: &str, pod: &AgentPod) -> HeartbeatRequest {
    HeartbeatRequest {
        node: node.parse().unwrap(),
        pod: pod.uid.clone(),
        generation: pod.generation,
    }
}
