//! The checks of marking: pauses, circuit breakers and holds.

use swimlet_judge::Verdict;
use swimlet_kube_io::Hold;

use super::name_list;
use crate::doctor::Check;
use crate::doctor::election::fix_for;
use crate::doctor::facts::Facts;
use crate::doctor::node_webhooks;
use crate::enforcement::all_are_enforced;
use crate::status::{AGENTS_SHUT_DOWN, breakers, most_agents_shut_down};
use crate::text::{as_u64, count};
use swimlet_api::v1;
use swimlet_api::v1::live::FailedMark;

/// The admission policy that confines the aggregators' writes to Nodes.
const NODE_POLICY: &str = "swimlet-nodes";

pub(super) fn pause_and_breakers(facts: &Facts, status: &v1::Status) -> Check {
    let name = "writes";
    let paused = facts
        .discovery
        .lease
        .as_ref()
        .and_then(|lease| lease.paused.as_ref());
    if let Some(reason) = paused.or(status.paused.as_ref()) {
        let reason = format!("all writes are paused: {reason}. {}", facts.fallback());
        return Check::warning(name, reason).next(facts.lease_command("resume"));
    }
    if let Some(failed) = (facts.down.as_ref()).and_then(|down| down.failed_mark.as_ref()) {
        let reason = format!("swimlet cannot mark {}: {}", failed.node, failed.error);
        return Check::failed(name, reason).next(fix_for_failed_mark(facts, failed));
    }
    let tripped = breakers(status, |_| true);
    if !tripped.is_empty() {
        let nodes = &status.nodes;
        let reason = format!(
            "restricted by circuit breaker {}: {} of {} nodes are alive, {} failed in the last \
             minute, {} are marked Ready=Unknown by swimlet",
            tripped.join(" and "),
            nodes.seen_alive,
            nodes.seen_of,
            nodes.fell,
            nodes.unknown
        );
        let next = format!(
            "swimlet status -n {}   # shows the affected zones",
            facts.namespace
        );
        return Check::warning(name, reason).next(next);
    }
    if most_agents_shut_down(status) {
        let daemonset = format!("kubectl -n {} get daemonset swimlet-agent", facts.namespace);
        return Check::warning(name, format!("not restricted, but {AGENTS_SHUT_DOWN}"))
            .next(daemonset);
    }
    let Some(unmarked) = unmarked(facts, status) else {
        return Check::unknown(name, "no aggregator returned which nodes await a mark");
    };
    let Some(first) = unmarked.first() else {
        return Check::ok(name, "not paused, and no circuit breaker has tripped");
    };
    let reason = format!(
        "{} down, but not marked: {}",
        count(as_u64(unmarked.len()), "node"),
        name_list(&unmarked)
    );
    Check::warning(name, reason).next(facts.explain_command(first))
}

/// Returns the next step for a rejected mark. swimlet's own policy admits every mark, unless a
/// mutating webhook has changed it.
fn fix_for_failed_mark(facts: &Facts, failed: &FailedMark) -> String {
    let mentions = |part: &str| failed.error.contains(part);
    if mentions("webhook") || mentions(NODE_POLICY) {
        node_webhooks::exemption(&facts.namespace)
    } else if mentions("AdmissionPolicy") {
        "exempt the ServiceAccount swimlet-aggregator from that policy".to_owned()
    } else {
        fix_for(&failed.error, &facts.namespace, &facts.apply_command())
            .unwrap_or_else(|| facts.explain_command(&failed.node))
    }
}

/// Returns the nodes that are down and not marked, unless observe mode or a node mark delay explains that.
fn unmarked<'a>(facts: &'a Facts, status: &v1::Status) -> Option<Vec<&'a str>> {
    let down = facts.down.as_ref()?;
    let may_observe = !all_are_enforced(status);
    let is_intended = |node: &v1::Standing| {
        let has_marking_verdict = Verdict::WRITTEN
            .iter()
            .any(|verdict| verdict.as_str() == node.verdict);
        node.node_mark_in_ms.is_some() || (has_marking_verdict && may_observe)
    };
    let nodes = facts.verdicts.as_ref()?.nodes.iter();
    let nodes = nodes.filter(|node| down.unmarked.contains(&node.name) && !is_intended(node));
    Some(nodes.map(|node| node.name.as_str()).collect())
}

pub(super) fn holds(facts: &Facts) -> Check {
    let name = "holds";
    let Some(nodes) = &facts.nodes else {
        return Check::unknown(name, "the Nodes cannot be listed");
    };
    if nodes.is_empty() {
        return Check::unknown(name, "the cluster has no Nodes");
    }
    let is_active = |hold: &&Hold| hold.stands(facts.now);
    let held = nodes
        .iter()
        .filter_map(|node| Some((&node.name, node.hold.as_ref().filter(is_active)?)));
    let (expiring, indefinite): (Vec<_>, Vec<_>) = held.partition(|(_, hold)| hold.until.is_some());
    let all = as_u64(expiring.len() + indefinite.len());
    if all == 0 {
        return Check::ok(name, "no Node is on hold");
    }
    let what = format!("swimlet will not mark {} on hold", count(all, "Node"));
    let Some((first, _)) = indefinite.first() else {
        let last = expiring.iter().filter_map(|(_, hold)| hold.until).max();
        let until = last.map(|until| format!(", until {until} at the latest"));
        let names: Vec<_> = expiring.iter().map(|(name, _)| name).collect();
        let until = until.unwrap_or_default();
        return Check::ok(name, format!("{what}{until}: {}", name_list(&names)));
    };
    let names: Vec<_> = indefinite.iter().map(|(name, _)| name).collect();
    let reason = format!("{what}; no expiry is set on: {}", name_list(&names));
    Check::warning(name, reason).next(facts.lease_command(&format!("resume --node {first}")))
}
