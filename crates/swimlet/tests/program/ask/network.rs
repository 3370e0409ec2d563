//! `network`, and the pod network in `explain` and `doctor`.

use swimlet_fixtures::leader::Leader;
use swimlet_fixtures::synthetic::{broken_network, cluster};

use super::*;

fn ask(leader: &Leader, args: &str) -> Output {
    let mut command = swimlet(leader.folder.path());
    command.args(args.split(' ')).arg("--kubeconfig");
    let kubeconfig = leader.folder.child("kubeconfig");
    command.arg(kubeconfig).output().unwrap()
}

#[track_caller]
fn prints(output: &Output, code: i32, parts: &[&str]) {
    let page = text(output);
    assert_eq!(output.status.code(), Some(code), "{page}");
    for part in parts {
        assert!(words(output).contains(part), "no {part:?} in:\n{page}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_network_command_mentions_monitoring_that_is_off() {
    let mut place = Place::new(3).await;
    place.start_aggregator().await;
    let parts = ["is off", "podNetwork.enabled=true", "No samples yet"];
    prints(&place.ask(&["network"]), 0, &parts);
    let report = place.json(&["network"]);
    assert_eq!(report["measured_by"], json!(["node-1"]), "{report:#}");
    for command in [&["doctor"][..], &["explain", "node-1"]] {
        let page = words(&place.ask(command)).to_lowercase();
        assert!(!page.contains("pod network"), "{page}");
    }
    let metrics = raw(&place.address, "/metrics", "");
    assert!(!metrics.contains("pod_network"), "{metrics}");

    place.kill_aggregator();
    let parts = ["No aggregator returned", "aggregator-1: unreachable"];
    prints(&place.ask(&["network"]), 1, &parts);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_aggregator_is_named() {
    let leader = Leader::start("old", cluster(3, |_| false)).await;
    let parts = ["aggregator-1: it is too old for /v1/network"];
    prints(&ask(&leader, "network"), 1, &parts);
    leader.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn findings_reach_network_explain_and_doctor() {
    let leader = Leader::start("findings", cluster(3, |_| false)).await;
    leader.set_network(broken_network("node-1", "zone\u{1b}[2J"));
    let output = ask(&leader, "network");
    let finding = "Unreachable for 30 s: Pods on node node-1 are unreachable";
    let parts = [
        finding,
        "5 of 6 pods report No report node-4 Via agent node-1",
        "12.50% 1.50 ms 200 (no zone) -> zone\\u{1b}[2J",
        "100.00% - 9 node-1",
        "200 node-2 -> node-1",
        "aggregators (cp-1)",
    ];
    prints(&output, 0, &parts);
    assert!(text(&output).lines().all(|line| line.len() <= 80));
    let report: Value = serde_json::from_slice(&ask(&leader, "network -o json").stdout).unwrap();
    assert_eq!(report["pod_network"]["findings"][1]["nodes"][1], "node-3");

    let output = ask(&leader, "explain node-1");
    prints(&output, 0, &[finding, "reports through the agent"]);
    assert!(!words(&output).contains("NoDirectPath"));
    prints(&ask(&leader, "explain node-3"), 0, &["NoDirectPath"]);
    let parts = ["none about this node", "does not report"];
    prints(&ask(&leader, "explain node-4 --verbose"), 0, &parts);

    let parts = ["FAILED pod network: Pods on node node-1", "no report from"];
    prints(&ask(&leader, "doctor"), 2, &parts);
    leader.end().await;
}
