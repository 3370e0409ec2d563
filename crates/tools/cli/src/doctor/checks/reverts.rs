//! The checks for marks that kubelets do not revert.

use super::{Check, name_list};
use crate::doctor::facts::Facts;
use crate::text::{as_u64, count};

/// Any aggregator's finding counts, because one that started after a restore cannot see it.
pub(super) fn checks(facts: &Facts) -> Vec<Check> {
    let mut checks = Vec::new();
    let responses = || facts.reverts.iter().flatten();
    if responses().any(|reverts| reverts.etcd_rolled_back) {
        let reason = "the revision went back, as after a restore, so kubelets may have stale caches and \
                      not revert a mark. Pause swimlet. Restart any API server that ran through the \
                      restore. Bump etcd's revision, or restart every kubelet and then the \
                      aggregators. Then resume";
        checks.push(Check::warning("etcd", reason).next(facts.lease_command("pause restore")));
    }
    if let Some(reverts) = responses().find(|reverts| !reverts.overdue.is_empty()) {
        let reason = format!(
            "{} alive for over a minute, but still marked Ready=Unknown: {}. Restart the kubelet \
             there before the pods are evicted",
            count(as_u64(reverts.overdue.len()), "node"),
            name_list(&reverts.overdue)
        );
        checks.push(
            Check::failed("marks", reason).next("systemctl restart kubelet   # on these nodes"),
        );
    }
    checks
}
