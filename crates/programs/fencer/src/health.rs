//! Checks the fence devices while their nodes are Ready, so that a broken one is found before it is
//! needed. The results go into each policy's status. This module also sets the fencer's gauges.

use std::collections::{HashMap, HashSet};
use std::slice::from_ref;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{Patch, PatchParams};
use kube::runtime::reflector::ObjectRef;
use kube::{Api, ResourceExt};
use serde_json::json;
use swimlet_fence::{Phase, Ready, Reason, Verdict};
use swimlet_kube_io::{Fault, timed};
use swimlet_policy::{
    DeviceProblem, FencingStatus, Method, MethodType, NodeFence, NodeLivenessPolicy,
};
use swimlet_process::{
    Readiness, catalogue::fencer::DEVICES, catalogue::fencer::FENCES, catalogue::fencer::FINDINGS,
    catalogue::fencer::REPAIRS_BLOCKED, catalogue::fencer::STALLED, replace_node_series,
};

use crate::cache::CachedNode;
use crate::device::{Problem, State, method};
use crate::observe::{enforces_fencing, list};
use crate::{CALL_TIMEOUT, Context, deletion, leader, lock, node_status, repair, status};

/// The readiness condition: the fencer can read both of its resources.
pub(crate) const READY: &str = "api";
const POLL_INTERVAL: Duration = Duration::from_secs(10);
const CHECK_INTERVAL_S: i64 = 300;
/// How long after a power cut the leader may still consider a node running, in seconds.
const SILENT_WITHIN_S: i64 = 30;
const CHECKS_AT_ONCE: usize = 4;
/// How long a node must outlive a reading of `Off` before the device is blamed. A node that has
/// just crashed is Ready for some seconds.
const MUST_OUTLIVE_OFF: Duration = Duration::from_secs(30);
/// The problems that a status lists, apart from wrong machines. An object may have 1.5 MB.
const PROBLEMS_MAX: usize = 500;
const WRONG_MACHINE: &str = "WrongMachine";

/// Refreshes the gauges, and runs the device checks that are due.
pub(crate) async fn run(context: Arc<Context>, readiness: Readiness) {
    let gauges = async {
        loop {
            let result = refresh_gauges(&context).await;
            readiness.set(READY, result.is_ok());
            if let Err(fault) = result {
                tracing::warn!(
                    "cannot list fences and policies; check that the CRDs are installed: {fault}"
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let checks = async {
        while context.nodes.wait_until_ready().await.is_ok() {
            if let Err(fault) = run_due_checks(&context).await {
                tracing::warn!(error = %fault, "cannot run the periodic check of the fence devices (BMCs)");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        () = gauges => {}
        () = checks => {}
    }
}

fn last_check(policy: &NodeLivenessPolicy) -> Option<&FencingStatus> {
    policy.status.as_ref()?.fencing.as_ref()
}

/// Returns a problem if the device reported `Off` for this node while the node was running.
pub(crate) fn wrong_machine(
    policy: &NodeLivenessPolicy,
    node: &Node,
    method: &Method,
) -> Option<Problem> {
    let name = node.name_any();
    let mut problems = last_check(policy)?.problems.iter();
    let problem = problems.find(|problem| {
        problem.reason == WRONG_MACHINE && problem.node == name && problem.method == method.name
    })?;
    Some(Problem::new(WRONG_MACHINE, problem.message.clone()))
}

/// Returns whether the fence has acted, or a policy would let it. Only such a fence may page.
fn is_enforced(context: &Context, node_fence: &NodeFence, policies: &[NodeLivenessPolicy]) -> bool {
    let Some(fence) = status::fence(node_fence) else {
        return false;
    };
    let node = context.nodes.get(&ObjectRef::new(&node_fence.name_any()));
    let applies = |policy: &&NodeLivenessPolicy| {
        fence.policy == policy.metadata.name
            || (node.as_ref()).is_some_and(|node| policy.spec.node_selector.matches(node.labels()))
    };
    fence.phase.is_acting() || policies.iter().filter(applies).any(enforces_fencing)
}

/// Sets the gauges from all fences and policies, and refreshes what [`Context`] keeps about them.
async fn refresh_gauges(context: &Context) -> Result<(), Fault> {
    let (fences, policies) = tokio::try_join!(list::<NodeFence>(context), list(context))?;
    let unhealthy_conditions = repair::UnhealthyConditions::of(&policies);
    if *context.unhealthy_conditions.borrow() != unhealthy_conditions {
        context
            .unhealthy_conditions
            .send_replace(unhealthy_conditions);
    }
    let uids: HashSet<_> = (context.nodes.state().iter())
        .filter_map(|node| node.uid())
        .collect();
    lock(&context.in_service_reads).retain(&uids);
    lock(&context.planned_nodes).retain(&uids);
    let with_uid = |node_fence: &NodeFence| {
        Some((node_fence.spec.node_uid.clone(), status::fence(node_fence)?))
    };
    let now = Timestamp::now().as_second();
    lock(&context.recent_repairs).update(now, fences.iter().filter_map(with_uid));
    let stalled = fences.iter().filter(|fence| status::is_stalled(fence));
    let stalled = stalled.filter(|fence| is_enforced(context, fence, &policies));
    metrics::gauge!(STALLED).set(stalled.clone().count() as f64);
    export_findings(stalled, &fences, &policies, &lock(&context.planned_nodes));
    let mut fences: Vec<_> = fences.iter().filter_map(status::fence).collect();
    fences.retain(|fence| fence.reason != Reason::NothingToRelease);
    let blocked = (fences.iter()).filter(|fence| fence.reason == Reason::OthersUnhealthy);
    metrics::gauge!(REPAIRS_BLOCKED).set(blocked.count() as f64);
    for phase in Phase::ALL {
        let count = fences.iter().filter(|fence| fence.phase == phase).count();
        metrics::gauge!(FENCES, "phase" => phase.as_str()).set(count as f64);
    }
    let checks = || policies.iter().filter_map(last_check);
    let healthy: f64 = checks().map(|check| f64::from(check.healthy_devices)).sum();
    let failing: usize = checks().map(|check| check.problems.len()).sum();
    metrics::gauge!(DEVICES, "state" => "healthy").set(healthy);
    metrics::gauge!(DEVICES, "state" => "failing").set(failing as f64);
    Ok(())
}

/// Names the nodes that the other gauges count.
fn export_findings<'a>(
    stalled: impl Iterator<Item = &'a NodeFence>,
    fences: &'a [NodeFence],
    policies: &'a [NodeLivenessPolicy],
    planned_nodes: &leader::PlannedNodes,
) {
    let series = |node_fence: &'a NodeFence, finding| {
        let name = node_fence.metadata.name.as_deref().unwrap_or_default();
        let is_planned = planned_nodes.contains(&node_fence.spec.node_uid);
        (
            name,
            [finding, if is_planned { "true" } else { "false" }],
            1.0,
        )
    };
    let mut findings = Vec::from_iter(stalled.map(|node_fence| series(node_fence, "stalled")));
    for node_fence in fences {
        let fence = status::fence(node_fence);
        let Some(fence) = fence.filter(|fence| fence.reason != Reason::NothingToRelease) else {
            continue;
        };
        if fence.reason == Reason::OthersUnhealthy {
            findings.push(series(node_fence, "repair_blocked"));
        }
        let progress = match fence.phase {
            Phase::Pending | Phase::Admitted | Phase::PoweringOff => "waiting",
            Phase::Releasing => "releasing",
            Phase::Released | Phase::Returning => "fenced",
            _ => continue,
        };
        findings.push(series(node_fence, progress));
    }
    let problems = (policies.iter().filter_map(last_check)).flat_map(|check| &check.problems);
    findings
        .extend(problems.map(|problem| (problem.node.as_str(), ["device_failing", "false"], 1.0)));
    replace_node_series(FINDINGS, findings);
}

/// Checks the devices of each policy that is due, and stores the results. Followers do nothing.
async fn run_due_checks(context: &Context) -> Result<(), Fault> {
    if !context.leads() {
        return Ok(());
    }
    let api = Api::<NodeLivenessPolicy>::all(context.client.clone());
    let (fences, policies) = tokio::try_join!(
        list::<NodeFence>(context),
        list::<NodeLivenessPolicy>(context)
    )?;
    for policy in policies {
        let now = Timestamp::now().as_second();
        let answering_nodes = answering_while_off(&fences, &policy.name_any(), now);
        let is_current = |last: &FencingStatus| {
            Some(last.observed_generation) == policy.metadata.generation
                && !is_due(last, &answering_nodes, now)
        };
        let status = match (&policy.spec.fencing, last_check(&policy)) {
            (None, None) => continue,
            (Some(_), Some(last)) if is_current(last) => continue,
            (None, Some(_)) => None,
            (Some(fencing), _) => {
                Some(check_policy(context, &policy, &fencing.methods, &answering_nodes).await)
            }
        };
        if context.leads() {
            let patch = Patch::Merge(
                json!({"metadata": {"uid": policy.uid()}, "status": {"fencing": status}}),
            );
            timed(
                CALL_TIMEOUT,
                api.patch_status(&policy.name_any(), &PatchParams::default(), &patch),
            )
            .await?;
        }
    }
    Ok(())
}

/// Returns whether the node has run without interruption since `before` was read.
async fn still_runs(context: &Context, before: &Node) -> bool {
    let current = context.nodes.get(&ObjectRef::new(&before.name_any()));
    let is_unchanged = |current: &Node| {
        node_status::ready(current) == node_status::ready(before)
            && node_status::boot_id(current) == node_status::boot_id(before)
    };
    current.is_some_and(|current| is_unchanged(&current))
        && leader::query(context, before, &[])
            .await
            .is_ok_and(|response| {
                response
                    .view
                    .is_some_and(|view| view.verdict == Verdict::Running)
            })
}

/// Returns the policy's unhealthy nodes that keep answering although a device reports `Off`. That
/// device must not be proof when such a node is later cut off.
fn answering_while_off(fences: &[NodeFence], policy: &str, now: i64) -> Vec<String> {
    let is_answering_while_off = |node_fence: &&NodeFence| {
        let began = node_fence
            .status
            .as_ref()
            .and_then(|status| status.phase_time.as_ref());
        began.is_some_and(|began| now - began.0.as_second() >= SILENT_WITHIN_S)
            && status::fence(node_fence).is_some_and(|fence| {
                fence.reason == Reason::AwaitingSilence && fence.policy.as_deref() == Some(policy)
            })
    };
    let answering = fences.iter().filter(is_answering_while_off);
    answering.map(ResourceExt::name_any).collect()
}

/// Returns whether the devices are checked again. A node that answers while its device reports `Off`
/// does not wait for the periodic check, unless a problem is already listed for it.
fn is_due(last: &FencingStatus, answering_nodes: &[String], now: i64) -> bool {
    let is_reported = |node: &String| last.problems.iter().any(|problem| problem.node == *node);
    let interval = if answering_nodes.iter().all(is_reported) {
        CHECK_INTERVAL_S
    } else {
        SILENT_WITHIN_S
    };
    (now - last.last_check_time.0.as_second()).abs() >= interval
}

/// The devices to check. A node that no method covers is listed with the first method, and fails.
fn devices<'a>(methods: &'a [Method], nodes: &'a [Arc<CachedNode>]) -> Vec<(&'a Method, &'a Node)> {
    let mut devices: Vec<(&Method, &Node)> = Vec::new();
    for node in nodes {
        let name = node.name_any();
        let mut node_methods = Vec::from_iter(
            methods
                .iter()
                .filter(|method| method::applies(method, &name)),
        );
        if node_methods.is_empty() {
            node_methods.extend(methods.first());
        }
        node_methods.retain(|method| method.type_ != MethodType::CloudShutdownTaint);
        devices.extend(node_methods.into_iter().map(|method| (method, &***node)));
    }
    devices
}

/// Checks the devices of the policy's Ready nodes and of `answering_nodes`, and returns the new status.
async fn check_policy(
    context: &Context,
    policy: &NodeLivenessPolicy,
    methods: &[Method],
    answering_nodes: &[String],
) -> FencingStatus {
    let mut nodes = context.nodes.state();
    nodes.retain(|node| policy.spec.node_selector.matches(node.labels()));
    nodes.sort_by_key(|node| node.name_any());
    let devices = devices(methods, &nodes);
    let mut reads = Vec::new();
    for (index, &(method, node)) in devices.iter().enumerate() {
        if node_status::ready(node) == Ready::True || answering_nodes.contains(&node.name_any()) {
            reads.push(async move { (index, method::check(context, method, node).await) });
        }
    }
    let mut results: HashMap<_, _> = stream::iter(reads)
        .buffer_unordered(CHECKS_AT_ONCE)
        .collect()
        .await;
    if results.values().any(|result| *result == Ok(State::Off)) {
        tokio::time::sleep(MUST_OUTLIVE_OFF).await;
    }

    let generation = policy.metadata.generation.unwrap_or_default();
    // The merge patch keeps `lastNodeDeletion`, which this status leaves out.
    let mut status = FencingStatus::new(generation, Time(Timestamp::now()));
    status.node_deletion_forbidden = deletion::is_forbidden(context, from_ref(policy)).await;
    let warning = |method| method::warning(method, nodes.iter().map(|node| &***node));
    status.warnings = methods.iter().filter_map(warning).collect();
    for (index, (method, node)) in devices.into_iter().enumerate() {
        let problem = match results.remove(&index) {
            Some(Ok(State::On)) => {
                status.healthy_devices += 1;
                continue;
            }
            Some(Ok(State::Off)) if still_runs(context, node).await => Some(Problem::new(
                WRONG_MACHINE,
                "the device reported Off while the node was running; check its address and outlets",
            )),
            // Only a reading of `On` clears a wrong machine.
            Some(Err(problem)) => wrong_machine(policy, node, method).or(Some(problem)),
            Some(Ok(State::Off)) | None => wrong_machine(policy, node, method),
        };
        let has_room = status.problems.len() < PROBLEMS_MAX;
        if let Some(problem) = problem.filter(|problem| has_room || problem.reason == WRONG_MACHINE)
        {
            tracing::warn!(
                node = node.name_any(),
                method = method.name,
                "a fence device fails: {problem}"
            );
            let mut entry = DeviceProblem::default();
            (entry.node, entry.method) = (node.name_any(), method.name.clone());
            (entry.reason, entry.message) = (problem.reason.to_owned(), problem.message);
            status.problems.push(entry);
        }
    }
    status
}

#[cfg(test)]
mod tests {
    use serde_json::from_value;

    use super::*;

    #[test]
    fn the_phases_are_those_of_the_metric_catalogue() {
        let labels = swimlet_process::catalogue::fencer::PHASES;
        assert_eq!(Phase::ALL.map(Phase::as_str), labels);
    }

    #[test]
    fn a_node_that_answers_while_off_brings_the_device_check_forward() {
        let mut last = FencingStatus::new(1, Time(Timestamp::UNIX_EPOCH));
        let answering_nodes = ["a".to_owned()];
        assert!(!is_due(&last, &[], 299) && is_due(&last, &[], 300));
        assert!(!is_due(&last, &answering_nodes, 29) && is_due(&last, &answering_nodes, 30));
        last.problems.push(DeviceProblem {
            node: "a".to_owned(),
            ..DeviceProblem::default()
        });
        assert!(!is_due(&last, &answering_nodes, 299));
    }

    #[test]
    fn a_missing_target_is_a_problem_only_if_no_method_covers_the_node() {
        let bmc = |name: &str, node: &str| {
            let targets = [json!({"node": node, "url": "https://bmc.invalid"})];
            let redfish = json!({"secretName": "s", "targets": targets});
            from_value(json!({"name": name, "type": "Redfish", "redfish": redfish})).unwrap()
        };
        let cloud = from_value(json!({"name": "cloud", "type": "CloudShutdownTaint"})).unwrap();
        let node = |name| Arc::new(from_value(json!({"metadata": {"name": name}})).unwrap());
        let nodes = ["a", "b", "c"].map(node);
        let checked = |methods: &[Method]| {
            let name = |(method, node): (&Method, &Node)| node.name_any() + &method.name;
            Vec::from_iter(devices(methods, &nodes).into_iter().map(name))
        };
        assert_eq!(checked(&[bmc("1", "a"), bmc("2", "b")]), ["a1", "b2", "c1"]);
        assert_eq!(checked(&[cloud, bmc("2", "b")]), ["b2"]);
    }
}
