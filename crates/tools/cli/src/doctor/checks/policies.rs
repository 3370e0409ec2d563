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
        let check = Check::warning(NAME, problems.join("; "));
        return Some(check.next("kubectl describe nodelivenesspolicies"));
    }
    let describe = |policy: &v1::Policy| {
        let nodes = count(policy.nodes as u64, "node");
        format!("{}: {} on {nodes}", policy.name, policy.mode)
    };
    let pools: Vec<_> = status.policies.iter().map(describe).collect();
    (!pools.is_empty()).then(|| Check::ok(NAME, pools.join("; ")))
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
}
