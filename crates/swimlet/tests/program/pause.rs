//! `pause` and `resume` without any aggregator: the built binary and a fake API server.

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Namespace, Node};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use kube::api::{Api, PostParams};
use serde_json::{Value, json};
use swimlet_fake_api::{Answer, Matcher, StatusCode, Verb};
use swimlet_kube_io::{Hold, pause_annotation};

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
    fails("pause -l pool=none", 1, "no Node has the labels");
    let denied = Answer::status(StatusCode::FORBIDDEN, "Forbidden", "denied");
    let patches = Matcher::any().verb(Verb::Patch);
    cluster.server.answer_all(patches, denied);
    fails("pause", 1, "you need get and patch");
    assert_eq!(pause(&cluster).await, None);
}

/// The Nodes that have a hold.
async fn held(cluster: &Cluster) -> String {
    let nodes = Api::<Node>::all(cluster.server.client().unwrap());
    let nodes = nodes.list(&Default::default()).await.unwrap().into_iter();
    let held = nodes.filter(|node| Hold::among(node.annotations()).is_some());
    Vec::from_iter(held.map(|node| node.name_any())).join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_or_a_duration_as_the_reason_are_refused_with_a_command_that_runs() {
    let cluster = with_lease("mistakes").await;
    succeeds(&cluster, "resume node/held", "the hold of held is removed");
    for (typed, meant, nodes) in [
        ("pause ready", "pause --node ready", "ready"),
        (
            "pause node/ready 2h",
            "pause --node ready --for 2h",
            "ready",
        ),
        (
            "pause --node ready marked in-tree",
            "pause --node ready,marked,in-tree",
            "in-tree marked ready",
        ),
        ("pause 1 hour 30 minutes", "pause --for 1h30m", ""),
    ] {
        let (code, page) = cluster.run(typed);
        let advice = page
            .split_once("Did you mean this? ")
            .unwrap_or_else(|| panic!("{page}"))
            .1;
        let expected = format!("{} {meant} --kubeconfig ", env!("CARGO_BIN_EXE_swimlet"));
        assert!(code == 1 && advice.starts_with(&expected), "{page}");
        assert_eq!(
            (pause(&cluster).await, held(&cluster).await),
            (None, String::new())
        );

        let words = Vec::from_iter(advice.split(' '));
        let mut command = std::process::Command::new(words[0]);
        assert!(
            command
                .env_clear()
                .args(&words[1..])
                .output()
                .unwrap()
                .status
                .success()
        );
        assert_eq!(
            (pause(&cluster).await.is_some(), &*held(&cluster).await),
            (nodes.is_empty(), nodes)
        );
        succeeds(&cluster, "resume ready marked in-tree", "Detection");
    }
    succeeds(&cluster, "pause ready for repairs", "any node");
    succeeds(&cluster, "pause ticket-12", "any node");
    assert!(
        cluster
            .run("pause ready n55")
            .1
            .contains("--node ready,n55")
    );
    cluster
        .server
        .answer_all(Matcher::any().resource("nodes"), Answer::forbidden("no"));
    assert!(cluster.run("pause n4").1.contains("--node n4"));
    succeeds(&cluster, "pause maintenance", "any node");
}

#[tokio::test(flavor = "multi_thread")]
async fn several_nodes_are_held_by_name_or_label_although_one_is_misspelt() {
    let cluster = with_lease("several").await;
    let (code, page) = cluster.run("pause --node node/ready --node absent,marked");
    assert!(
        code == 1 && page.contains("fence marked, ready until") && page.contains("Node absent"),
        "{page}"
    );
    assert_eq!(held(&cluster).await, "held marked ready");

    let nodes = Api::<Node>::all(cluster.server.client().unwrap());
    let label = kube::api::Patch::Merge(json!({"metadata": {"labels": {"pool": "w"}}}));
    for name in ["held", "marked"] {
        nodes
            .patch(name, &Default::default(), &label)
            .await
            .unwrap();
    }
    succeeds(&cluster, "resume -l pool=w", "Resumed");
    assert_eq!(held(&cluster).await, "ready");
    succeeds(&cluster, "pause -l pool=w", "fence held, marked until");
    assert_eq!(pause(&cluster).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_command_takes_a_node_as_kubectl_names_it() {
    let cluster = with_lease("references").await;
    for command in [
        "explain",
        "history",
        "impact",
        "mark-pods --dry-run",
        "unfence",
        "drill",
    ] {
        let [plain, reference] =
            ["absent", "node/absent"].map(|node| cluster.run(&format!("{command} {node}")));
        assert_eq!(plain, reference, "{command}");
    }
}
