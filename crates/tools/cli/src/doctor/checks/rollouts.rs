//! The check for rollouts that wait for nodes which are down.

use serde_json::json;

use super::name_list;
use crate::doctor::Check;
use crate::doctor::facts::Facts;
use crate::text::{as_u64, count};

/// Returns one warning for each blocked DaemonSet, unless its new pods fail: see `pod startup`.
pub(super) fn checks(facts: &Facts) -> impl Iterator<Item = Check> {
    let blocked = facts.blocked_rollouts.iter();
    let blocked =
        blocked.filter(|rollout| !facts.workloads.has_failing_rollout(&rollout.daemon_set));
    blocked.map(|rollout| {
        let reason = format!(
            "DaemonSet {} cannot update {}, because nodes that are not Ready use up its \
             maxUnavailable: {}. Bring them back, or raise the limit and set it back to {} afterwards",
            rollout.daemon_set,
            count(as_u64(rollout.waiting), "more pod"),
            name_list(&rollout.nodes),
            rollout.limit,
        );
        let strategy = json!({"rollingUpdate": {"maxUnavailable": rollout.needed}});
        let value = format!("{}.maxUnavailable={}", values_of(&rollout.daemon_set), rollout.needed);
        Check::warning("rollout", reason).next(facts.workloads.helm.set(&value).unwrap_or_else(|| format!(
            "kubectl -n {} patch daemonset {} -p '{}'",
            facts.namespace,
            rollout.daemon_set,
            json!({"spec": {"updateStrategy": strategy}}),
        )))
    })
}

/// The key of a DaemonSet's Helm values.
fn values_of(daemon_set: &str) -> &'static str {
    match daemon_set {
        "swimlet-network-probe" => "podNetwork",
        "swimlet-connection-cleaner" => "connectionCleaner",
        _ => "agent",
    }
}
