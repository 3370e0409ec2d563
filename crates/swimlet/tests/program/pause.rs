//! `pause` and `resume` without any aggregator: the built binary and a fake API server.

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Namespace, Node};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use kube::api::{Api, PostParams};
use serde_json::{Value, json};
use swimlet_cluster::{Hold, pause_annotation};
use swimlet_fake_api::{Answer, Matcher, StatusCode, Verb};

use crate::mark_pods::Cluster;

const LEASE: &str = "swimlet-aggregator";

fn leases(cluster: &Cluster) -> Api<Lease> {
    Api::namespaced(cluster.server.client().unwrap(), "swimlet-system")
}

async fn with_lease(test: &str) -> Cluster {
    let cluster = Cluster::start(test).await;
    let named = |name| json!({"metadata": {"name": name}});
    let params = PostParams::default();
    let namespaces = Api::<Namespace>::all(cluster.server.client().unwrap());
    let namespace = serde_json::from_value(named("swimlet-system")).unwrap();
    namespaces.create(&params, &namespace).await.unwrap();
    let lease = serde_json::from_value(named(LEASE)).unwrap();
    leases(&cluster).create(&params, &lease).await.unwrap();
    cluster
}

async fn pause(cluster: &Cluster) -> Option<String> {
    pause_annotation(&leases(cluster).get(LEASE).await.unwrap()).map(str::to_owned)
}

async fn hold(cluster: &Cluster) -> Option<Hold> {
    let nodes = Api::<Node>::all(cluster.server.client().unwrap());
    Hold::among(nodes.get("ready").await.unwrap().annotations())
}

fn succeeds(cluster: &Cluster, args: &str, expected: &str) {
    let (code, page) = cluster.run(args);
    assert!(code == 0 && page.contains(expected), "{args}: {page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_is_set_replaced_and_removed_without_a_leader() {
    let cluster = with_lease("pause").await;
    succeeds(&cluster, "pause a drill", "detection may be slow or off");
    assert_eq!(pause(&cluster).await.unwrap(), "a drill");

    let report: Value = serde_json::from_str(&cluster.run("pause --for 1h -o json").1).unwrap();
    assert_eq!(report["previous"], "a drill");
    let until = report["until"].as_str().unwrap();
    let value = format!("expires={until} no reason given");
    assert_eq!(pause(&cluster).await.unwrap(), value);

    // As the whole value, this reason would end the pause.
    succeeds(&cluster, "pause false", "will not mark or fence any node");
    assert!(pause(&cluster).await.is_some());

    succeeds(&cluster, "resume", "swimlet may mark nothing");
    assert_eq!(pause(&cluster).await, None);
    succeeds(&cluster, "resume", "there was no pause");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hold_and_a_pause_do_not_end_each_other() {
    let cluster = with_lease("hold").await;
    let before = Timestamp::now();
    succeeds(&cluster, "pause --node ready --for 1d disk swap", "On hold");
    let held = hold(&cluster).await.unwrap();
    let lasts = held.until.unwrap().duration_since(before);
    assert!((lasts - SignedDuration::from_hours(24)).abs() < SignedDuration::from_mins(10));
    assert_eq!(held.reason, "disk swap");
    assert_eq!(pause(&cluster).await, None);

    succeeds(&cluster, "resume", "there was no pause");
    assert!(hold(&cluster).await.is_some());
    succeeds(&cluster, "pause", "Paused");
    succeeds(&cluster, "resume --node ready", "is paused for all nodes");
    assert_eq!(hold(&cluster).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_changes_nothing_fails_and_says_why() {
    let cluster = with_lease("refused").await;
    let fails = |args: &str, code: i32, expected: &str| {
        let (exit, page) = cluster.run(args);
        assert!(exit == code && page.contains(expected), "{args}: {page}");
    };
    for lasts in ["60", "0s", "-1h", "soon"] {
        fails(&format!("pause --for={lasts}"), 64, "expected a duration");
    }
    fails("pause --for 7000000d", 1, "--for is too long");
    fails(&format!("pause {}", "x".repeat(201)), 1, "200 characters");
    fails("pause --node=", 64, "--node");
    fails("pause --node absent", 1, "Node absent: it does not exist");
    fails("pause -n default", 1, "check --namespace");
    fails("resume ready", 64, "unexpected argument");
    let denied = Answer::status(StatusCode::FORBIDDEN, "Forbidden", "denied");
    let patches = Matcher::any().verb(Verb::Patch);
    cluster.server.answer_all(patches, denied);
    fails("pause", 1, "you need get and patch");
    assert_eq!(pause(&cluster).await, None);
}
