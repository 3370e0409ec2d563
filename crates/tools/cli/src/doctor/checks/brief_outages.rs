//! The check of what marking a Node would hurt, and the advice to delay it.

use super::name_list;
use crate::doctor::Check;
use crate::doctor::brief_outages::{DELAY_S, Sample};
use crate::doctor::facts::Facts;
use crate::doctor::status_loops::StatusLoops;
use crate::objects::TOLERATION_MIN_S;
use crate::text::{as_u64, count, span};

const NAME: &str = "brief outages";

/// Returns no check if the pods were not read, as with the default delay or in enforce mode.
pub(super) fn check(facts: &Facts) -> Option<Check> {
    let outages = facts.brief_outages.as_ref()?;
    let mut findings = Vec::new();
    if outages.evicted.count > 0 {
        findings.push(format!(
            "marking a Node can evict {} with an unreachable toleration under \
             {TOLERATION_MIN_S} s: {}",
            count(outages.evicted.count, "pod"),
            names(&outages.evicted)
        ));
    }
    if outages.longhorn.count > 0 {
        findings.push(format!(
            "Longhorn restarts the server of a shared volume as soon as its Node is marked: {}",
            names(&outages.longhorn)
        ));
    }
    if let Some(controller) = &outages.kueue {
        findings.push(format!(
            "Kueue before 0.19 can, depending on its feature gates, replace a node of a \
             topology-aware workload once it has not been Ready for 30 s: {controller}"
        ));
    }
    if outages.postgres.count > 0 {
        findings.push(format!(
            "CloudNativePG can fail over and lose writes as soon as a pod is marked, and the \
             aggregators' wait-for-node-selectors do not cover: {}",
            names(&outages.postgres)
        ));
    }
    let pods = count(outages.pods, "pod");
    let unread = outages.fault.as_ref().map(|fault| match outages.pods {
        0 => format!("cannot check the pods of all namespaces: {fault}"),
        _ => format!("cannot check more than the first {pods}: {fault}"),
    });
    if findings.is_empty() {
        let no_findings = format!("none of {pods} needs a later mark");
        return Some(unread.map_or(Check::ok(NAME, no_findings), |why| {
            Check::unknown(NAME, why)
        }));
    }
    findings.extend(unread);
    if outages.evicted.count + outages.longhorn.count == 0 && outages.kueue.is_none() {
        let guide = "see docs/operate/rollout.md#databases";
        return Some(Check::warning(NAME, findings.join("; ")).next(guide));
    }
    Some(with_delay_advice(NAME, &findings.join("; "), facts))
}

/// Returns no check unless a kubelet that was read updates its status rarely.
pub(super) fn status_loops(facts: &Facts) -> Option<Check> {
    let StatusLoops { read, rare } = &facts.status_loops;
    let (longest, _) = rare.iter().max()?;
    let finding = format!(
        "of {} read, these have a nodeStatusUpdateFrequency of up to {}: {}. After a brief outage, \
         such a Node stays marked for that long, which can evict healthy pods",
        count(as_u64(*read), "kubelet"),
        span(*longest),
        name_list(&Vec::from_iter(rare.iter().map(|(_, node)| node)))
    );
    Some(with_delay_advice("status updates", &finding, facts))
}

fn with_delay_advice(name: &'static str, finding: &str, facts: &Facts) -> Check {
    let reason = format!(
        "{finding}. Delay the Node's mark with the Helm value below, or with \
         nodeMarkDelaySeconds: {DELAY_S} in a policy"
    );
    Check::warning(name, reason).next(format!(
        "helm upgrade swimlet daemonset -n {} --reuse-values --set nodeMarkDelay={DELAY_S}s",
        facts.namespace
    ))
}

fn names(sample: &Sample) -> String {
    let names: Vec<&str> = sample.names.values().map(String::as_str).collect();
    match sample.count.saturating_sub(as_u64(names.len())) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}
