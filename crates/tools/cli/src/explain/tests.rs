use serde_json::{Value, json};

use super::*;

fn page_text(standing: &Value) -> String {
    let report = serde_json::from_value(json!({"standing": standing})).unwrap();
    let page = page_of(report).plain();
    page.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn the_proof_check_is_shown_only_where_it_is_needed() {
    let is_shown = |state| {
        let report = json!({"standing": {}, "proof": {"state": state, "summary": "in words"}});
        let page = page_of(serde_json::from_value(report).unwrap()).plain();
        page.contains("in words")
    };
    assert_eq!(["failing", "not-needed"].map(is_shown), [true, false]);
}

#[test]
fn a_failed_mark_is_quoted_and_its_repeats_are_counted() {
    let failed = json!({"verdict": "Unreachable", "outcome": "failed, or in doubt"});
    let text = page(&Explanation {
        mark_error: Some("denied by x".to_owned()),
        past: vec![serde_json::from_value(failed).unwrap(); 16],
        ..Explanation::default()
    });
    let text = Vec::from_iter(text.plain().split_whitespace()).join(" ");
    assert!(text.contains("Mark failed denied by x"), "{text}");
    assert_eq!(text.matches("in doubt").count(), 1, "{text}");
    assert!(text.contains("16 times"), "{text}");
}

#[test]
fn hosts_are_required_only_until_they_have_confirmed_the_failure() {
    for (health, rounds, expected) in [
        ("suspect", 0, "2 hosts (3 required) in 0"),
        ("suspect", 1, "2 hosts in 1"),
        ("down", 0, "2 hosts; failing"),
    ] {
        let report = json!({
            "standing": {"account": {"health": health}, "suspected": true},
            "found": {"witnesses": 2, "need": 3, "rounds": rounds},
        });
        let text = page_of(serde_json::from_value(report).unwrap()).plain();
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn a_held_node_is_left_to_kubernetes_only_if_that_detects_failures() {
    for (regime, expected) in [
        (json!({"grace_s": 180.0}), "whose grace period is 3 min"),
        (json!({"regime": "external"}), "own detection is off"),
        (json!({"regime": "standard"}), "with these default Leases"),
        (json!({}), "may be slow or off"),
    ] {
        let report = json!({"standing": {"verdict": "Alive"}});
        let mut explanation = Explanation {
            report: serde_json::from_value(report).unwrap(),
            api: Some(NodeInfo::default()),
            ..Explanation::default()
        };
        let pod = crate::aggregators::AggregatorPod {
            status: serde_json::from_value(json!({"regime": regime})).unwrap(),
            ..Default::default()
        };
        explanation.discovery.aggregators.push(pod);
        assert!(!page(&explanation).plain().contains("Fallback"));
        explanation.api.as_mut().unwrap().hold = Some("on hold".to_owned());
        let text = Vec::from_iter(page(&explanation).plain().split_whitespace()).join(" ");
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn a_delayed_node_mark_is_shown() {
    let account = json!({
        "health": "down", "for_ms": 37_000, "summary": "only its replicas are marked", "awaits_ms": 3_000,
    });
    let text = page_text(&json!({"verdict": "Unreachable", "account": account}));
    assert!(
        text.contains("State down for 37 s: only its replicas are marked (3.0 s left)"),
        "{text}"
    );
}

#[test]
fn a_node_with_an_open_case_is_suspect_and_shows_its_request() {
    let mut standing = json!({"verdict": "Alive", "suspected": true});
    let old = page_text(&standing);
    assert!(old.contains("Verdict Suspect"), "{old}");
    assert!(!old.contains("Alive") && !old.contains("request"), "{old}");
    standing["heartbeat_request"] = json!({
        "asked_ms_ago": 3_000, "answered_in_ms": 50, "summary": "the kubelet answered",
    });
    let new = page_text(&standing);
    let request = "heartbeat request: sent 3.0 s ago; the kubelet answered in 50 ms";
    assert!(new.contains(request), "{new}");
    standing["heartbeat_request"]["answered_in_ms"] = json!(112_982);
    assert!(page_text(&standing).contains("answered after 112 s"));
}

#[test]
fn the_brief_page_begins_with_one_account_and_fits_a_screen() {
    let cost = json!({"complete": true, "lost_services": 1, "lost_service_names": ["shop/db"]});
    for (standing, expected) in [
        (
            json!({"verdict": "Alive", "account": {"health": "suspect", "verdict": "KubeletDown"}}),
            "Verdict Suspect Because of probes",
        ),
        (
            json!({"verdict": "Withheld", "account": {"health": "down", "verdict": "Unreachable", "cost": cost}}),
            "Verdict Unreachable (Withheld) Cost no endpoint elsewhere for shop/db;",
        ),
        (
            json!({"verdict": "Alive", "account": {"health": "down", "verdict": "Unreachable", "awaits": "revert"}}),
            "Verdict Unreachable, and now Alive Because of probes",
        ),
    ] {
        let changed_by = vec!["a long sentence ".repeat(20); 5];
        let report = json!({"standing": standing, "because": "of probes", "changed_by": changed_by, "verifiers": vec![json!({}); 30]});
        let page = brief_page(&Explanation {
            report: serde_json::from_value(report).unwrap(),
            ..Explanation::default()
        });
        let text = Vec::from_iter(page.plain().split_whitespace()).join(" ");
        assert!(
            page.fits_screen() && text.starts_with(&format!("Node {expected}")),
            "{text}"
        );
    }
}
