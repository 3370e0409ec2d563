//! The checks of fencing. Each is left out where it does not apply.

use std::time::Duration;

use kube::ResourceExt;
use serde_json::json;
use swimlet_fence::{Reason, TAINT_EFFECT, TAINT_KEY, TAINT_VALUE};
use swimlet_kube_io::DRAIN_CONDITIONS;
use swimlet_policy::{MethodType, NodeLivenessPolicy};

use super::{Check, name_list};
use crate::doctor::facts::Facts;
use crate::fencing::{self, Fence, Unreadable};
use crate::status::GRANT_HINT;
use crate::text::{age, as_u64, count};

/// Fencers that the manifests deploy. One of them may run on the node that fails.
const FENCERS: usize = 2;
/// The fencer checks the devices every five minutes. An older result is stale.
const DEVICE_CHECK_MAX_AGE_S: i64 = 3_600;

pub(super) fn all(facts: &Facts) -> Vec<Check> {
    let tainted = facts.nodes.iter().flatten().filter(|node| node.fenced);
    let tainted: Vec<_> = tainted.map(|node| node.name.as_str()).collect();
    let (policies, fences) = match (&facts.fencing.policies, &facts.fencing.fences) {
        (Ok(policies), Ok(fences)) => (policies, fencing::open(fences, facts.now)),
        _ if tainted.is_empty() && !fencing::may_have_policies(&facts.discovery) => {
            return Vec::new();
        }
        (Err(why), _) | (_, Err(why)) => return vec![unreadable("fencing", why)],
    };
    let fencing = policies
        .iter()
        .filter(|policy| policy.spec.fencing.is_some());
    let is_needed = fencing.clone().next().is_some() || !fences.is_empty();
    let mut checks = Vec::from_iter(is_needed.then(|| fencer(facts)));
    checks.extend(fencing.clone().filter_map(|policy| devices(facts, policy)));
    checks.extend(fencing.clone().filter_map(forbidden_deletion));
    checks.extend(fencing.flat_map(method_limits));
    checks.extend(open_fences(facts, &fences));
    checks.extend(stray_taints(tainted, &fences));
    checks.extend(stale_drains(facts, is_needed));
    checks
}

fn unreadable(name: &'static str, why: &Unreadable) -> Check {
    match why {
        Unreadable::Forbidden(_) => Check::unknown(name, format!("{why}. {GRANT_HINT}")),
        Unreadable::Failed(..) => Check::unknown(name, why.to_string()),
    }
}

fn fencer(facts: &Facts) -> Check {
    const NAME: &str = "fencer";
    let (pods, leader) = match (&facts.fencing.pods, &facts.fencing.leader) {
        (Ok(pods), _) if pods.is_empty() => {
            let reason = format!(
                "there is no fencer pod in namespace {}, so no node is fenced and no fence ends",
                facts.namespace
            );
            return Check::failed(NAME, reason).next("see docs/operate/fencing.md");
        }
        (Ok(pods), Ok(leader)) => (pods, leader),
        (Err(why), _) | (_, Err(why)) => return unreadable(NAME, why),
    };
    let ready = pods.iter().filter(|is_ready| **is_ready).count();
    let share = format!("{ready} of {} ready", count(as_u64(pods.len()), "pod"));
    let command = format!(
        "kubectl -n {} describe pods -l app.kubernetes.io/component=fencer",
        facts.namespace
    );
    let Some(leader) = leader else {
        let reason = format!("no fencer renews the Lease, so no node is fenced; {share}");
        return Check::failed(NAME, reason).next(command);
    };
    // An identity is the node's name and a random suffix.
    let node = leader.rsplit_once('_').map_or(&**leader, |(node, _)| node);
    let reason = format!("the fencer on {node} is the leader; {share}");
    if ready < FENCERS {
        return Check::warning(NAME, format!("{reason}, so there is no standby")).next(command);
    }
    Check::ok(NAME, reason)
}

/// Reports the fencer's latest check of one policy's devices; `None` if its methods have no device.
fn devices(facts: &Facts, policy: &NodeLivenessPolicy) -> Option<Check> {
    const NAME: &str = "fence devices";
    let mut methods = policy.spec.fencing.as_ref()?.methods.iter();
    if methods.all(|method| method.type_ == MethodType::CloudShutdownTaint) {
        return None;
    }
    let name = policy.name_any();
    let unknown = |why: &str| Some(Check::unknown(NAME, format!("{name}: {why}")));
    let check = policy
        .status
        .as_ref()
        .and_then(|status| status.fencing.as_ref());
    let check = check.filter(|check| Some(check.observed_generation) == policy.metadata.generation);
    let Some(check) = check else {
        return unknown("the fencer has not checked them since the policy changed");
    };
    let problems = check.problems.iter();
    let problems = problems.map(|problem| {
        format!(
            "{} of {} ({})",
            problem.method, problem.node, problem.reason
        )
    });
    if let Some(first) = check.problems.first() {
        let reason = format!(
            "{name}: {} failed the check: {}. On {}: {}",
            count(as_u64(check.problems.len()), "device"),
            name_list(&problems.collect::<Vec<_>>()),
            first.node,
            first.message
        );
        let command = format!("kubectl describe nodelivenesspolicy {name}");
        return Some(Check::warning(NAME, reason).next(command));
    }
    let age_s = facts.now.duration_since(check.last_check_time.0).as_secs();
    if age_s > DEVICE_CHECK_MAX_AGE_S {
        let age = age(age_s.unsigned_abs() * 1_000);
        return unknown(&format!("the latest check was {age} ago"));
    }
    if check.healthy_devices <= 0 {
        return unknown("no device was checked, because no Ready node has one");
    }
    let healthy = count(check.healthy_devices.unsigned_abs().into(), "device");
    let reason = format!("{name}: {healthy} passed the check");
    Some(Check::ok(NAME, reason))
}

fn forbidden_deletion(policy: &NodeLivenessPolicy) -> Option<Check> {
    let check = policy.status.as_ref()?.fencing.as_ref()?;
    let reason = format!("{}: {}", policy.name_any(), Reason::CannotDelete.message());
    let fix = "set the Helm value fencer.deleteNodes, or add daemonset/components/node-deletion";
    (check.node_deletion_forbidden).then(|| Check::warning("fencer permissions", reason).next(fix))
}

/// A limit is no fault, and an operator may have to live with it, so it does not fail the check.
fn method_limits(policy: &NodeLivenessPolicy) -> impl Iterator<Item = Check> {
    let check = policy.status.iter().flat_map(|status| &status.fencing);
    check.flat_map(|check| &check.warnings).map(|warning| {
        let (name, method, message) = (policy.name_any(), &warning.method, &warning.message);
        Check::ok(
            "fence methods",
            format!("{name}: {method} has a limit: {message}"),
        )
    })
}

fn open_fences(facts: &Facts, fences: &[Fence]) -> Option<Check> {
    const NAME: &str = "fences";
    let is_stuck = |fence: &&Fence| {
        // A fencer that is down does not set the condition.
        let in_phase = Duration::from_secs(fence.since_s.unwrap_or_default());
        fence.stalled
            || Reason::parse(&fence.reason).is_some_and(|reason| reason.is_stalled_after(in_phase))
    };
    let stuck: Vec<_> = fences.iter().filter(is_stuck).collect();
    let list = |fences: &[&Fence]| {
        let name = |fence: &&Fence| format!("{} ({:?}, {})", fence.node, fence.phase, fence.reason);
        let names: Vec<_> = fences.iter().map(name).collect();
        (count(as_u64(names.len()), "fence"), name_list(&names))
    };
    let Some(first) = stuck.first() else {
        let next = facts.explain_command(&fences.first()?.node);
        let (number, names) = list(&Vec::from_iter(fences));
        return Some(Check::ok(NAME, format!("{number} open: {names}")).next(next));
    };
    let (number, names) = list(&stuck);
    let reason = format!(
        "{number} stalled: {names}. On {}: {}",
        first.node, first.message
    );
    Some(Check::failed(NAME, reason).next(facts.explain_command(&first.node)))
}

/// Only a fencer removes its taint, so one that was uninstalled during a fence leaves it behind.
fn stray_taints(mut tainted: Vec<&str>, fences: &[Fence]) -> Option<Check> {
    let is_fenced = |node: &str| {
        fences
            .iter()
            .any(|fence| fence.node == node && fence.allows_taint())
    };
    tainted.retain(|node| !is_fenced(node));
    let remove = format!(
        "kubectl taint node {} {TAINT_KEY}={TAINT_VALUE}:{TAINT_EFFECT}-",
        tainted.first()?
    );
    let reason = format!(
        "swimlet's out-of-service taint is on {} without a fence: {}. No new pods start there, and \
         Kubernetes may force-detach volumes. A working fencer removes the taint within seconds",
        count(as_u64(tainted.len()), "node"),
        name_list(&tainted)
    );
    Some(Check::warning("fence taints", reason).next(remove))
}

/// Finds drain conditions on uncordoned nodes. Without fencing they block nothing, so the check passes.
fn stale_drains(facts: &Facts, has_fencing: bool) -> Option<Check> {
    const NAME: &str = "drain conditions";
    let stale = facts
        .nodes
        .iter()
        .flatten()
        .filter(|node| node.has_stale_drain);
    let stale = Vec::from_iter(stale.map(|node| node.name.as_str()));
    let removals = DRAIN_CONDITIONS.map(|kind| json!({"type": kind.as_str(), "$patch": "delete"}));
    let remove = format!(
        "kubectl patch node {} --subresource=status -p '{}'",
        stale.first()?,
        json!({"status": {"conditions": removals}})
    );
    let reason = format!(
        "a drain left its condition on {} without a cordon: {}",
        count(as_u64(stale.len()), "node"),
        name_list(&stale)
    );
    let check = if has_fencing {
        Check::warning(
            NAME,
            format!("{reason}. The fencer sends no power command there"),
        )
    } else {
        Check::ok(NAME, reason)
    };
    Some(check.next(remove))
}
