//! Tests of the checks for marks that kubelets do not revert.

use serde_json::{from_value, json};

use super::*;

#[test]
fn one_aggregators_finding_is_reported_with_its_fix() {
    for (response, name, health, words) in [
        (
            json!({"etcd_rolled_back": true}),
            "etcd",
            Health::Warning,
            "restart every kubelet",
        ),
        (
            json!({"overdue": ["node-4"]}),
            "marks",
            Health::Failed,
            "node-4. Restart the kubelet",
        ),
    ] {
        assert_only_finding(name, health, &[words], |facts| {
            facts.reverts = vec![Err("404".to_owned())];
            facts
                .reverts
                .extend([json!({}), response].map(|body| Ok(from_value(body).unwrap())));
        });
    }
}
