//! Finds the admission webhooks that can make swimlet's marks fail.

use k8s_openapi::api::admissionregistration::v1::ValidatingWebhook;

use super::Check;
use crate::cluster::Cluster;
use crate::webhooks;

/// Returns the webhooks for updates of `nodes/status` that do not exempt the aggregators. The check
/// `webhooks` reports if they cannot be listed.
pub(super) async fn gather(cluster: &Cluster) -> Vec<String> {
    let mut all = webhooks::list(cluster).await.unwrap_or_default();
    all.retain(|webhook| sees_marks(webhook, "nodes", &cluster.namespace));
    all.into_iter().map(|webhook| webhook.name).collect()
}

/// Whether the webhook matches updates of the resource's status, and does not exempt the aggregators.
pub(super) fn sees_marks(webhook: &ValidatingWebhook, resource: &str, namespace: &str) -> bool {
    // Only the API server can evaluate a condition, so one that names them counts as an exemption.
    let account = format!("system:serviceaccount:{namespace}:");
    let exempts = webhook.match_conditions.iter().flatten().any(|condition| {
        let mentions = |name: &str| condition.expression.contains(name);
        mentions(&account) || mentions("swimlet-aggregator")
    });
    webhooks::sees(webhook, "UPDATE", resource, "status") && !exempts
}

/// Returns no check if there is no such webhook.
pub(super) fn check(webhooks: &[String], namespace: &str) -> Option<Check> {
    (!webhooks.is_empty()).then(|| {
        let reason = format!(
            "these match updates of nodes/status: {}. A mark fails if one of them denies it, is \
             down, or changes the Node, because the policy swimlet-nodes takes that change for \
             swimlet's",
            webhooks.join(", ")
        );
        Check::warning("node webhooks", reason).next(exemption(namespace))
    })
}

/// Says how to exempt the aggregators. A `namespaceSelector` does not apply to Nodes.
pub(super) fn exemption(namespace: &str) -> String {
    let condition = match_condition(namespace);
    format!("add to the matchConditions of each webhook on nodes/status: {condition}")
}

pub(super) fn match_condition(namespace: &str) -> String {
    format!(
        "{{name: not-swimlet, expression: \"request.userInfo.username != \
         'system:serviceaccount:{namespace}:swimlet-aggregator'\"}}"
    )
}
