//! Whether the pod network has faults, and whether its probe pods report.

use swimlet_api::v1::network::PodNetwork;

use super::name_list;
use crate::doctor::facts::Facts;
use crate::doctor::{Check, Health};
use crate::text::{as_u64, count};

/// Returns no checks if pod-network monitoring is off.
pub(super) fn checks(facts: &Facts) -> Vec<Check> {
    match &facts.pod_network {
        None => Vec::new(),
        Some(Err(why)) => vec![Check::unknown("pod network", why)],
        Some(Ok(pods)) => vec![probe_pods(pods, &facts.namespace), findings(pods, facts)],
    }
}

fn findings(pods: &PodNetwork, facts: &Facts) -> Check {
    let name = "pod network";
    let Some(first) = pods.findings.first() else {
        if pods.reporting < 2 || pods.paths.zones.is_empty() {
            return Check::unknown(name, "fewer than two pods have reported probes");
        }
        return Check::ok(name, format!("no findings among {} nodes", pods.reporting));
    };
    let only_pairs = pods.findings.iter().all(|finding| finding.scope == "pair");
    let health = if only_pairs {
        Health::Warning
    } else {
        Health::Failed
    };
    let all = count(as_u64(pods.findings.len()), "finding");
    let mut reason = format!("{} ({all} in total)", first.summary);
    if first.scope == "cluster" {
        reason += ". A policy that blocks only the probes looks the same: \
                   docs/operate/network-policies.md";
    }
    Check::new(name, health, reason).next(format!("swimlet network -n {}", facts.namespace))
}

fn probe_pods(pods: &PodNetwork, namespace: &str) -> Check {
    let name = "probe pods";
    let list = format!(
        "kubectl -n {namespace} get pods -l app.kubernetes.io/component=network-probe -o wide"
    );
    if pods.pods == 0 {
        return Check::warning(name, "pod-network monitoring is on, but no probe pod runs")
            .next(list);
    }
    let all = count(pods.pods, "pod");
    let mut reason = format!("{} of {all} report", pods.reporting);
    if !pods.silent.is_empty() {
        reason = format!("{reason}; no report from {}", name_list(&pods.silent));
    }
    if !pods.relayed.is_empty() {
        reason = format!(
            "{reason}; on {} the pod cannot reach the leader directly, and reports through the agent",
            name_list(&pods.relayed)
        );
    }
    if !(pods.silent.is_empty() && pods.relayed.is_empty()) {
        Check::warning(name, reason).next(list)
    } else if pods.reporting == 0 {
        Check::unknown(name, format!("{reason}; the leader may have just started"))
    } else {
        Check::ok(name, reason)
    }
}
