//! What the aggregators' settings and the policies together mean for the whole cluster.

use std::time::Duration;

use swimlet_api::v1;

use crate::aggregators::node_mark_delay;

/// The shortest node mark delay, of the setting and of the policies that select a node.
pub(super) fn shortest_delay(status: &v1::Status) -> Duration {
    let (_, setting) = node_mark_delay(status).unwrap_or_default();
    let delays = policy_delays(status).map(|(_, delay)| delay);
    delays.fold(setting, Duration::min)
}

/// The name and the node mark delay of each policy that sets one and selects a node.
pub(super) fn policy_delays(status: &v1::Status) -> impl Iterator<Item = (&str, Duration)> {
    let policies = status.policies.iter().filter(|policy| policy.nodes > 0);
    policies.filter_map(|policy| {
        let delay = Duration::from_secs(policy.node_mark_delay_s?);
        Some((policy.name.as_str(), delay))
    })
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
    use serde_json::json;

    use super::*;

    /// Without Leases, nothing would detect the failures in an observed pool.
    #[test]
    fn an_observed_pool_keeps_the_cluster_from_counting_as_enforced() {
        let enforced = |mode, nodes| {
            let policy = json!({ "mode": mode, "nodes": nodes });
            let status = json!({ "mode": "enforce", "policies": [policy] });
            all_are_enforced(&serde_json::from_value(status).unwrap())
        };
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
