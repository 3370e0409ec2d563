//! Finds changes that have not taken effect, or will not: settings in the ConfigMap, rollouts of
//! Deployments, observe mode under policies that enforce, and upgrades that Helm would refuse.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::Deployment;
use kube::ResourceExt;
use swimlet_api::v1;
use swimlet_policy::{Mode, NodeLivenessPolicy};

use super::{Check, name_list};
use crate::doctor::facts::Facts;
use crate::doctor::helm::Takeover;
use crate::doctor::workloads::AGGREGATORS;
use crate::text::count;

const NAME: &str = "settings";
pub(super) const HELM: &str = "Helm";
/// A healthy rollout replaces a pod faster.
const STALLED_AFTER_S: i64 = 30;

pub(super) fn checks(facts: &Facts) -> Vec<Check> {
    let deployments = facts.workloads.deployments.iter();
    let stalled = deployments.filter_map(|deployment| stalled_rollout(facts, deployment));
    let settings = [
        pending_changes(facts),
        overruled_mode(facts),
        enforcing_policies(facts),
    ];
    let takeovers = facts.workloads.helm.takeovers.iter();
    let takeovers = takeovers.map(|takeover| blocked_upgrade(facts, takeover));
    stalled
        .chain(settings.into_iter().flatten())
        .chain(takeovers)
        .collect()
}

fn blocked_upgrade(facts: &Facts, takeover: &Takeover) -> Check {
    let (namespace, object) = (&facts.namespace, &takeover.object);
    let reason = format!(
        "kubectl has changed {object}, so helm upgrade can fail with a conflict, after it has changed \
         other objects and even the mode. Put that change into your values, and let Helm overwrite it"
    );
    let patch = takeover.release();
    Check::warning(HELM, reason).next(format!(
        "kubectl -n {namespace} patch {object} --type=json -p '{patch}'"
    ))
}

fn statuses(facts: &Facts) -> impl Iterator<Item = &v1::Status> {
    facts
        .discovery
        .aggregators
        .iter()
        .filter_map(|pod| pod.status.as_ref())
}

/// Returns the variables that a new aggregator takes from the ConfigMap, with their values; `None`
/// if that is not known.
fn configured_variables(facts: &Facts) -> Option<BTreeMap<&str, Option<&str>>> {
    let map = facts.workloads.config_map.as_ref()?;
    let data = map.data.as_ref()?;
    let mut deployments = facts.workloads.deployments.iter();
    let deployment = deployments.find(|deployment| deployment.name_any() == AGGREGATORS)?;
    let pod = deployment.spec.as_ref()?.template.spec.as_ref()?;
    let container = pod
        .containers
        .iter()
        .find(|container| container.name == "swimlet")?;
    let variables = container.env.iter().flatten().filter_map(|variable| {
        let source = variable.value_from.as_ref()?.config_map_key_ref.as_ref()?;
        let value = data.get(&source.key).map(|value| value.trim());
        (source.name == map.name_any()).then_some((variable.name.as_str(), value))
    });
    Some(variables.collect())
}

fn pending_changes(facts: &Facts) -> Option<Check> {
    let mut differences = Vec::new();
    for (variable, wanted) in configured_variables(facts)? {
        let Some(key) = variable.strip_prefix("SWIMLET_") else {
            continue;
        };
        let key = key.to_lowercase().replace('_', "-");
        let differs = |status: &&v1::Status| {
            let setting = &status.settings[&key];
            let source = setting["source"].as_str().unwrap_or_default();
            match wanted {
                // A flag overrides the variable, so a restart would change nothing.
                _ if source.starts_with("--") => false,
                None => source == variable,
                Some(wanted) if key == "mode" => status.mode != wanted,
                Some(wanted) => setting["value"].as_str().map(str::trim) != Some(wanted),
            }
        };
        let names: Vec<_> = statuses(facts)
            .filter(differs)
            .map(|status| status.name.as_str())
            .collect();
        if !names.is_empty() {
            let wanted = wanted.unwrap_or("(default)");
            differences.push(format!("{key}={wanted} on {}", names.join(", ")));
        }
    }
    if differences.is_empty() {
        return None;
    }
    let reason = format!(
        "set in the ConfigMap, but not in effect yet: {}",
        differences.join("; ")
    );
    let namespace = &facts.namespace;
    let next = if should_observe(facts) && statuses(facts).any(|status| status.mode == "enforce") {
        facts.lease_command("pause rollback") + "   # stops marking now"
    } else {
        format!(
            "kubectl -n {namespace} rollout restart deployment {AGGREGATORS}   # unless a rollout is under way"
        )
    };
    Some(Check::warning(NAME, reason).next(next))
}

fn should_observe(facts: &Facts) -> bool {
    configured_variables(facts)
        .is_some_and(|variables| variables.get("SWIMLET_MODE") == Some(&Some("observe")))
}

fn started_enforcing(status: &v1::Status) -> bool {
    status.settings["mode"]["value"] == "enforce"
}

/// Finds a Deployment that was patched to enforce, while the ConfigMap still has its default.
fn overruled_mode(facts: &Facts) -> Option<Check> {
    let status = facts.discovery.best_status()?;
    let is_patched = !configured_variables(facts)?.contains_key("SWIMLET_MODE")
        || status.settings["mode"]["source"] == "--mode";
    (is_patched && started_enforcing(status) && status.mode == "observe").then(|| {
        let reason = "the Deployment sets enforce mode, but swimlet only observes, because the ConfigMap does not";
        let edit = || format!("kubectl -n {} edit configmap swimlet", facts.namespace);
        Check::warning(NAME, reason).next(facts.workloads.helm.set("mode=enforce").unwrap_or_else(edit))
    })
}

/// Enforcing only some pools is a normal set-up, so this warns only during a change to observe mode.
fn enforcing_policies(facts: &Facts) -> Option<Check> {
    let describe = |policy: &NodeLivenessPolicy| match &policy.spec.fencing {
        Some(fencing) if fencing.mode == Mode::Enforce => {
            format!("{} (marks and fences)", policy.name_any())
        }
        _ => format!("{} (marks)", policy.name_any()),
    };
    let policies = facts.fencing.policies.iter().flatten();
    let enforcing: Vec<_> = policies
        .filter(|policy| policy.spec.mode == Mode::Enforce)
        .map(describe)
        .collect();
    if enforcing.is_empty() || !should_observe(facts) {
        return None;
    }
    let reason = format!(
        "the mode is set to observe, but these policies still enforce: {}",
        enforcing.join(", ")
    );
    Some(if statuses(facts).any(started_enforcing) {
        Check::warning(NAME, reason).next("kubectl edit nodelivenesspolicies")
    } else {
        Check::ok(NAME, reason)
    })
}

fn stalled_rollout(facts: &Facts, deployment: &Deployment) -> Option<Check> {
    let (name, status) = (deployment.name_any(), deployment.status.as_ref()?);
    let old = status
        .replicas?
        .saturating_sub(status.updated_replicas.unwrap_or(0));
    let mut conditions = status.conditions.iter().flatten();
    let progress = conditions.find(|condition| condition.type_ == "Progressing")?;
    let idle = facts
        .now
        .duration_since(progress.last_update_time.as_ref()?.0);
    let is_moving = progress.status == "True" && idle.as_secs() < STALLED_AFTER_S;
    if old <= 0 || is_moving {
        return None;
    }
    let mut reason = format!(
        "Deployment {name} makes no progress, and keeps {} with the old image and settings",
        count(old.unsigned_abs().into(), "pod")
    );
    let down = facts.nodes.iter().flatten().filter(|node| !node.ready);
    let down: Vec<_> = down.map(|node| node.name.as_str()).collect();
    if !down.is_empty() && !facts.workloads.has_failing_rollout(&name) {
        reason = format!(
            "{reason}. A new pod may need a node that is not Ready: {}",
            name_list(&down)
        );
    }
    let next = format!(
        "kubectl -n {} get pods -o wide | grep {name}",
        facts.namespace
    );
    Some(Check::warning("rollout", reason).next(next))
}
