//! Whether the Leases fit the grace period, and the next step between the stages: default Leases,
//! slow Leases, Leases off, and detection left to swimlet.
//!
//! Every value in the advice is safe to set at once. So the controller managers go first on the way
//! to fewer Leases, and the kubelets on the way back.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_api::v1;
use swimlet_judge::Verdict;
use swimlet_kube_io::{LivenessSource, tolerates};

use super::backstop::WAY_BACK;
use super::heartbeats::{Heartbeats, Kubelet, SLOW_GRACE, SLOW_LEASE, is_default, is_raised};
use super::leases::unmet_requirements;
use super::name_list;
use crate::doctor::Check;
use crate::doctor::facts::Facts;
use crate::text::{as_u64, count};

const NAME: &str = "regime";
const GUIDE: &str = "docs/operate/relaxed.md";
const MANAGERS: &str = "on every kube-controller-manager";
const GRACE_UNKNOWN: &str =
    "do not reduce Lease writes: swimlet cannot read the controller managers' grace period";
const LEADER_HAS_OLD_GRACE: &str = "do not reduce Lease writes until the leader has read the new grace \
    period, and has started the proof checks";
const OLD_KUBELETS: &str = "a kubelet before 1.34 keeps the old duration in its Lease, so check the \
    configuration of any whose Lease you did not delete before you shorten the grace period";
const ENABLE_LEASES: &str = "a kubelet with enableNodeLease: false renews no Lease, so first set that \
    back to true";
/// The fix if the kubelets were switched to KEP-6371 before the controller managers.
const WRONG_ORDER: &str = "If kubelets have enableNodeLease: false, set it back to true, or set \
    --node-liveness-source=external on every kube-controller-manager. Otherwise";
/// The most Lease durations that the reason lists.
const DURATIONS_MAX: usize = 4;
/// So many nodes renew 30 Leases a second, which is no load for etcd.
const SMALL_CLUSTER_MAX: usize = 300;

pub(super) fn check(facts: &Facts, status: &v1::Status, heartbeats: &Heartbeats<'_>) -> Check {
    let report = &status.regime;
    if let Some(check) = unsafe_leases(report, heartbeats) {
        return check;
    }
    if report.eager_kubelets > 0 {
        let reason = format!(
            "{} status every minute or more often, which costs more than Leases do",
            match report.eager_kubelets {
                1 => "1 kubelet reports its".to_owned(),
                several => format!("{several} kubelets report their"),
            }
        );
        return Check::warning(NAME, reason).next(format!(
            "if nodeStatusUpdateFrequency is set, also set nodeStatusReportFrequency: 5m in {}",
            facts.installer().kubelet_settings()
        ));
    }
    if heartbeats.is_external {
        return external(facts, status, heartbeats);
    }
    if heartbeats.kubelets.is_empty() {
        let why = match (&facts.leases.error, &facts.nodes) {
            (Some(error), _) => format!("the Leases cannot be listed: {error}"),
            (None, None) => "the Nodes cannot be listed".to_owned(),
            (None, Some(_)) => "the cluster has no Nodes".to_owned(),
        };
        return Check::unknown(NAME, why);
    }
    let reason = format!("{}: {}", stage(heartbeats), describe_settings(heartbeats));
    let forward = match (obstacle(facts, status, heartbeats), heartbeats.grace) {
        _ if should_keep_defaults(heartbeats) => None,
        (None, Some(grace)) => step_forward(heartbeats, grace),
        (obstacle, _) => obstacle,
    };
    let back = step_back(heartbeats);
    let has_old_kubelets = status.heartbeat_requests.unsupported > 0;
    let caveat = (has_old_kubelets && back.is_some()).then(|| OLD_KUBELETS.to_owned());
    let disabled = (lacks_leases(heartbeats) && back.is_some()).then(|| ENABLE_LEASES.to_owned());
    with_steps(reason, [forward, back, disabled, caveat])
}

/// Whether the cluster gains nothing from fewer Leases, and its operator has not begun to reduce them.
fn should_keep_defaults(heartbeats: &Heartbeats<'_>) -> bool {
    heartbeats.kubelets.len() <= SMALL_CLUSTER_MAX
        && !heartbeats.has_long_lease()
        && !heartbeats.grace.is_some_and(is_raised)
}

fn with_steps(reason: String, steps: impl IntoIterator<Item = Option<String>>) -> Check {
    let steps = Vec::from_iter(steps.into_iter().flatten());
    Check {
        next: (!steps.is_empty()).then(|| steps.join("; ")),
        ..Check::ok(NAME, reason)
    }
}

fn lacks_leases(heartbeats: &Heartbeats<'_>) -> bool {
    (heartbeats.kubelets.iter()).any(|kubelet| kubelet.lease.is_none())
}

/// The stage in which the controller managers leave detection to swimlet.
fn external(facts: &Facts, status: &v1::Status, heartbeats: &Heartbeats<'_>) -> Check {
    let source = &status.regime.liveness_source;
    let has_flags =
        facts.leases.controller.and_then(|flags| flags.source) == Some(LivenessSource::External);
    let reason = if has_flags || source.gauge.is_some() || !source.declared_external {
        "external: the controller managers leave detection to swimlet"
    } else {
        "external: by the setting liveness-source, the controller managers leave detection to swimlet"
    };
    let declare = (!source.declared_external).then(|| {
        "set swimlet's liveness-source to external, in case it cannot read their settings"
            .to_owned()
    });
    if heartbeats.kubelets.is_empty() {
        return with_steps(reason.to_owned(), [declare]);
    }
    let renewing = movable_nodes(heartbeats, |lease| lease.is_some());
    // Neither the declaration nor the gauge covers a standby.
    let when = if has_flags {
        "now"
    } else {
        "once every kube-controller-manager runs with --node-liveness-source=external,"
    };
    let forward = (!renewing.is_empty()).then(|| match unreadiness(facts) {
        Some(obstacle) => obstacle,
        None => format!(
            "to end the Lease writes, {when} set enableNodeLease: false on {}",
            counted_names(&renewing)
        ),
    });
    let grace = heartbeats.grace.filter(|_| heartbeats.has_flags);
    let fits = |lease| is_default(lease) || grace.is_some_and(|grace| tolerates(grace, lease));
    let unfit = heartbeats.nodes_with_lease(|lease| lease.is_none() || !fits(lease));
    let step = if unfit.is_empty() {
        format!("now remove --node-liveness-source {MANAGERS}, and then swimlet's liveness-source")
    } else {
        let is_slow_safe = grace.is_some_and(is_raised);
        let seconds = if is_slow_safe {
            SLOW_LEASE.as_secs()
        } else {
            40
        };
        format!(
            "first set enableNodeLease: true and nodeLeaseDurationSeconds: {seconds} on {}",
            counted_names(&unfit)
        )
    };
    let back = format!("to restore Kubernetes' detection, {step}: {WAY_BACK}");
    with_steps(reason.to_owned(), [declare, forward, Some(back)])
}

fn counted_names(nodes: &[&str]) -> String {
    format!(
        "{} ({})",
        count(as_u64(nodes.len()), "node"),
        name_list(nodes)
    )
}

/// Checks for Leases that are too slow for the grace period. Flaps that the leader has seen take
/// precedence over the flags, and the current Leases over the leader's samples.
fn unsafe_leases(report: &v1::RegimeStatus, heartbeats: &Heartbeats<'_>) -> Option<Check> {
    let grace = heartbeats.grace.filter(|_| !heartbeats.is_external);
    // A node without a Lease may be virtual and report at any rate, so only its flaps count.
    let too_slow = heartbeats.nodes_with_lease(|lease| {
        lease.is_some() && grace.is_some_and(|grace| !tolerates(grace, lease))
    });
    let is_listed = !heartbeats.kubelets.is_empty();
    let is_restored = is_listed
        && heartbeats
            .nodes_with_lease(|lease| !is_default(lease))
            .is_empty();
    let is_reported = report
        .unsafe_flaps
        .is_some_and(|flaps| !too_slow.is_empty() || !is_listed || (flaps > 0 && !is_restored));
    // Frequent status reports are heartbeats too, and only the leader sees them.
    if !is_reported && (too_slow.is_empty() || report.eager_kubelets > 0) {
        return None;
    }
    let mut evidence = format!(
        "{} recently",
        count(report.unsafe_flaps.unwrap_or(0), "flap")
    );
    if is_listed {
        evidence = format!("{evidence}; {}", describe_settings(heartbeats));
    }
    if !too_slow.is_empty() {
        evidence = format!("{evidence}; too slow: {}", name_list(&too_slow));
    }
    let mut steps = report.mend.clone();
    let restore_leases = "set nodeLeaseDurationSeconds: 40 on the kubelets, and restart them";
    if heartbeats.has_flags && is_listed {
        let grace = if heartbeats.all_fit(SLOW_GRACE) {
            "3m"
        } else {
            "10m"
        };
        steps = vec![format!(
            "make sure that every kube-controller-manager runs with \
             --node-monitor-grace-period={grace}. If you cannot do that right away, {restore_leases}"
        )];
    } else if steps.is_empty() {
        steps.push(restore_leases.to_owned());
    }
    let steps = steps.join("; then: ");
    // The leader's own steps name the KEP's settings where they may apply.
    let is_leaders = steps == report.mend.join("; then: ");
    let lead = if lacks_leases(heartbeats) && !is_leaders {
        WRONG_ORDER
    } else {
        "To fix it"
    };
    let reason = format!(
        "kubelets renew their Leases less often than kube-controller-manager expects, so healthy \
         nodes flap or will flap ({evidence}). {lead}: {steps}"
    );
    // The leader may only have estimated the grace period.
    let check = if is_reported || heartbeats.has_flags {
        Check::failed(NAME, reason)
    } else {
        Check::warning(NAME, reason)
    };
    Some(check.next("see docs/operate/alerts.md#swimletunsafeleases"))
}

/// Whether the grace period of slow Leases is too short for this Lease, or for the lack of one.
fn is_off(lease: Option<Duration>) -> bool {
    !tolerates(SLOW_GRACE, lease)
}

fn is_slow(lease: Option<Duration>) -> bool {
    !is_default(lease) && !is_off(lease)
}

fn stage(heartbeats: &Heartbeats<'_>) -> &'static str {
    let has_long_lease = !heartbeats
        .nodes_with_lease(|lease| lease.is_some() && is_off(lease))
        .is_empty();
    let allows_none = heartbeats.grace.is_some_and(|grace| tolerates(grace, None));
    if has_long_lease || (allows_none && !heartbeats.all_fit(SLOW_GRACE)) {
        "Leases off"
    } else if heartbeats.nodes_with_lease(is_slow).is_empty() {
        "default Leases"
    } else {
        "slow Leases"
    }
}

/// Describes the Leases and the grace period.
fn describe_settings(heartbeats: &Heartbeats<'_>) -> String {
    let mut by_duration = BTreeMap::new();
    for lease in heartbeats
        .kubelets
        .iter()
        .filter_map(|kubelet| kubelet.lease)
    {
        *by_duration.entry(lease.as_secs()).or_default() += 1;
    }
    let shares = by_duration.iter().rev().take(DURATIONS_MAX);
    let shares = shares.map(|(seconds, nodes)| format!("{seconds} s on {}", count(*nodes, "node")));
    let shares = Vec::from_iter(shares).join(", ");
    let mut parts =
        Vec::from_iter((!shares.is_empty()).then(|| format!("the Lease lasts {shares}")));
    let without = as_u64(heartbeats.nodes_with_lease(|lease| lease.is_none()).len());
    parts.extend(
        (without > 0).then(|| format!("no Lease is renewed on {}", count(without, "node"))),
    );
    let grace = match heartbeats.grace.map(|grace| grace.as_secs()) {
        Some(seconds) if heartbeats.has_flags => format!("{seconds} s"),
        Some(seconds) => format!("{seconds} s according to the leader"),
        None => "unknown".to_owned(),
    };
    format!("{}, and the grace period is {grace}", parts.join(", "))
}

/// Returns why no step towards fewer Lease writes is safe yet.
fn obstacle(facts: &Facts, status: &v1::Status, heartbeats: &Heartbeats<'_>) -> Option<String> {
    let leaders_grace = status.regime.grace_s;
    let leaders_grace = leaders_grace.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    if !heartbeats.is_grace_certain {
        Some(GRACE_UNKNOWN.to_owned())
    } else if let Some(obstacle) = unreadiness(facts) {
        Some(obstacle)
    } else if heartbeats.grace.is_some_and(is_raised)
        && leaders_grace.is_some_and(|grace| !is_raised(grace))
    {
        Some(LEADER_HAS_OLD_GRACE.to_owned())
    } else {
        None
    }
}

/// Returns why swimlet cannot take the place of the Leases yet.
fn unreadiness(facts: &Facts) -> Option<String> {
    let unmet = unmet_requirements(facts).join(", and ");
    (!unmet.is_empty()).then(|| format!("do not reduce Lease writes while {unmet}"))
}

/// The nodes whose Lease matches, except those that must keep the default one.
fn movable_nodes<'a>(
    heartbeats: &Heartbeats<'a>,
    matches: fn(Option<Duration>) -> bool,
) -> Vec<&'a str> {
    let must_keep = |kubelet: &Kubelet<'_>| {
        kubelet.standing.is_some_and(|standing| {
            standing.keep_lease || standing.verdict == Verdict::Unmonitored.as_str()
        })
    };
    let kubelets = heartbeats.kubelets.iter();
    let movable = kubelets.filter(|kubelet| matches(kubelet.lease) && !must_keep(kubelet));
    movable.map(|kubelet| kubelet.node.name.as_str()).collect()
}

fn step_forward(heartbeats: &Heartbeats<'_>, grace: Duration) -> Option<String> {
    let set_lease = |seconds: u64, nodes: &[&str]| {
        let nodes = counted_names(nodes);
        format!("now set nodeLeaseDurationSeconds: {seconds} on {nodes}")
    };
    let has_slow = !heartbeats.nodes_with_lease(is_slow).is_empty();
    let has_off = !heartbeats.all_fit(SLOW_GRACE);
    let switch = format!("{GUIDE}#switch-to-slow-leases");
    if tolerates(grace, None) && (has_slow || has_off) {
        let nodes = movable_nodes(heartbeats, |lease| !is_off(lease));
        let step = set_lease(86_400, &nodes);
        return (!nodes.is_empty())
            .then(|| format!("to turn the Leases off, {step}: {GUIDE}#turn-the-leases-off"));
    }
    if has_off {
        return None;
    }
    if grace < SLOW_GRACE {
        return Some(format!(
            "to switch to slow Leases, first set --node-monitor-grace-period=3m {MANAGERS}: {switch}"
        ));
    }
    let nodes = movable_nodes(heartbeats, is_default);
    if nodes.is_empty() {
        return has_slow.then(|| {
            format!("no further step is needed, as this is the recommended stage: {GUIDE}#choose-a-stage")
        });
    }
    let step = set_lease(SLOW_LEASE.as_secs(), &nodes);
    Some(format!("to switch to slow Leases, {step}: {switch}"))
}

fn step_back(heartbeats: &Heartbeats<'_>) -> Option<String> {
    let is_above_slow = heartbeats.grace.is_some_and(|grace| tolerates(grace, None));
    let to_slow = format!("{GUIDE}#from-leases-off-to-slow-leases");
    let restore = format!("{GUIDE}#restore-the-default-leases");
    let off = heartbeats.nodes_with_lease(is_off);
    let not_default = heartbeats.nodes_with_lease(|lease| !is_default(lease));
    let kubelets_first = |seconds: u64, nodes: &[&str]| {
        let down = heartbeats.describe_down(|kubelet| nodes.contains(&kubelet.node.name.as_str()));
        let down = down.map(|down| format!(" ({down})")).unwrap_or_default();
        let nodes = counted_names(nodes);
        format!(
            "first set nodeLeaseDurationSeconds: {seconds} on {nodes}, and keep the grace \
             period until then{down}"
        )
    };
    if is_above_slow && !off.is_empty() {
        let step = kubelets_first(SLOW_LEASE.as_secs(), &off);
        Some(format!("to return to slow Leases, {step}: {to_slow}"))
    } else if is_above_slow && !not_default.is_empty() {
        Some(format!(
            "to stay with slow Leases, which is recommended, now set \
             --node-monitor-grace-period=3m {MANAGERS}: {to_slow}"
        ))
    } else if !not_default.is_empty() {
        let step = kubelets_first(40, &not_default);
        Some(format!("to restore the default Leases, {step}: {restore}"))
    } else {
        heartbeats.grace.is_some_and(is_raised).then(|| {
            format!("to restore the defaults, now remove --node-monitor-grace-period: {restore}")
        })
    }
}
