//! The check that a cloud cannot reclaim all aggregators at once.

use std::collections::BTreeSet;

use swimlet_api::v1;

use super::name_list;
use crate::doctor::Check;
use crate::doctor::facts::Facts;

/// Returns no check unless every aggregator that responds is on a spot node.
pub(super) fn check(facts: &Facts, status: &v1::Status) -> Option<Check> {
    let spot = facts.nodes.as_ref()?.iter().filter(|node| node.is_spot);
    let spot: BTreeSet<_> = spot.map(|node| &node.name).collect();
    let aggregators = facts.discovery.aggregators.iter();
    let responding = aggregators.filter(|pod| pod.status.is_some());
    let hosts: Vec<_> = responding.map(|pod| &pod.node).collect();
    if !hosts.iter().all(|host| spot.contains(host)) {
        return None;
    }
    let wait = match status.regime.grace_s {
        Some(grace_s) => format!("waits {grace_s:.0} s for a heartbeat"),
        None => "is slower".to_owned(),
    };
    let reason = format!(
        "every aggregator that responds runs on a spot node: {}. If the cloud reclaims them \
         together, detection falls back to Kubernetes, which {wait}",
        name_list(&hosts)
    );
    let guide = "see docs/operate/customize.md#keep-aggregators-off-spot-nodes";
    Some(Check::warning("spot nodes", reason).next(guide))
}
