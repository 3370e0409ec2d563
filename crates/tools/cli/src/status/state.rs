//! The first line of `swimlet status`.

use swimlet_api::v1;
use swimlet_judge::Verdict;

use super::{Overview, restricting_breakers};
use crate::backstop::{self, Backstop, stays_unmarked};
use crate::down::{is_down, is_not_ready};
use crate::enforcement::all_are_enforced;
use crate::requests::is_suspect;
use crate::text::{Tone, count};

/// Returns the first line, which says whether swimlet can mark nodes and how many are down. The
/// status page uses the same terms.
pub(super) fn state(overview: &Overview) -> (String, Tone) {
    let best = overview.discovery.best_status();
    if overview.overload.is_some() && !best.is_some_and(|status| status.leads) {
        let text = "Degraded: the leader is too busy to report its state";
        return (text.to_owned(), Tone::Bad);
    }
    let fallback = backstop::describe(backstop::of(best));
    if overview.discovery.may_have_leader() {
        return ("Unknown: swimlet may be working".to_owned(), Tone::Warning);
    }
    let Some(status) = best else {
        return (format!("Unavailable. {fallback}"), Tone::Bad);
    };
    if !status.leads {
        let text =
            format!("Unavailable: there is no leader, so swimlet marks no nodes. {fallback}");
        return (text, Tone::Bad);
    }
    let (nodes, tone) = count_down(overview, status);
    let is_alone = status.regime.backstop() == Backstop::Nothing;
    let undetected = || undetected(overview, status, &nodes).filter(|_| is_alone);
    let fault = fault(overview, status, &nodes);
    match fault.or_else(|| Some((undetected()?, Tone::Bad))) {
        Some((text, _)) if is_alone => (format!("{text}. {fallback}"), Tone::Bad),
        Some(fault) => fault,
        None => (format!("Working: {nodes}"), tone),
    }
}

/// Says what keeps a leader from marking nodes. `nodes` counts those that are down.
fn fault(overview: &Overview, status: &v1::Status, nodes: &str) -> Option<(String, Tone)> {
    let expired = &overview.expired_certificates;
    let text = if !(status.edge.api_answers && status.edge.nodes_fresh) {
        "Degraded: the leader has no current data from the API server, so swimlet marks no nodes"
            .to_owned()
    } else if status.paused.is_some() {
        let text = format!("Paused: {nodes}; swimlet marks no nodes");
        return Some((text, Tone::Warning));
    } else if let Some(failed) = &overview.failed_mark {
        format!(
            "Degraded: {nodes}; swimlet cannot mark {}: {}",
            failed.node, failed.error
        )
    } else if let Some(refused) = &overview.refused_pod {
        format!(
            "Degraded: {nodes}; {}",
            crate::down::describe_refusal(refused)
        )
    } else if !expired.is_empty() {
        format!(
            "Degraded: {nodes}; by the API server's clock, the certificate of the aggregator on {} \
             has expired. Check its log, and the clock there",
            expired.join(", ")
        )
    } else if status.shared_cause.is_some() {
        format!("Restricted: {nodes}; many nodes lack proof of life at once")
    } else if !restricting_breakers(status).is_empty() {
        format!("Restricted: {nodes}; a circuit breaker has tripped")
    } else if most_lack_an_agent(&status.nodes) {
        let without = count(status.nodes.without_agent, "Ready node");
        format!("Degraded: {nodes}; no agent responds on {without}")
    } else {
        return None;
    };
    Some((text, Tone::Bad))
}

fn most_lack_an_agent(nodes: &v1::Nodes) -> bool {
    let all: u64 = nodes.by_verdict.values().copied().map(u64::from).sum();
    nodes.without_agent > all.saturating_sub(nodes.agentless) / 2
}

/// Says which failures swimlet leaves unmarked although it could mark them.
fn undetected(overview: &Overview, status: &v1::Status, nodes: &str) -> Option<String> {
    if !all_are_enforced(status) {
        return Some(format!(
            "Degraded: {nodes}; the mode is observe for some or all nodes"
        ));
    }
    let mut listed = overview.nodes.iter();
    let node = listed
        .rfind(|node| overview.down_unmarked.contains(&node.name) && stays_unmarked(node, false))?;
    Some(format!("Degraded: {nodes}; {} stays unmarked", node.name))
}

/// Counts the nodes that are down or cut off. Without the accounts, the verdicts give only a
/// lower bound.
fn count_down(overview: &Overview, status: &v1::Status) -> (String, Tone) {
    let by_verdict = &status.nodes.by_verdict;
    let all = count(by_verdict.values().sum::<u32>().into(), "node");
    let Some(down) = &overview.down else {
        let failures = Verdict::WRITTEN.into_iter().chain([Verdict::Withheld]);
        let known: u32 = failures.filter_map(|it| by_verdict.get(it.as_str())).sum();
        return (format!("at least {known} of {all} down"), Tone::Warning);
    };
    let is_cut_off = |node: &&v1::Standing| {
        node.verdict == Verdict::MeshCutOff.as_str() && !down.contains(&node.name)
    };
    let cut_off = overview.nodes.iter().filter(is_cut_off).count();
    let mut text = format!("{} of {all} down", down.len());
    let number = |matches: &dyn Fn(&v1::Standing) -> bool| {
        overview.nodes.iter().filter(|it| matches(it)).count()
    };
    let has_lost_replicas = |node: &v1::Standing| {
        let cost = node
            .account
            .as_ref()
            .and_then(|account| account.cost.as_ref());
        overview.down_unmarked.contains(&node.name) && cost.is_some_and(|cost| cost.left_early > 0)
    };
    let waiting = number(&has_lost_replicas);
    let is_planned = |node: &v1::Standing| {
        is_down(node) && node.account.as_ref().is_some_and(|it| !it.plan.is_empty())
    };
    let describe = |counts: [(usize, &str); 3]| {
        let counts = counts.into_iter().filter(|it| it.0 > 0);
        Vec::from_iter(counts.map(|(nodes, what)| format!("{nodes} {what}"))).join(", ")
    };
    let details = describe([
        (number(&is_planned), "planned"),
        (waiting, "with replicas out while the Node waits"),
        (overview.down_unmarked.len() - waiting, "not marked"),
    ]);
    if !details.is_empty() {
        text = format!("{text} ({details})");
    }
    let others = describe([
        (cut_off, "cut off from peers"),
        (number(&is_not_ready), "NotReady"),
        (
            number(&|node| is_suspect(node) && !down.contains(&node.name)),
            "suspect",
        ),
    ]);
    if !others.is_empty() {
        text = format!("{text}, {others}");
    }
    let is_healthy = down.is_empty() && others.is_empty();
    (
        text,
        if is_healthy {
            Tone::Good
        } else {
            Tone::Warning
        },
    )
}
