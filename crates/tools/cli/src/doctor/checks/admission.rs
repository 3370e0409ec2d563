//! The checks of what admission does to heartbeat requests: webhooks and a dry run.

use swimlet_kube_io::Fault;

use crate::doctor::Check;
use crate::doctor::admission::{Admission, DryRun, Webhook};
use crate::doctor::facts::Facts;
use crate::enforcement::all_are_enforced;
use crate::requests::cost_without_requests;

const WEBHOOKS: &str = "webhooks";
const DRY_RUN: &str = "heartbeat dry run";
const RUNBOOK: &str = "see docs/operate/alerts.md#swimletheartbeatrequestsunavailable";

/// Returns no check if no agent pod runs, which the check `agents` reports.
pub(super) fn checks(facts: &Facts) -> Vec<Check> {
    match &facts.admission {
        None => Vec::new(),
        Some(Err(fault)) => {
            let reason = format!("cannot check without the agent pods: {fault}");
            [WEBHOOKS, DRY_RUN]
                .map(|name| Check::unknown(name, &reason))
                .into()
        }
        Some(Ok(admission)) => {
            let checks = [Some(webhooks(facts, admission)), dry_run(facts, admission)];
            checks.into_iter().flatten().collect()
        }
    }
}

fn webhooks(facts: &Facts, admission: &Admission) -> Check {
    let webhooks = match &admission.webhooks {
        Ok(webhooks) if webhooks.is_empty() => {
            return Check::ok(WEBHOOKS, "none matches agent pods");
        }
        Ok(webhooks) => webhooks,
        Err(fault) => return Check::unknown(WEBHOOKS, format!("cannot check them: {fault}")),
    };
    let describe = |webhook: &Webhook| {
        let note = match (
            webhook.sees_updates,
            webhook.conditional,
            webhook.in_cluster,
        ) {
            (false, ..) => "new pods only",
            (_, true, _) => "updates, if its matchConditions hold",
            (.., false) => "updates, at a URL",
            _ => "updates, in the cluster",
        };
        format!("{} ({note})", webhook.name)
    };
    let all: Vec<String> = webhooks.iter().map(describe).collect();
    let reason = format!("these match agent pods: {}", all.join(", "));
    let is_risk =
        |webhook: &Webhook| webhook.sees_updates && webhook.in_cluster && !webhook.conditional;
    if !webhooks.iter().any(is_risk) {
        return Check::ok(WEBHOOKS, reason);
    }
    let reason = format!(
        "{reason}. Heartbeat requests fail if a node takes the backend of a webhook for updates \
         down with it. {}",
        cost_without_requests()
    );
    Check::warning(WEBHOOKS, reason).next(format!(
        "exclude the namespace {} in the namespaceSelector of those webhooks",
        facts.namespace
    ))
}

fn dry_run(facts: &Facts, Admission { pod, dry_run, .. }: &Admission) -> Option<Check> {
    let warning = |reason: String| Check::warning(DRY_RUN, reason).next(RUNBOOK);
    Some(match dry_run {
        DryRun::Admitted => Check::ok(DRY_RUN, format!("a request to {pod} is admitted")),
        // The leader sends real requests, and the check `heartbeat requests` reports their failure.
        DryRun::NotAllowed(_) if facts.discovery.best_status().is_some_and(all_are_enforced) => {
            return None;
        }
        DryRun::NotAllowed(why) => Check::unknown(DRY_RUN, format!("cannot check: {why}")),
        DryRun::Failed(fault @ (Fault::Transport(_) | Fault::NotFound)) => {
            Check::unknown(DRY_RUN, format!("cannot check {pod}: {fault}"))
        }
        DryRun::Failed(fault) => warning(format!("a request to {pod} fails: {fault}")),
        DryRun::Reverted => warning(format!(
            "admission reverts a request to {pod}; exempt agent pods from whatever changes \
             tolerations"
        )),
        DryRun::NoToleration => warning(format!(
            "{pod} has no heartbeat toleration: its manifest lacks it, or admission removed it"
        )),
    })
}
