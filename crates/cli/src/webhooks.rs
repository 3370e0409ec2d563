//! Lists the admission webhooks, and finds which requests they see.

use std::collections::BTreeMap;

use k8s_openapi::api::admissionregistration::v1::ValidatingWebhook;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use kube::core::{Selector, SelectorExt};
use serde::Deserialize;
use swimlet_cluster::Fault;

use crate::cluster::Cluster;
use crate::pages;

/// A webhook configuration. Mutating webhooks have all the fields of validating ones.
#[derive(Deserialize)]
struct Configuration {
    metadata: ObjectMeta,
    #[serde(default)]
    webhooks: Vec<ValidatingWebhook>,
}

/// Returns the mutating and validating webhooks, each named `configuration/webhook`.
pub(crate) async fn list(cluster: &Cluster) -> Result<Vec<ValidatingWebhook>, Fault> {
    let mut found = Vec::new();
    for kind in ["mutating", "validating"] {
        let path = format!("/apis/admissionregistration.k8s.io/v1/{kind}webhookconfigurations");
        let add = |configuration: Configuration| {
            let owner = configuration.metadata.name.unwrap_or_default();
            for mut webhook in configuration.webhooks {
                webhook.name = format!("{owner}/{}", webhook.name);
                found.push(webhook);
            }
        };
        pages::each(cluster, &path, None, add).await?;
    }
    Ok(found)
}

pub(crate) fn selects(selector: Option<&LabelSelector>, labels: &BTreeMap<String, String>) -> bool {
    let selector = Selector::try_from(selector.cloned().unwrap_or_default());
    selector.map_or(true, |it| it.matches(labels))
}

/// Whether a rule matches a request for `pods` or `nodes`. Follows `Matcher` in
/// `k8s.io/apiserver/pkg/admission/plugin/webhook/predicates/rules`.
pub(crate) fn sees(
    webhook: &ValidatingWebhook,
    operation: &str,
    resource: &str,
    subresource: &str,
) -> bool {
    let is = |pattern: &str, value: &str| pattern == "*" || pattern == value;
    let has = |list: &Option<Vec<String>>, value| list.iter().flatten().any(|it| is(it, value));
    let scope = if resource == "nodes" {
        "Cluster"
    } else {
        "Namespaced"
    };
    webhook.rules.iter().flatten().any(|rule| {
        let has_resource = rule.resources.iter().flatten().any(|it| {
            let (main, sub) = it.split_once('/').unwrap_or((it, ""));
            is(main, resource) && is(sub, subresource)
        });
        has_resource
            && has(&rule.operations, operation)
            && has(&rule.api_groups, "")
            && has(&rule.api_versions, "v1")
            && rule.scope.as_ref().is_none_or(|it| is(it, scope))
    })
}
