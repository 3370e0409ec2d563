//! The checks for a cluster whose own detection is slow, or is left to swimlet (KEP-6371).

use std::collections::BTreeSet;

use swimlet_api::v1;

use super::heartbeats::{Heartbeats, is_raised, refutation};
use super::leases::{NO_AGGREGATOR, OBSERVES, RESTORE};
use super::name_list;
use crate::backstop::{self, Backstop, stays_unmarked};
use crate::doctor::facts::Facts;
use crate::doctor::{Check, Health};
use crate::enforcement::all_are_enforced;

pub(super) const GUIDE: &str = "docs/operate/relaxed.md#leave-detection-to-swimlet";
pub(super) const WAY_BACK: &str = "docs/operate/relaxed.md#return-detection-to-kubernetes";
const RESTORE_GUIDE: &str = "docs/operate/relaxed.md#restore-the-default-leases";
const DETECTION: &str = "detection";

/// Returns a check only if some failed nodes are marked late or never.
pub(super) fn detection(facts: &Facts, heartbeats: &Heartbeats<'_>) -> Option<Check> {
    match facts.discovery.best_status() {
        Some(status) if facts.backstop() == Backstop::Nothing => by_swimlet_alone(facts, status),
        Some(status) if all_are_enforced(status) => None,
        Some(_) => by_kubernetes_alone(facts, heartbeats, OBSERVES),
        // It may work, although it could not be queried.
        None if facts.discovery.is_unknown() => None,
        None => by_kubernetes_alone(facts, heartbeats, NO_AGGREGATOR),
    }
}

/// Reports Kubernetes' detection as slow or off, while swimlet does not mark nodes because of `why`.
fn by_kubernetes_alone(facts: &Facts, heartbeats: &Heartbeats<'_>, why: &str) -> Option<Check> {
    let (has_long_lease, grace) = (heartbeats.has_long_lease(), heartbeats.grace);
    let (health, restore) = match grace.map(is_raised) {
        _ if facts.backstop() == Backstop::Nothing => (Health::Failed, WAY_BACK),
        Some(true) | None if has_long_lease => (Health::Failed, RESTORE),
        // With default Leases, the grace period may have been raised for another reason.
        Some(true) => (Health::Warning, RESTORE_GUIDE),
        Some(false) | None => return None,
    };
    let reason = format!(
        "a failed node stays Ready for longer than by default, because {why}. {}",
        facts.fallback()
    );
    Some(Check::new(DETECTION, health, reason).next(format!(
        "let swimlet enforce on every node, or restore Kubernetes' detection: {restore}"
    )))
}

/// Fails if nothing marks some failed nodes.
fn by_swimlet_alone(facts: &Facts, status: &v1::Status) -> Option<Check> {
    let premise = backstop::describe(Backstop::Nothing);
    let unmarked = facts.down.as_ref().map(|down| &down.unmarked);
    let nodes = facts.verdicts.iter().flat_map(|verdicts| &verdicts.nodes);
    let unmarked = nodes.filter(|node| unmarked.is_some_and(|all| all.contains(&node.name)));
    if !all_are_enforced(status) {
        let mut reason = format!("{premise}, and {OBSERVES}");
        let names = Vec::from_iter(unmarked.map(|node| &node.name));
        if !names.is_empty() {
            reason = format!("{reason}. Down and not marked: {}", name_list(&names));
        }
        return Some(Check::failed(DETECTION, reason).next(format!(
            "set the mode to enforce, also in every policy, or restore Kubernetes' detection: {WAY_BACK}"
        )));
    }
    let held = facts.nodes.iter().flatten();
    let held = held.filter(|node| node.is_held(facts.now));
    let held = BTreeSet::from_iter(held.map(|node| &node.name));
    let overdue = unmarked.filter(|node| stays_unmarked(node, held.contains(&node.name)));
    let names = Vec::from_iter(overdue.map(|node| &node.name));
    let explain = facts.explain_command(names.first()?);
    let reason = format!(
        "{premise}. Down and still not marked: {}",
        name_list(&names)
    );
    Some(Check::failed(DETECTION, reason).next(explain))
}

/// Reports a failed read of the controller managers' gauge, and evidence against the declaration.
pub(super) fn liveness_source(facts: &Facts, status: &v1::Status) -> Vec<Check> {
    let (name, source) = ("liveness source", &status.regime.liveness_source);
    let unread = source.gauge_error.as_ref().map(|error| {
        let reason = format!("{} cannot read controller-metrics: {error}", status.name);
        Check::warning(name, reason).next(format!("see {GUIDE}"))
    });
    let refutation = refutation(facts, status).filter(|_| source.declared_external);
    let refuted = refutation.map(|evidence| {
        let reason = format!("the setting liveness-source is external, but {evidence}");
        Check::warning(name, reason).next(format!(
            "set --node-liveness-source=external on every kube-controller-manager before any \
             kubelet gets enableNodeLease: false, or remove swimlet's setting if you are going \
             back: {GUIDE}"
        ))
    });
    unread.into_iter().chain(refuted).collect()
}
