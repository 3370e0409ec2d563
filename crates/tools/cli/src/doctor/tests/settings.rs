//! Tests of the checks for changes that have not taken effect.

use serde_json::{Value, from_value, json};
use swimlet_policy::NodeLivenessPolicy;

use super::*;

/// Adds a ConfigMap with `data`. The aggregators started with `enforce` and `fast`, and are in `mode`.
pub(super) fn configure(facts: &mut Facts, data: &Value, mode: &str) {
    let env = ["mode", "profile"].map(|key| {
        let source = json!({"configMapKeyRef": {"name": "swimlet", "key": key}});
        json!({"name": format!("SWIMLET_{}", key.to_uppercase()), "valueFrom": source})
    });
    let deployment = json!({
        "metadata": {"name": "swimlet-aggregator"},
        "spec": {"template": {"spec": {"containers": [{"name": "swimlet", "env": env}]}}},
    });
    facts.workloads.deployments = vec![from_value(deployment).unwrap()];
    facts.workloads.config_map =
        from_value(json!({"metadata": {"name": "swimlet"}, "data": data})).unwrap();
    for index in 0..3 {
        status(facts, index).mode = mode.to_owned();
        status(facts, index).settings = json!({
            "mode": {"value": "enforce", "source": "SWIMLET_MODE"},
            "profile": {"value": "fast", "source": "SWIMLET_PROFILE"},
        });
    }
}

fn switched_off() -> Facts {
    let mut facts = healthy();
    configure(
        &mut facts,
        &json!({"mode": "observe", "profile": "fast"}),
        "observe",
    );
    facts
}

fn named(facts: &Facts, name: &str) -> Option<Check> {
    checks::all(facts)
        .into_iter()
        .find(|check| check.name == name)
}

#[test]
fn a_changed_or_removed_setting_is_reported() {
    for (data, text) in [
        (
            json!({"mode": "enforce", "profile": "cautious"}),
            "yet: profile=cautious on node-1, node-2, node-3",
        ),
        (json!({"mode": "enforce"}), "yet: profile=(default) on"),
    ] {
        assert_only_finding("settings", Health::Warning, &[text], |facts| {
            configure(facts, &data, "enforce")
        });
    }
}

#[test]
fn only_an_aggregator_that_still_enforces_calls_for_a_pause() {
    let mut facts = switched_off();
    assert_eq!(named(&facts, "settings"), None);
    status(&mut facts, 1).mode = "enforce".to_owned();
    let check = named(&facts, "settings").unwrap();
    assert!(
        check.reason.ends_with("mode=observe on node-2"),
        "{check:?}"
    );
    assert!(check.next.unwrap().starts_with("swimlet pause "));
}

#[test]
fn a_mode_flag_that_the_config_map_overrules_is_reported() {
    let mut facts = switched_off();
    status(&mut facts, 0).settings["mode"]["source"] = json!("--mode");
    assert!(
        named(&facts, "settings")
            .unwrap()
            .reason
            .contains("only observes")
    );
}

#[test]
fn policies_that_outlast_observe_mode_are_named() {
    let policy = |(name, mode, fencing)| {
        let spec = json!({"nodeSelector": {}, "mode": mode, "fencing": {"mode": fencing}});
        NodeLivenessPolicy::new(name, from_value(spec).unwrap())
    };
    let mut facts = switched_off();
    let policies = [
        ("a", "Enforce", "Enforce"),
        ("b", "Enforce", "Observe"),
        ("c", "Observe", "Observe"),
    ];
    facts.fencing.policies = Ok(policies.map(policy).into());
    for health in [Health::Warning, Health::Ok] {
        let check = named(&facts, "settings").unwrap();
        assert!(
            check.reason.ends_with(": a (marks and fences), b (marks)"),
            "{check:?}"
        );
        assert_eq!(check.health, health);
        for index in 0..3 {
            status(&mut facts, index).settings["mode"]["value"] = json!("observe");
        }
    }
}

#[test]
fn a_deployment_is_blocked_if_old_pods_remain_without_progress() {
    for (updated, progressing, idle_s, is_blocked) in [
        (1, "True", 30, true),
        (1, "True", 29, false),
        (1, "False", 0, true),
        (3, "True", 30, false),
    ] {
        let mut facts = switched_off();
        facts.nodes.as_mut().unwrap()[2].ready = false;
        let at = now() - SignedDuration::from_secs(idle_s);
        let condition = json!({"type": "Progressing", "status": progressing, "lastUpdateTime": at});
        let status = json!({"replicas": 3, "updatedReplicas": updated, "conditions": [condition]});
        facts.workloads.deployments[0].status = from_value(status).unwrap();
        let reason = named(&facts, "rollout")
            .map(|check| check.reason)
            .unwrap_or_default();
        for words in ["swimlet-aggregator", "2 pods", ": node-3"] {
            assert_eq!(reason.contains(words), is_blocked, "{condition}: {reason}");
        }
    }
}
