//! Advice for an installation that Helm owns.

use serde_json::{Value, from_value, json};

use super::super::rollouts::BlockedRollout;
use super::*;

fn entry(manager: &str, operation: &str, field: &str) -> Value {
    json!({ "manager": manager, "operation": operation, "fieldsV1": { field: {} } })
}

fn install(facts: &mut Facts, managed_fields: &[Value]) {
    let metadata = json!({ "name": "swimlet-agent", "managedFields": managed_fields,
        "annotations": { "meta.helm.sh/release-namespace": "releases" } });
    let helm = &mut facts.workloads.helm;
    helm.add("daemonset", &from_value(metadata).unwrap());
}

fn block(facts: &mut Facts, daemon_set: &str) {
    facts.blocked_rollouts.push(BlockedRollout {
        daemon_set: daemon_set.to_owned(),
        nodes: vec!["node-6".to_owned()],
        waiting: 5,
        limit: "5%".to_owned(),
        needed: 2,
    });
}

#[test]
fn advice_changes_helms_values_and_not_its_objects() {
    let faults: [(fn(&mut Facts), _); 6] = [
        (
            |facts| facts.discovery.aggregators.truncate(2),
            " --set aggregators=3",
        ),
        (
            |facts| block(facts, "swimlet-agent"),
            " --set agent.maxUnavailable=2",
        ),
        (
            |facts| block(facts, "swimlet-network-probe"),
            " --set podNetwork.maxUnavailable=2",
        ),
        (
            |facts| block(facts, "swimlet-connection-cleaner"),
            " --set connectionCleaner.maxUnavailable=2",
        ),
        (
            |facts| status(facts, 0).edge.missing_rights = Some(vec!["list nodes".to_owned()]),
            "",
        ),
        (
            |facts| {
                settings::configure(
                    facts,
                    &json!({ "mode": "observe", "profile": "fast" }),
                    "observe",
                );
                for index in 0..3 {
                    status(facts, index).settings["mode"]["source"] = json!("--mode");
                }
            },
            " --set mode=enforce",
        ),
    ];
    for (fault, flags) in faults {
        let mut facts = healthy();
        fault(&mut facts);
        let advice = |facts: &Facts| {
            let mut checks = checks::all(facts).into_iter();
            checks.find(|check| check.health != Health::Ok)?.next
        };
        assert!(advice(&facts).unwrap().starts_with("kubectl "), "{flags}");
        install(&mut facts, &[]);
        let upgrade = "helm upgrade swimlet daemonset -n releases --reuse-values";
        assert_eq!(advice(&facts), Some(format!("{upgrade}{flags}")));
    }
}

#[test]
fn only_kubectls_changes_to_what_helm_4_applies_are_reported() {
    let applied = || entry("helm", "Apply", "f:spec");
    for field in ["f:spec", "f:data"] {
        assert_only_finding(
            "Helm",
            Health::Warning,
            &["daemonset/swimlet-agent"],
            |facts| {
                install(facts, &[applied(), entry("kubectl", "Update", field)]);
            },
        );
    }
    for harmless in [
        [
            entry("helm", "Update", "f:spec"),
            entry("kubectl", "Update", "f:spec"),
        ],
        [applied(), entry("kubectl-rollout", "Update", "f:spec")],
        [applied(), entry("kubectl-annotate", "Update", "f:metadata")],
        [applied(), entry("kubectl'", "Update", "f:spec")],
    ] {
        assert_eq!(findings(|facts| install(facts, &harmless)), []);
    }
}
