//! The checks of the pod network and its probe pods.

use swimlet_api::v1::network::{Finding, PathQuality, PodNetwork};

use super::*;

/// Six reporting pods without a finding, after `change`.
fn monitored(change: impl FnOnce(&mut PodNetwork)) -> impl FnOnce(&mut Facts) {
    let mut pods = PodNetwork {
        pods: 6,
        reporting: 6,
        ..PodNetwork::default()
    };
    pods.paths.zones.push(PathQuality::default());
    change(&mut pods);
    move |facts| facts.pod_network = Some(Ok(pods))
}

#[test]
fn the_checks_run_only_while_monitoring_is_on() {
    let mut facts = healthy();
    let without = checks::all(&facts).len();
    monitored(|_| {})(&mut facts);
    assert_eq!(checks::all(&facts).len(), without + 2);
    assert_eq!(findings(monitored(|_| {})), []);
}

#[test]
fn a_broken_node_fails_and_a_broken_pair_warns() {
    for (scope, health, words) in [
        ("cluster", Health::Failed, "network-policies.md"),
        ("node", Health::Failed, "1 finding"),
        ("pair", Health::Warning, "1 finding"),
    ] {
        let finding = Finding {
            scope: scope.to_owned(),
            summary: "the summary".to_owned(),
            ..Finding::default()
        };
        let broken = monitored(|pods| pods.findings.push(finding));
        assert_only_finding("pod network", health, &["the summary", words], broken);
    }
}

#[test]
fn silent_and_relayed_pods_are_named() {
    let silent = monitored(|pods| pods.silent.push("node-4".to_owned()));
    assert_only_finding(
        "probe pods",
        Health::Warning,
        &["no report from node-4"],
        silent,
    );
    let relayed = monitored(|pods| pods.relayed.push("node-5".to_owned()));
    assert_only_finding("probe pods", Health::Warning, &["node-5", "agent"], relayed);
}

#[test]
fn no_check_passes_without_data() {
    let no_pods = monitored(|pods| *pods = PodNetwork::default());
    assert_eq!(findings(no_pods).len(), 2);
    assert_eq!(findings(monitored(|pods| pods.reporting = 0)).len(), 2);
    let no_probes = monitored(|pods| pods.paths.zones.clear());
    assert_only_finding("pod network", Health::Unknown, &["probes"], no_probes);
    assert_only_finding("pod network", Health::Unknown, &["timed out"], |facts| {
        facts.pod_network = Some(Err("timed out".to_owned()));
    });
}
