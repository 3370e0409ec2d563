//! The check that a cloud cannot reclaim all aggregators at once.

use std::collections::BTreeSet;

use super::name_list;
use crate::doctor::Check;
use crate::doctor::facts::Facts;

/// Returns no check unless every aggregator that responds is on a spot node.
pub(super) fn check(facts: &Facts) -> Option<Check> {
    let spot = facts.nodes.as_ref()?.iter().filter(|node| node.is_spot);
    let spot: BTreeSet<_> = spot.map(|node| &node.name).collect();
    let aggregators = facts.discovery.aggregators.iter();
    let responding = aggregators.filter(|pod| pod.status.is_some());
    let hosts: Vec<_> = responding.map(|pod| &pod.node).collect();
    if !hosts.iter().all(|host| spot.contains(host)) {
        return None;
    }
    let reason = format!(
        "every aggregator that responds runs on a spot node, and the cloud can reclaim them \
         together: {}. {}",
        name_list(&hosts),
        facts.fallback()
    );
    let guide = "see docs/operate/customize.md#keep-aggregators-off-spot-nodes";
    Some(Check::warning("spot nodes", reason).next(guide))
}
