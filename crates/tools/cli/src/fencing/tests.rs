//! Tests of how `status` and `explain` show policies and fences, with fixtures that `doctor` shares.

use std::collections::BTreeMap;

use serde_json::{Value, from_value, json};
use swimlet_api::v1;
use swimlet_fence::Reason;
use swimlet_policy::NodeLivenessPolicy;

use super::*;
use crate::aggregators::AggregatorPod;

/// Five minutes before [`now`].
const EARLIER: &str = "2026-01-01T11:55:00Z";

fn now() -> Timestamp {
    "2026-01-01T12:00:00Z".parse().unwrap()
}

/// A fence as the fencer stores it.
pub(crate) fn fence(node: &str, phase: &str, reason: Reason, method: Option<&str>) -> NodeFence {
    let stalled = json!({
        "type": "Stalled", "status": if reason.is_stalled_after(std::time::Duration::ZERO) { "True" } else { "False" },
        "reason": reason.as_str(), "message": "", "lastTransitionTime": EARLIER,
    });
    let status = json!({
        "phase": phase, "phaseTime": EARLIER, "reason": reason.as_str(), "message": reason.message(),
        "episode": 1, "heartbeat": "", "bootID": "", "method": method, "conditions": [stalled],
    });
    let fence =
        json!({ "metadata": { "name": node }, "spec": { "nodeUID": "u" }, "status": status });
    from_value(fence).unwrap()
}

/// A policy that fences all nodes with a BMC, and whose check found these problems.
pub(crate) fn policy(name: &str, problems: &Value) -> NodeLivenessPolicy {
    let fencing = json!({ "mode": "Enforce", "methods": [{ "name": "bmc", "type": "Redfish" }] });
    from_value(json!({
        "metadata": { "name": name, "generation": 2 },
        "spec": { "nodeSelector": {}, "mode": "Enforce", "maxMarked": "20%", "fencing": fencing },
        "status": { "fencing": {
            "observedGeneration": 2, "lastCheckTime": EARLIER, "healthyDevices": 5, "problems": problems,
        } },
    }))
    .unwrap()
}

pub(crate) fn wrong_password(node: &str) -> Value {
    json!({ "node": node, "method": "bmc", "reason": "Unauthorized", "message": "wrong password" })
}

fn page_text(page: &Page) -> String {
    let text = page.plain();
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn explain(policies: &[NodeLivenessPolicy], fences: &[NodeFence]) -> (String, Value) {
    let node = NodeFencing::of("n1", Some(&BTreeMap::new()), policies, fences, now());
    let mut page = Page::default();
    node.show_policies(&mut page);
    node.show_fence(&mut page);
    (page_text(&page), serde_json::to_value(node).unwrap())
}

#[test]
fn explain_shows_the_policy_the_device_and_the_next_step_of_a_stalled_fence() {
    let problems = json!([wrong_password("n1"), wrong_password("n2")]);
    let fences = [
        fence("n0", "Released", Reason::AwaitingReturn, Some("bmc")),
        fence("n1", "Pending", Reason::NoProof, None),
    ];
    let (text, json) = explain(&[policy("db", &problems)], &fences);
    for part in [
        "Policy db: Enforce, maxMarked 20%; fencing Enforce with bmc Device bmc fails: Unauthorized",
        "wrong password Fence Phase Pending for 5 min, stalled Reason NoProof",
        "Proof none Next fix the device",
        "kubectl swimlet fence n1",
    ] {
        assert!(text.contains(part), "{part:?} is missing in: {text}");
    }
    assert_eq!(json["policies"][0]["device_problems"], json!([problems[0]]));
    assert_eq!(json["fence"]["stalled"], true);
    assert_eq!(json["fence"]["since_s"], 300);
}

#[test]
fn explain_prints_nothing_without_policies_and_names_an_overlap() {
    assert_eq!(explain(&[], &[]).0, "");
    let both = ["a", "b"].map(|name| policy(name, &json!([])));
    assert!(explain(&both, &[]).0.ends_with("the node is never fenced"));
}

#[test]
fn a_method_is_proof_only_once_the_release_has_begun() {
    let proof = |phase, reason, method| {
        let fence = Fence::of(&fence("n1", phase, reason, Some(method)), now());
        fence.unwrap().proof.unwrap_or_default()
    };
    assert_eq!(proof("PoweringOff", Reason::PoweringOff, "bmc"), "");
    assert_eq!(proof("Aborted", Reason::ProofLost, "bmc"), "");
    assert!(proof("Released", Reason::AwaitingReturn, "bmc").starts_with("bmc reported"));
    assert!(proof("Completed", Reason::Returned, "operator").starts_with("an operator"));
}

#[test]
fn every_stalled_reason_has_a_next_step_of_its_own() {
    let can_stall = |reason: &&Reason| reason.is_stalled_after(std::time::Duration::MAX);
    for &reason in Reason::ALL.iter().filter(can_stall) {
        assert!(fence::next_step_for(reason).is_some(), "{reason:?}");
    }
}

#[test]
fn status_lists_open_fences_with_the_stalled_ones_first() {
    let fences = [
        fence("n1", "Released", Reason::AwaitingReturn, Some("bmc")),
        fence("n2", "Completed", Reason::Returned, Some("bmc")),
        fence("n3", "Pending", Reason::BudgetExhausted, None),
    ];
    let mut page = Page::default();
    table(&mut page, &open(&fences, now()), 20);
    assert_eq!(
        page_text(&page),
        "Fences NODE FOR PHASE n3 5 min Pending (BudgetExhausted), stalled \
         n1 5 min Released (AwaitingReturn)"
    );
}

#[test]
fn a_missing_permission_is_reported_only_where_there_are_policies() {
    let missing = |policies| {
        let mut discovery = Discovery::default();
        discovery.aggregators.push(AggregatorPod {
            status: Some(v1::Status {
                policies: vec![v1::Policy::default(); policies],
                ..v1::Status::default()
            }),
            ..AggregatorPod::default()
        });
        let refused = Unreadable::Forbidden("list nodefences.swimlet.dev".to_owned());
        or_record_error::<NodeFence>(Err(refused), &mut discovery);
        discovery.missing_permissions
    };
    assert!(missing(0).is_empty());
    assert_eq!(missing(1), ["list nodefences.swimlet.dev"]);
}
