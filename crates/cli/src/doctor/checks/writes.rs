//! The checks of marking: pauses, circuit breakers, holds, profile, Lease settings and mode.

use swimlet_cluster::Hold;

use super::super::super::status::{AGENTS_LEFT, agents_left, breakers, saved};
use super::super::super::text::{age, as_u64, count};
use super::super::Check;
use super::super::enforcement::{all_are_enforced, all_are_observed};
use super::super::facts::Facts;
use super::{leases, name_list};
use swimlet_api::v1;

/// The observation time before a profile is recommended: a working day and a night of backups.
const OBSERVATION_MIN_MS: u64 = 24 * 3_600 * 1_000;

pub(super) fn pause_and_breakers(facts: &Facts, status: &v1::Status) -> Check {
    let name = "writes";
    let unpause = format!(
        "kubectl -n {} annotate lease {} swimlet.dev/pause-",
        facts.namespace, facts.lease_name
    );
    let paused = facts
        .discovery
        .lease
        .as_ref()
        .and_then(|lease| lease.paused.as_ref());
    if let Some(reason) = paused.or(status.paused.as_ref()) {
        return Check::warning(name, format!("all writes are paused: {reason}")).next(unpause);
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
        return Check::warning(name, reason).next("swimlet status   # shows the affected zones");
    }
    if agents_left(status) {
        let daemonset = format!("kubectl -n {} get daemonset swimlet-agent", facts.namespace);
        return Check::warning(name, format!("not restricted, but {AGENTS_LEFT}")).next(daemonset);
    }
    Check::ok(name, "not paused, and no circuit breaker has tripped")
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
    Check::warning(name, reason).next(format!("kubectl annotate node {first} swimlet.dev/hold-"))
}

/// Compares the profile with the observed transient outages, and finds the fastest profile that
/// would have marked none of them.
pub(super) fn profile(facts: &Facts) -> Check {
    let name = "profile";
    let statuses = facts
        .discovery
        .aggregators
        .iter()
        .filter_map(|pod| pod.status.as_ref());
    // The counts start at 0 in each process, so use the aggregator that has run longest.
    let Some(status) = statuses.max_by_key(|status| status.silences.watched_ms) else {
        return Check::unknown(name, "no aggregator responds");
    };
    let silences = &status.silences;
    let watched = age(silences.watched_ms);
    if silences.watched_ms < OBSERVATION_MIN_MS {
        let reason = format!(
            "{}; {watched} of data is too little to recommend a profile, check again after a day",
            status.profile
        );
        return Check::ok(name, reason);
    }
    let order = ["fast", "default", "cautious"];
    let false_positives = |profile: &str| {
        silences
            .as_long_as
            .get(profile)
            .copied()
            .unwrap_or_default()
    };
    let fastest_safe = order
        .into_iter()
        .find(|profile| false_positives(profile) == 0);
    let longest = if silences.healed == 0 {
        "there was no transient outage".to_owned()
    } else {
        format!(
            "the longest transient outage lasted {} ({})",
            age(silences.longest_ms),
            silences.longest_of
        )
    };
    let current = false_positives(&status.profile);
    match fastest_safe {
        _ if current > 0 => {
            let advice = fastest_safe.unwrap_or("cautious");
            let reason = format!(
                "profile {} would have caused, or nearly caused, {current} false positives in \
                 {watched}: {longest}",
                status.profile
            );
            Check::warning(name, reason).next(set_profile(facts, advice))
        }
        Some(fastest_safe) => Check::ok(
            name,
            format!(
                "{}; in {watched} {longest}, which allows profile {fastest_safe}",
                status.profile
            ),
        ),
        None => Check::ok(name, format!("{}; in {watched} {longest}", status.profile)),
    }
}

fn set_profile(facts: &Facts, profile: &str) -> String {
    let namespace = &facts.namespace;
    format!(
        "kubectl -n {namespace} patch configmap swimlet --type merge -p '{{\"data\":{{\"profile\":\"{profile}\"}}}}' \
         && kubectl -n {namespace} rollout restart deployment swimlet-aggregator"
    )
}

/// Checks that the kubelets' Lease period fits kube-controller-manager's grace period, and suggests
/// the next safe step.
pub(super) fn lease_settings(status: &v1::Status) -> Check {
    let name = "regime";
    let report = &status.regime;
    if let Some(flaps) = report.unsafe_flaps {
        let reason = format!(
            "kubelets renew their Leases less often than kube-controller-manager expects, so \
             healthy nodes flap or will flap ({} recently). Fix it in this order: {}",
            count(flaps, "flap"),
            report.mend.join("; then: ")
        );
        return Check::broken(name, reason).next("see docs/operate/alerts.md#swimletunsafeleases");
    }
    if report.eager_kubelets > 0 {
        let reason = format!(
            "{} status every minute or more often, which costs more than Leases do",
            match report.eager_kubelets {
                1 => "1 kubelet reports its".to_owned(),
                several => format!("{several} kubelets report their"),
            }
        );
        return Check::warning(name, reason)
            .next("remove nodeStatusUpdateFrequency from /var/lib/kubelet/config.yaml");
    }
    let Some(regime) = &report.regime else {
        return Check::ok(name, format!("not known yet: {}", report.because));
    };
    // The longest gap between heartbeats is not safely below the grace period.
    if report.holds == Some(false) {
        let reason = format!(
            "{regime}: a healthy kubelet can go {:.0} s between heartbeats, and \
             kube-controller-manager waits {:.0} s",
            report.pause_s.unwrap_or_default(),
            report.grace_s.unwrap_or_default()
        );
        return Check::warning(name, reason).next("see docs/operate/relaxed.md");
    }
    let reason = format!(
        "{regime}: {} Longer Leases currently save {:.1} writes per second",
        report.because,
        saved(report)
    );
    Check {
        next: leases::next_step(status),
        ..Check::ok(name, reason)
    }
}

/// Suggests enforce mode if `may_enforce`, which means that no other finding speaks against it.
pub(super) fn mode(status: &v1::Status, may_enforce: bool) -> Check {
    let name = "mode";
    let marked = count(status.writes.written, "node");
    let since = "since the aggregator started";
    if status.mode != "observe" {
        return Check::ok(name, format!("{}: {marked} marked {since}", status.mode));
    }
    if all_are_enforced(status) {
        return Check::ok(name, format!("enforce by policy: {marked} marked {since}"));
    }
    let would = count(status.writes.would_write, "node");
    let mut reason = format!("observe: {would} would have been marked {since}");
    if !all_are_observed(status) {
        reason = format!("enforce by policy: {marked} marked; otherwise {reason}");
    }
    if may_enforce {
        let reason =
            format!("{reason}. If all of those were real failures, you can switch to enforce");
        Check::ok(name, reason).next("see docs/operate/rollout.md, step 2")
    } else {
        Check::ok(
            name,
            format!("{reason}. Fix the other findings before you switch to enforce"),
        )
    }
}
