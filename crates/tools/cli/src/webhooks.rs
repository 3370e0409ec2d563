//! Lists the admission webhooks, and finds which requests they see.

use std::collections::BTreeMap;

use k8s_openapi::api::admissionregistration::v1::ValidatingWebhook;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use kube::core::{Selector, SelectorExt};
use serde::Deserialize;
use swimlet_kube_io::Fault;

use crate::cluster::Cluster;
use crate::pagination;

/// A webhook configuration. Mutating webhooks have all the fields of validating ones.
#[derive(Deserialize)]
struct Configuration {
    metadata: ObjectMeta,
    #[serde(default)]
    webhooks: Vec<ValidatingWebhook>,
}

/// Returns the mutating and validating webhooks, each named `configuration/webhook`.
pub(crate) async fn list(cluster: &Cluster) -> Result<Vec<ValidatingWebhook>, Fault> {
    let mut webhooks = Vec::new();
    for kind in ["mutating", "validating"] {
        let path = format!("/apis/admissionregistration.k8s.io/v1/{kind}webhookconfigurations");
        let add = |configuration: Configuration| {
            let owner = configuration.metadata.name.unwrap_or_default();
            for mut webhook in configuration.webhooks {
                webhook.name = format!("{owner}/{}", webhook.name);
                webhooks.push(webhook);
            }
        };
        pagination::for_each(cluster, &path, None, add).await?;
    }
    Ok(webhooks)
}

pub(crate) fn selects(selector: Option<&LabelSelector>, labels: &BTreeMap<String, String>) -> bool {
    let selector = Selector::try_from(selector.cloned().unwrap_or_default());
    selector.map_or(true, |selector| selector.matches(labels))
}

/// Whether a rule matches a request for `pods` or `nodes`. Follows `Matcher` in
/// `k8s.io/apiserver/pkg/admission/plugin/webhook/predicates/rules`.
pub(crate) fn sees(
    webhook: &ValidatingWebhook,
    operation: &str,
    resource: &str,
    subresource: &str,
) -> bool {
    let matches_pattern = |pattern: &str, value: &str| pattern == "*" || pattern == value;
    let lists = |list: &Option<Vec<String>>, value| {
        list.iter()
            .flatten()
            .any(|pattern| matches_pattern(pattern, value))
    };
    let scope = if resource == "nodes" {
        "Cluster"
    } else {
        "Namespaced"
    };
    webhook.rules.iter().flatten().any(|rule| {
        let has_resource = rule.resources.iter().flatten().any(|pattern| {
            let (main, sub) = pattern.split_once('/').unwrap_or((pattern, ""));
            matches_pattern(main, resource) && matches_pattern(sub, subresource)
        });
        has_resource
            && lists(&rule.operations, operation)
            && lists(&rule.api_groups, "")
            && lists(&rule.api_versions, "v1")
            && rule
                .scope
                .as_ref()
                .is_none_or(|pattern| matches_pattern(pattern, scope))
    })
}
