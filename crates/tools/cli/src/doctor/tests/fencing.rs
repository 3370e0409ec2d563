//! The findings about fencing.

use serde_json::json;
use swimlet_fence::Reason;
use swimlet_policy::{FencingStatus, NodeLivenessPolicy};

use super::*;
use crate::doctor::fencing::FencingFacts;
use crate::fencing::Unreadable;
use crate::fencing::tests::{fence, policy, wrong_password};

fn enable(facts: &mut Facts) -> &mut FencingFacts {
    facts.fencing = FencingFacts {
        policies: Ok(vec![policy("db", &json!([]))]),
        fences: Ok(Vec::new()),
        pods: Ok(vec![true, true]),
        leader: Ok(Some("node-2_00ff".to_owned())),
    };
    &mut facts.fencing
}

fn only_policy(facts: &mut Facts) -> &mut NodeLivenessPolicy {
    &mut enable(facts).policies.as_mut().unwrap()[0]
}

fn device_check(facts: &mut Facts) -> &mut FencingStatus {
    let status = only_policy(facts).status.as_mut().unwrap();
    status.fencing.as_mut().unwrap()
}

/// The reasons of the checks of fencing, whatever their health.
fn reasons(change: impl FnOnce(&mut Facts)) -> Vec<String> {
    let mut facts = healthy();
    change(&mut facts);
    let checks = checks::all(&facts).into_iter();
    let ours = checks.filter(|check| check.name.starts_with("fenc"));
    ours.map(|check| check.reason).collect()
}

fn forbidden() -> Unreadable {
    Unreadable::Forbidden("list nodefences.swimlet.dev".to_owned())
}

#[test]
fn nothing_is_printed_without_fencing() {
    let none: [String; 0] = [];
    assert_eq!(reasons(|_| ()), none);
    assert_eq!(
        reasons(|facts| only_policy(facts).spec.fencing = None),
        none
    );
    assert_eq!(
        reasons(|facts| facts.fencing.fences = Err(forbidden())),
        none
    );
}

#[test]
fn a_missing_permission_to_delete_nodes_is_named() {
    let is_named = |forbidden| {
        let reasons = reasons(|facts| device_check(facts).node_deletion_forbidden = forbidden);
        reasons
            .iter()
            .any(|reason| reason.contains("may not delete Nodes"))
    };
    assert!(is_named(true) && !is_named(false));
}

#[test]
fn working_fencing_has_no_finding() {
    let released = |facts: &mut Facts| {
        enable(facts).fences = Ok(vec![
            fence("node-1", "Completed", Reason::Returned, None),
            fence("node-4", "Released", Reason::AwaitingReturn, None),
        ]);
        facts.nodes.as_mut().unwrap()[3].fenced = true;
    };
    assert_eq!(findings(released), []);
    let expected = [
        "the fencer on node-2 is the leader; 2 of 2 pods ready",
        "db: 5 devices passed the check",
        "1 fence open: node-4 (Released, AwaitingReturn)",
    ];
    assert_eq!(reasons(released), expected);
}

#[test]
fn the_limit_of_a_method_is_shown() {
    let warning = json!({"method": "vm", "reason": "Suspended", "message": "it may resume"});
    let reasons = reasons(|facts| {
        device_check(facts).warnings = vec![serde_json::from_value(warning).unwrap()]
    });
    assert_eq!(reasons[2], "db: vm has a limit: it may resume");
}

#[test]
fn a_fencer_that_is_missing_alone_or_not_leading_is_found() {
    assert_only_finding("fencer", Health::Failed, &["no fencer pod"], |facts| {
        enable(facts).pods = Ok(Vec::new());
    });
    assert_only_finding("fencer", Health::Failed, &["renews the Lease"], |facts| {
        enable(facts).leader = Ok(None);
    });
    assert_only_finding(
        "fencer",
        Health::Warning,
        &["1 of 2", "no standby"],
        |facts| {
            enable(facts).pods = Ok(vec![true, false]);
        },
    );
    assert_only_finding("fencer", Health::Failed, &["no fence ends"], |facts| {
        let released = fence("node-4", "Released", Reason::AwaitingReturn, None);
        facts.fencing.fences = Ok(vec![released]);
    });
}

#[test]
fn failing_devices_are_found_and_unchecked_ones_do_not_pass() {
    let name = "fence devices";
    let words = ["db: 1 device", "bmc of node-3 (Unauthorized)", "password"];
    assert_only_finding(name, Health::Warning, &words, |facts| {
        *only_policy(facts) = policy("db", &json!([wrong_password("node-3")]));
    });
    assert_only_finding(name, Health::Unknown, &["has not checked"], |facts| {
        device_check(facts).observed_generation = 1;
    });
    assert_only_finding(name, Health::Unknown, &["no device was"], |facts| {
        device_check(facts).healthy_devices = 0;
    });
    assert_only_finding(name, Health::Unknown, &["3 h ago"], |facts| {
        device_check(facts).last_check_time.0 = now() - SignedDuration::from_hours(3);
    });
}

#[test]
fn fences_that_are_stalled_or_stuck_in_a_short_step_are_found() {
    for (phase, reason) in [
        ("PoweringOff", Reason::PowerOffTimedOut),
        ("Pending", Reason::NotConfirmed),
        ("Releasing", Reason::ProvenOff),
    ] {
        let words = ["1 fence stalled: node-5", reason.message()];
        assert_only_finding("fences", Health::Failed, &words, |facts| {
            enable(facts).fences = Ok(vec![
                fence("node-4", "Pending", Reason::WouldRelease, None),
                fence("node-5", phase, reason, None),
            ]);
        });
    }
}

#[test]
fn a_taint_without_a_fence_is_found_even_without_the_crds() {
    let ended = fence("node-4", "Completed", Reason::Returned, None);
    for fences in [Vec::new(), vec![ended]] {
        assert_only_finding("fence taints", Health::Warning, &["node-4"], |facts| {
            facts.fencing.fences = Ok(fences);
            facts.nodes.as_mut().unwrap()[3].fenced = true;
        });
    }
}

#[test]
fn a_missing_permission_is_named() {
    let words = ["not allowed to list nodefences.swimlet.dev", "swimlet-cli"];
    assert_only_finding("fencing", Health::Unknown, &words, |facts| {
        enable(facts).fences = Err(forbidden());
        status(facts, 0).policies = vec![v1::Policy {
            nodes: 6,
            ..v1::Policy::default()
        }];
    });
    assert_only_finding("fencer", Health::Unknown, &["not allowed"], |facts| {
        enable(facts).leader = Err(forbidden());
    });
}

#[tokio::test]
async fn a_drain_condition_is_stale_only_without_a_cordon() {
    let node = |name: &str, kind: &str, status: &str, is_cordoned: bool| {
        json!({ "metadata": { "name": name }, "spec": { "unschedulable": is_cordoned },
            "status": { "conditions": [{ "type": kind, "status": status }, { "type": "Ready", "status": "True" }] } })
    };
    let cluster = server::listing(vec![
        node("a", "Drained", "True", false),
        node("b", "DrainInProgress", "True", false),
        node("cordoned", "Drained", "True", true),
        node("cleared", "Drained", "False", false),
        node("other", "MaintenancePlanned", "True", false),
    ]);
    let nodes = nodes::list(&cluster).await.unwrap();
    let add = |facts: &mut Facts| facts.nodes.as_mut().unwrap().extend(nodes.clone());
    assert_eq!(findings(add), []);
    assert_only_finding(
        "drain conditions",
        Health::Warning,
        &["cordon: a, b. "],
        |facts| {
            enable(facts);
            add(facts);
        },
    );
}
