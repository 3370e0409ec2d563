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
    let nodes: u32 = status.nodes.by_verdict.values().sum();
    let all_are_selected = nodes > 0 && selected_at_least(status) >= nodes as usize;
    (status.mode == "enforce" || all_are_selected) && !status.policies.iter().any(observes)
}

/// Whether the setting and all policies leave every node in observe mode.
pub(super) fn all_are_observed(status: &v1::Status) -> bool {
    let enforces = |policy: &v1::Policy| policy.mode == "enforce" && policy.nodes > 0;
    status.mode == "observe" && !status.policies.iter().any(enforces)
}

/// A lower bound on the nodes that have a policy. It is exact if one policy selects all shared
/// nodes.
fn selected_at_least(status: &v1::Status) -> usize {
    let policies = status.policies.iter();
    let shared = policies.clone().map(|policy| policy.overlapping).max();
    let unshared = policies.map(|policy| policy.nodes.saturating_sub(policy.overlapping));
    unshared.fold(shared.unwrap_or_default(), usize::saturating_add)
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

    #[test]
    fn policies_alone_enforce_a_cluster_if_they_select_every_node() {
        let enforced = |nodes: u32, pools: &[(u32, u32)]| {
            let policy = |(nodes, shared): &(u32, u32)| json!({ "mode": "enforce", "nodes": nodes, "overlapping": shared });
            let status = json!({
                "mode": "observe",
                "nodes": { "by_verdict": { "Alive": nodes } },
                "policies": pools.iter().map(policy).collect::<Vec<_>>(),
            });
            all_are_enforced(&serde_json::from_value(status).unwrap())
        };
        assert!(enforced(6, &[(4, 0), (2, 0)]) && enforced(6, &[(6, 2), (2, 2)]));
        assert!(!enforced(6, &[(5, 0)]) && !enforced(6, &[(4, 1), (2, 1)]));
        assert!(!enforced(0, &[(0, 0)]) && !enforced(0, &[]));
    }
}
