//! Finds the admission webhooks and policies that see the marks of pods.

use std::collections::BTreeSet;

use k8s_openapi::api::admissionregistration::v1::{
    MatchCondition, RuleWithOperations, ValidatingAdmissionPolicyBindingSpec, ValidatingWebhook,
};
use serde::Deserialize;
use swimlet_kube_io::Fault;

use super::Check;
use super::node_webhooks::{match_condition, sees_marks};
use crate::cluster::Cluster;
use crate::objects::Object;
use crate::{pagination, webhooks};

const NAME: &str = "pod admission";
const POLICIES: &str = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies";
const BINDINGS: &str = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings";

#[derive(Debug, Default)]
pub(super) struct PodAdmission {
    /// What matches updates of `pods/status` and does not exempt the aggregators, each with its kind.
    matching: Vec<String>,
    /// Why the policies are not known. The check `webhooks` reports if those cannot be listed.
    fault: Option<Fault>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PolicySpec {
    match_constraints: Constraints,
    match_conditions: Option<Vec<MatchCondition>>,
}

/// A policy's rules have all the fields of a webhook's.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Constraints {
    resource_rules: Option<Vec<RuleWithOperations>>,
    exclude_resource_rules: Option<Vec<RuleWithOperations>>,
}

impl PodAdmission {
    /// A webhook that fails open counts too, because a mark waits for it.
    pub(super) async fn gather(cluster: &Cluster) -> Self {
        let (webhooks, policies) = tokio::join!(webhooks::list(cluster), policies(cluster));
        let webhooks = webhooks.into_iter().flatten();
        let webhooks = webhooks.filter(|it| sees_marks(it, "pods", &cluster.namespace));
        let webhooks = webhooks.map(|it| format!("the webhook {}", it.name));
        let names = policies.iter().flatten();
        Self {
            matching: (webhooks.chain(names.map(|it| format!("the policy {it}")))).collect(),
            fault: policies.err().filter(|fault| *fault != Fault::NotFound),
        }
    }

    /// Returns no check if nothing matches.
    pub(super) fn check(&self, namespace: &str) -> Option<Check> {
        if self.matching.is_empty() {
            let reason = format!(
                "cannot check the admission policies: {}",
                self.fault.as_ref()?
            );
            return Some(Check::unknown(NAME, reason));
        }
        let reason = format!(
            "these match updates of pods/status: {}. If one of them denies or delays a pod's mark, \
             the pod stays in its Services, and its Node is marked later",
            self.matching.join(", ")
        );
        let next = format!(
            "add to the matchConditions of each: {}",
            match_condition(namespace)
        );
        Some(Check::warning(NAME, reason).next(next))
    }
}

/// Returns the ValidatingAdmissionPolicies that can deny a pod's mark, except swimlet's own.
async fn policies(cluster: &Cluster) -> Result<Vec<String>, Fault> {
    let mut denying = BTreeSet::new();
    let add = |Object::<ValidatingAdmissionPolicyBindingSpec> { spec, .. }| {
        let denies = spec
            .validation_actions
            .iter()
            .flatten()
            .any(|it| it == "Deny");
        denying.extend(spec.policy_name.filter(|_| denies));
    };
    pagination::for_each(cluster, BINDINGS, None, add).await?;
    let mut names = Vec::new();
    let add = |Object::<PolicySpec> { metadata, spec, .. }| {
        let sees = |rules, match_conditions| {
            let webhook = ValidatingWebhook {
                rules,
                match_conditions,
                ..ValidatingWebhook::default()
            };
            sees_marks(&webhook, "pods", &cluster.namespace)
        };
        if denying.contains(&metadata.name)
            && !metadata.name.starts_with("swimlet-")
            && sees(spec.match_constraints.resource_rules, spec.match_conditions)
            && !sees(spec.match_constraints.exclude_resource_rules, None)
        {
            names.push(metadata.name);
        }
    };
    pagination::for_each(cluster, POLICIES, None, add).await?;
    Ok(names)
}
