//! Checks the fence devices while their nodes are Ready, so that a broken one is found before it is
//! needed. The results go into each policy's status.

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
use swimlet_cluster::Fault;
use swimlet_cluster::connection::fault::timed;
use swimlet_fence::{Phase, Ready, Reason, Verdict};
use swimlet_policy::{
    DeviceProblem, FencingStatus, Method, MethodType, NodeFence, NodeLivenessPolicy,
};
use swimlet_telemetry::admin::Readiness;
use swimlet_telemetry::catalogue::fencer::{DEVICES, FENCES, REPAIRS_BLOCKED, STALLED};

use crate::cache::CachedNode;
use crate::device::{Problem, State, method};
use crate::observe::{enforces_fencing, list};
use crate::{CALL_TIMEOUT, Context, deletion, leader, lock, node_status, repair, status};

/// The readiness condition: the fencer can read both of its resources.
pub(crate) const READY: &str = "api";
const TICK: Duration = Duration::from_secs(10);
const CHECK_EVERY_S: i64 = 300;
/// How long after a power cut the leader may still take a node to be running, in seconds.
const SILENT_WITHIN_S: i64 = 30;
const CHECKS_AT_ONCE: usize = 4;
/// How long a node must outlive a reading of `Off` before the device is blamed. A node that has
/// just crashed is Ready for some seconds.
const OUTLIVE: Duration = Duration::from_secs(30);
/// The problems that a status lists, apart from wrong machines. An object may have 1.5 MB.
const PROBLEMS_MAX: usize = 500;
const WRONG_MACHINE: &str = "WrongMachine";

pub(crate) async fn run(context: Arc<Context>, readiness: Readiness) {
    let gauges = async {
        loop {
            let result = count(&context).await;
            readiness.set(READY, result.is_ok());
            if let Err(fault) = result {
                tracing::warn!(
                    "cannot list fences and policies; check that the CRDs are installed: {fault}"
                );
            }
            tokio::time::sleep(TICK).await;
        }
    };
    let checks = async {
        while context.nodes.wait_until_ready().await.is_ok() {
            if let Err(fault) = check_due(&context).await {
                tracing::warn!(error = %fault, "cannot run the periodic check of the fence devices (BMCs)");
            }
            tokio::time::sleep(TICK).await;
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
    let found = problems
        .find(|it| it.reason == WRONG_MACHINE && it.node == name && it.method == method.name)?;
    Some(Problem::new(WRONG_MACHINE, found.message.clone()))
}

/// Returns whether the fence has acted, or a policy would let it. Only such a fence may page.
fn is_enforced(context: &Context, object: &NodeFence, policies: &[NodeLivenessPolicy]) -> bool {
    let Some(fence) = status::fence(object) else {
        return false;
    };
    let node = context.nodes.get(&ObjectRef::new(&object.name_any()));
    let applies = |policy: &&NodeLivenessPolicy| {
        fence.policy == policy.metadata.name
            || (node.as_ref()).is_some_and(|it| policy.spec.node_selector.matches(it.labels()))
    };
    fence.phase.is_acting() || policies.iter().filter(applies).any(enforces_fencing)
}

async fn count(context: &Context) -> Result<(), Fault> {
    let (fences, policies) = tokio::try_join!(list::<NodeFence>(context), list(context))?;
    let watched = repair::Watched::of(&policies);
    if *context.watched.borrow() != watched {
        context.watched.send_replace(watched);
    }
    let uids: HashSet<_> = (context.nodes.state().iter())
        .filter_map(|it| it.uid())
        .collect();
    lock(&context.in_service).retain(&uids);
    let with_uid = |it: &NodeFence| Some((it.spec.node_uid.clone(), status::fence(it)?));
    let now = Timestamp::now().as_second();
    lock(&context.recent_repairs).update(now, fences.iter().filter_map(with_uid));
    let stalled = fences.iter().filter(|fence| status::is_stalled(fence));
    let stalled = stalled.filter(|fence| is_enforced(context, fence, &policies));
    metrics::gauge!(STALLED).set(stalled.count() as f64);
    let mut fences: Vec<_> = fences.iter().filter_map(status::fence).collect();
    fences.retain(|it| it.reason != Reason::NothingToRelease);
    let blocked = (fences.iter()).filter(|it| it.reason == Reason::OthersUnhealthy);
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

async fn check_due(context: &Context) -> Result<(), Fault> {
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
        let doubted = answering_while_off(&fences, &policy.name_any(), now);
        let is_current = |last: &FencingStatus| {
            Some(last.observed_generation) == policy.metadata.generation
                && !is_due(last, &doubted, now)
        };
        let status = match (&policy.spec.fencing, last_check(&policy)) {
            (None, None) => continue,
            (Some(_), Some(last)) if is_current(last) => continue,
            (None, Some(_)) => None,
            (Some(fencing), _) => Some(check(context, &policy, &fencing.methods, &doubted).await),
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
    let now = context.nodes.get(&ObjectRef::new(&before.name_any()));
    let same = |now: &Node| {
        node_status::ready(now) == node_status::ready(before)
            && node_status::boot_id(now) == node_status::boot_id(before)
    };
    now.is_some_and(|now| same(&now))
        && leader::ask(context, before, &[]).await.is_ok_and(|answer| {
            answer
                .leader
                .is_some_and(|it| it.verdict == Verdict::Running)
        })
}

/// Returns the policy's unhealthy nodes that keep answering although a device reports `Off`. That
/// device must not be proof when such a node is later cut off.
fn answering_while_off(fences: &[NodeFence], policy: &str, now: i64) -> Vec<String> {
    let answers = |object: &&NodeFence| {
        let began = object.status.as_ref().and_then(|it| it.phase_time.as_ref());
        began.is_some_and(|it| now - it.0.as_second() >= SILENT_WITHIN_S)
            && status::fence(object).is_some_and(|fence| {
                fence.reason == Reason::AwaitingSilence && fence.policy.as_deref() == Some(policy)
            })
    };
    (fences.iter().filter(answers).map(ResourceExt::name_any)).collect()
}

/// Returns whether the devices are checked again. A doubted node that has no problem yet does not
/// wait for the periodic check.
fn is_due(last: &FencingStatus, doubted: &[String], now: i64) -> bool {
    let is_reported = |node: &String| last.problems.iter().any(|it| it.node == *node);
    let interval = if doubted.iter().all(is_reported) {
        CHECK_EVERY_S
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
        let mut own = Vec::from_iter(methods.iter().filter(|it| method::applies(it, &name)));
        if own.is_empty() {
            own.extend(methods.first());
        }
        own.retain(|method| method.type_ != MethodType::CloudShutdownTaint);
        devices.extend(own.into_iter().map(|method| (method, &***node)));
    }
    devices
}

async fn check(
    context: &Context,
    policy: &NodeLivenessPolicy,
    methods: &[Method],
    doubted: &[String],
) -> FencingStatus {
    let mut nodes = context.nodes.state();
    nodes.retain(|node| policy.spec.node_selector.matches(node.labels()));
    nodes.sort_by_key(|node| node.name_any());
    let devices = devices(methods, &nodes);
    let mut reads = Vec::new();
    for (index, &(method, node)) in devices.iter().enumerate() {
        if node_status::ready(node) == Ready::True || doubted.contains(&node.name_any()) {
            reads.push(async move { (index, method::check(context, method, node).await) });
        }
    }
    let mut results: HashMap<_, _> = stream::iter(reads)
        .buffer_unordered(CHECKS_AT_ONCE)
        .collect()
        .await;
    if results.values().any(|result| *result == Ok(State::Off)) {
        tokio::time::sleep(OUTLIVE).await;
    }

    let generation = policy.metadata.generation.unwrap_or_default();
    // The merge patch keeps `lastNodeDeletion`, which this status leaves out.
    let mut status = FencingStatus::new(generation, Time(Timestamp::now()));
    status.node_deletion_forbidden = deletion::is_forbidden(context, from_ref(policy)).await;
    let warning = |it| method::warning(it, nodes.iter().map(|node| &***node));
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
        if let Some(problem) = problem.filter(|it| has_room || it.reason == WRONG_MACHINE) {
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
        let labels = swimlet_telemetry::catalogue::fencer::PHASES;
        assert_eq!(Phase::ALL.map(Phase::as_str), labels);
    }

    #[test]
    fn a_node_that_answers_while_off_brings_the_device_check_forward() {
        let mut last = FencingStatus::new(1, Time(Timestamp::UNIX_EPOCH));
        let doubted = ["a".to_owned()];
        assert!(!is_due(&last, &[], 299) && is_due(&last, &[], 300));
        assert!(!is_due(&last, &doubted, 29) && is_due(&last, &doubted, 30));
        let mut problem = DeviceProblem::default();
        problem.node = "a".to_owned();
        last.problems.push(problem);
        assert!(!is_due(&last, &doubted, 299));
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
