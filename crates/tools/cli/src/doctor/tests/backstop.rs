//! A cluster that leaves detection to swimlet, and the way there and back.

use std::time::Duration;

use swimlet_kube_io::LivenessSource;

use super::super::node_leases::LeaseFacts;
use super::leases::{assert_check, check, silence};
use super::*;

const DEFAULT_LEASES: [Option<u64>; 3] = [Some(40); 3];

/// The controller managers' flags, the leader and its setting all say external.
fn external(facts: &mut Facts) {
    facts.leases.controller.as_mut().unwrap().source = Some(LivenessSource::External);
    declared(facts);
}

fn declared(facts: &mut Facts) {
    let regime = &mut status(facts, 0).regime;
    regime.regime = Some("external".to_owned());
    regime.liveness_source.declared_external = true;
}

fn standing(facts: &mut Facts) -> &mut v1::Standing {
    &mut facts.verdicts.as_mut().unwrap().nodes[1]
}

/// node-2 has been down and unmarked for this long.
fn suppress(facts: &mut Facts, rule: &str, seconds: u64) {
    let node = standing(facts);
    (node.name, node.verdict) = ("node-2".to_owned(), "Withheld".to_owned());
    (node.rule, node.since_ms) = (rule.to_owned(), seconds * 1_000);
    node.account = Some(v1::account::Account {
        awaits: rule.to_lowercase(),
        for_ms: Some(seconds * 1_000),
        ..Default::default()
    });
    let down = facts.down.as_mut().unwrap();
    down.all.insert("node-2".to_owned());
    down.unmarked.insert("node-2".to_owned());
}

/// node-2 last renewed its Lease this long ago, and reported its status a minute before that.
fn stop_lease(facts: &mut Facts, seconds: u64) {
    silence(facts, 2, seconds);
    facts.nodes.as_mut().unwrap()[1].heartbeat = Some(now() - Duration::from_secs(seconds + 60));
}

#[test]
fn observe_mode_fails_only_with_nothing_behind_swimlet() {
    assert_eq!(findings(external), []);
    let observe = |facts: &mut Facts| status(facts, 0).mode = "observe".to_owned();
    assert_eq!(findings(observe), []);
    assert_only_finding("detection", Health::Failed, &["observe"], |facts| {
        external(facts);
        observe(facts);
    });
    let with_failure = check("detection", &DEFAULT_LEASES, 50, |facts| {
        external(facts);
        observe(facts);
        suppress(facts, "Paused", 1);
    });
    assert_check(with_failure, Health::Failed, &["not marked: node-2"]);
}

#[test]
fn a_node_that_stays_unmarked_fails_and_a_hold_gets_twenty_minutes() {
    let found = |rule, seconds, change: fn(&mut Facts)| {
        check("detection", &DEFAULT_LEASES, 50, |facts| {
            suppress(facts, rule, seconds);
            change(facts);
        })
    };
    for (rule, seconds) in [("Paused", 60), ("BrakeMinority", 60), ("Hold", 1_200)] {
        let words = ["not marked: node-2", "explain node-2"];
        assert_check(found(rule, seconds, external), Health::Failed, &words);
        assert_eq!(found(rule, seconds - 1, external), None);
        assert_eq!(found(rule, seconds, |_| ()), None);
    }
    assert_eq!(found("Delay", 90, external), None);
}

#[test]
fn a_stopped_lease_is_named_without_an_agent_and_without_an_aggregator() {
    let found = |name, seconds, change: fn(&mut Facts)| {
        check(name, &DEFAULT_LEASES, 50, |facts| {
            standing(facts).verdict = "Unmonitored".to_owned();
            stop_lease(facts, seconds);
            change(facts);
        })
    };
    let words = ["node-2 has sent none for 3 min", "detection is off"];
    assert_check(found("heartbeats", 180, external), Health::Failed, &words);
    assert_check(
        found("nodes", 180, external),
        Health::Ok,
        &["see `heartbeats`"],
    );
    assert_eq!(found("heartbeats", 100, external), None);
    let uninstalled = found("heartbeats", 180, |facts| {
        external(facts);
        (facts.discovery.aggregators, facts.verdicts) = (Vec::new(), None);
    });
    assert_check(uninstalled, Health::Failed, &words);
    let undeclared = found("heartbeats", 180, |facts| {
        (facts.leases.controller, status(facts, 0).regime.grace_s) = (None, None);
    });
    assert_check(
        undeclared,
        Health::Warning,
        &["node-2", "may be slow or off"],
    );
    for (seconds, health) in [(1_199, Health::Warning), (1_200, Health::Failed)] {
        let held = found("heartbeats", seconds, |facts| {
            external(facts);
            facts.nodes.as_mut().unwrap()[1].hold = Hold::parse("new disk");
        });
        assert_check(held, health, &["node-2"]);
    }
}

#[test]
fn a_lease_that_a_live_kubelet_left_behind_is_no_failure() {
    // The kubelet restarted without its Lease, and reported its status at once.
    let restarted = |seconds| {
        check("heartbeats", &DEFAULT_LEASES, 50, |facts| {
            external(facts);
            silence(facts, 2, seconds + 5);
            facts.nodes.as_mut().unwrap()[1].heartbeat = Some(now() - Duration::from_secs(seconds));
        })
    };
    assert_eq!(restarted(460), None);
    assert_check(
        restarted(3_000),
        Health::Warning,
        &["nodeStatusReportFrequency"],
    );
}

#[test]
fn a_failed_read_and_evidence_against_the_declaration_are_reported() {
    let name = "liveness source";
    assert_only_finding(name, Health::Warning, &["forbidden: metrics"], |facts| {
        status(facts, 0).regime.liveness_source.gauge_error = Some("forbidden: metrics".to_owned());
    });
    assert_only_finding(name, Health::Warning, &["pod runs without"], declared);
    let gauge = |facts: &mut Facts, value: &str| {
        status(facts, 0).regime.liveness_source.gauge = Some(value.to_owned());
    };
    assert_eq!(findings(|facts| gauge(facts, "kubelet")), []);
    assert_only_finding(name, Health::Warning, &["says kubelet"], |facts| {
        declared(facts);
        gauge(facts, "kubelet");
    });
}

#[test]
fn the_controller_managers_go_first_on_the_way_there_and_last_on_the_way_back() {
    let next = |leases: &[Option<u64>], change: fn(&mut Facts)| {
        check("regime", leases, 50, change)
            .unwrap()
            .next
            .unwrap_or_default()
    };
    let (disable, restore) = (
        "enableNodeLease: false",
        "now remove --node-liveness-source",
    );
    assert!(!next(&DEFAULT_LEASES, declared).contains(disable));
    let unconfirmed = next(&DEFAULT_LEASES, |facts| {
        declared(facts);
        facts.leases.controller = None;
    });
    assert!(unconfirmed.contains("once every kube-controller-manager"));
    let between = next(&DEFAULT_LEASES, external);
    assert!(between.contains("now set enableNodeLease: false on 3 nodes"));
    assert!(between.contains(restore), "{between}");
    let observing = next(&DEFAULT_LEASES, |facts| {
        external(facts);
        status(facts, 0).mode = "observe".to_owned();
    });
    assert!(observing.starts_with("do not reduce") && !observing.contains(disable));
    for lease in [None, Some(200)] {
        let unfit = next(&[Some(40), lease], external);
        let first =
            "first set enableNodeLease: true and nodeLeaseDurationSeconds: 40 on 1 node (node-2)";
        assert!(unfit.contains(first) && !unfit.contains(restore), "{unfit}");
    }
}

#[test]
fn after_the_wrong_order_both_settings_of_the_kep_are_named() {
    let changes: [fn(&mut Facts); 2] = [declared, |_| ()];
    for change in changes {
        let found = check("regime", &[Some(40), None], 50, |facts| {
            change(facts);
            status(facts, 0).regime.unsafe_flaps = Some(2);
        });
        let words = ["enableNodeLease", "--node-liveness-source=external"];
        assert_check(found, Health::Failed, &words);
    }
}

/// Any of them may lead.
#[tokio::test]
async fn nothing_is_promised_while_only_some_controller_managers_detect_failures() {
    let manager = |source: &str| {
        let command = ["kube-controller-manager", "--node-liveness-source", source];
        serde_json::json!({ "metadata": { "name": source },
            "spec": { "containers": [{ "name": "c", "command": command }] } })
    };
    for (sources, words) in [
        (["kubelet", "kubelet"], "grace period is 50 s"),
        (["kubelet", "external"], "may be slow or off"),
        (["external", "external"], "detection is off"),
    ] {
        let mut facts = healthy();
        facts.leases = LeaseFacts::gather(&server::listing(sources.map(manager).into())).await;
        assert!(facts.fallback().contains(words), "{}", facts.fallback());
    }
}
