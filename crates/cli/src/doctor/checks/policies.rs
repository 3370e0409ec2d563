//! The check of NodeLivenessPolicies.

use swimlet_api::v1;

use super::Check;
use crate::text::count;

/// Checks that every policy selects nodes, and no node twice; `None` if there is no policy.
pub(super) fn policies(status: &v1::Status) -> Option<Check> {
    const NAME: &str = "policies";
    let problem = |policy: &v1::Policy| match (policy.nodes, policy.overlapping) {
        (0, _) => Some(format!("{} selects no node", policy.name)),
        (_, 0) => None,
        (_, shared) => Some(format!(
            "{} shares {} with another policy, which rules out fencing there",
            policy.name,
            count(shared as u64, "node")
        )),
    };
    let problems: Vec<_> = status.policies.iter().filter_map(problem).collect();
    if !problems.is_empty() {
        let check = Check::odd(NAME, problems.join("; "));
        return Some(check.next("kubectl describe nodelivenesspolicies"));
    }
    let describe = |policy: &v1::Policy| {
        let nodes = count(policy.nodes as u64, "node");
        format!("{}: {} on {nodes}", policy.name, policy.mode)
    };
    let pools: Vec<_> = status.policies.iter().map(describe).collect();
    (!pools.is_empty()).then(|| Check::fine(NAME, pools.join("; ")))
}

/// Whether no node is left in observe mode, by the setting or by a policy.
pub(super) fn all_are_enforced(status: &v1::Status) -> bool {
    let observes = |policy: &v1::Policy| policy.mode != "enforce" && policy.nodes > 0;
    status.mode == "enforce" && !status.policies.iter().any(observes)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn status(policy: &Value) -> v1::Status {
        serde_json::from_value(json!({ "mode": "enforce", "policies": [policy] })).unwrap()
    }

    #[test]
    fn empty_and_overlapping_policies_are_findings() {
        let reason = |policy| policies(&status(&policy)).unwrap().reason;
        assert_eq!(
            reason(json!({ "name": "a", "mode": "enforce", "nodes": 2 })),
            "a: enforce on 2 nodes"
        );
        assert_eq!(reason(json!({ "name": "a" })), "a selects no node");
        let shared = reason(json!({ "name": "a", "nodes": 2, "overlapping": 1 }));
        assert!(shared.starts_with("a shares 1 node with"), "{shared}");
        assert!(policies(&v1::Status::default()).is_none());
    }

    /// Without Leases, nothing would detect the failures in an observed pool.
    #[test]
    fn an_observed_pool_keeps_the_cluster_from_counting_as_enforced() {
        let enforced =
            |mode, nodes| all_are_enforced(&status(&json!({ "mode": mode, "nodes": nodes })));
        assert!(enforced("enforce", 1) && enforced("observe", 0));
        assert!(!enforced("observe", 1));
    }
}
