//! The checks for pods that the API server rejects, and for pods that do not run.

use super::name_list;
use crate::doctor::facts::Facts;
use crate::doctor::workloads::AGGREGATORS;
use crate::doctor::{Check, Health};
use crate::pod_fault::Stage;
use crate::text::{as_u64, count};

pub(super) const NAME: &str = "pod creation";
/// A policy engine lists every rule that a pod violates.
const MESSAGE_CHARS_MAX: usize = 1_000;

/// Returns no check unless the objects were renamed. Roles, admission policies and settings refer to
/// them by name.
pub(super) fn names(facts: &Facts) -> Option<Check> {
    let reason = format!(
        "the aggregators' Deployment is named {}, and not {AGGREGATORS}. swimlet does not support \
         renamed objects, as by kustomize's namePrefix or nameSuffix",
        facts.workloads.renamed.first()?
    );
    let fix = "delete the renamed objects, and install swimlet with its own names: \
               docs/operate/customize.md";
    Some(Check::failed("names", reason).next(fix))
}

/// Returns one finding for each workload whose pods are rejected.
pub(super) fn checks(facts: &Facts) -> impl Iterator<Item = Check> {
    facts.workloads.rejections.iter().map(|rejection| {
        let (health, which) = if rejection.has_pods {
            (Health::Warning, "all its")
        } else {
            (Health::Failed, "any")
        };
        let words: Vec<_> = rejection.message.split_whitespace().collect();
        let message: String = words.join(" ").chars().take(MESSAGE_CHARS_MAX).collect();
        let reason = format!(
            "{} {} cannot create {which} pods. FailedCreate: {message}",
            rejection.kind, rejection.name
        );
        Check::new(NAME, health, reason).next("see docs/start.md#if-pods-are-rejected")
    })
}

/// Returns one finding for each workload with pods that cannot be scheduled or whose containers fail.
pub(super) fn startup(facts: &Facts) -> impl Iterator<Item = Check> {
    let workloads = facts.workloads.faulty_pods.iter();
    workloads.filter_map(|(workload, pods)| {
        let pods = Vec::from_iter(pods.iter().filter(|pod| pod.fault.stage != Stage::Starting));
        let worst = pods.iter().rev().max_by_key(|pod| pod.fault.stage)?;
        let nodes_or_pods = Vec::from_iter(
            pods.iter()
                .map(|pod| pod.node.as_ref().unwrap_or(&pod.name)),
        );
        let reason = format!(
            "{} of {workload} cannot run: {}. {} has {}",
            count(as_u64(pods.len()), "pod"),
            name_list(&nodes_or_pods),
            worst.name,
            worst.fault
        );
        let namespace = &facts.namespace;
        let (advice, next) = if facts.workloads.has_failing_rollout(workload) {
            (
                ". A rollout is under way: roll it back, unless the cause is on those nodes. That also restores the earlier mode",
                format!(
                    "helm rollback swimlet -n {namespace}   # or apply your previous kustomization"
                ),
            )
        } else {
            (
                "",
                format!("kubectl -n {namespace} describe pod {}", worst.name),
            )
        };
        Some(Check::warning("pod startup", format!("{reason}{advice}")).next(next))
    })
}
