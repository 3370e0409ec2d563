//! Checks whether admission control can block heartbeat requests: lists the webhooks that match agent
//! pods, and sends one request as a dry run.

use axum::http::{Request, header};
use k8s_openapi::api::admissionregistration::v1::ValidatingWebhook;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use serde_json::{Value, json};
use swimlet_kube_io::{AGENT_SELECTOR, Fault, request_patch};

use crate::cluster::Cluster;
use crate::webhooks::{self, selects};

/// The results for one running agent pod.
#[derive(Debug)]
pub(super) struct Admission {
    /// The pod, as `namespace/name`.
    pub(super) pod: String,
    pub(super) webhooks: Result<Vec<Webhook>, Fault>,
    pub(super) dry_run: DryRun,
}

/// A webhook whose rules and selectors match agent pods.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Webhook {
    /// `configuration/webhook`.
    pub(super) name: String,
    /// Whether it sees a heartbeat request or its answer, and not only new pods.
    pub(super) sees_updates: bool,
    /// Whether its backend is a Service, which a node failure can take down.
    pub(super) in_cluster: bool,
    /// Whether it has `matchConditions`, which only the API server can evaluate.
    pub(super) conditional: bool,
}

/// The outcome of a heartbeat request with `dryRun=All`.
#[derive(Debug)]
pub(super) enum DryRun {
    Admitted,
    /// The pod has no toleration whose `tolerationSeconds` a heartbeat request can change.
    NoToleration,
    /// The API server accepted the patch, but admission reverted the change.
    Reverted,
    Failed(Fault),
    /// The user cannot send a request as the aggregator, for this reason.
    NotAllowed(&'static str),
}

impl Admission {
    /// Returns `None` if no agent pod runs.
    pub(super) async fn gather(cluster: &Cluster) -> Result<Option<Self>, Fault> {
        let pods: Api<Pod> = Api::namespaced(cluster.client.clone(), &cluster.namespace);
        let running = ListParams::default().labels(AGENT_SELECTOR);
        let running = running.fields("status.phase=Running").limit(10);
        let pods = cluster.call(pods.list(&running)).await?.items;
        let not_terminating = |pod: &&Pod| pod.metadata.deletion_timestamp.is_none();
        let Some(pod) = pods.iter().find(not_terminating) else {
            return Ok(None);
        };
        let (webhooks, dry_run) = tokio::join!(webhooks(cluster, pod), dry_run(cluster, pod));
        Ok(Some(Self {
            pod: format!("{}/{}", cluster.namespace, pod.name_any()),
            webhooks,
            dry_run,
        }))
    }
}

/// Returns the JSON patch of the leader's next heartbeat request, and the `tolerationSeconds` that it
/// sets. Its `test` operations are left out, so that a concurrent real request cannot fail the dry run.
fn next_request(pod: &Pod) -> Option<(Value, i64)> {
    let patch = request_patch(pod)?;
    let write = patch
        .as_array()?
        .iter()
        .find(|operation| operation["op"] != "test")?;
    Some((json!([write]), write["value"].as_i64()?))
}

/// Sends the leader's patch as the aggregators' ServiceAccount, because RBAC, policies and webhooks
/// decide by user.
async fn dry_run(cluster: &Cluster, pod: &Pod) -> DryRun {
    let Some((patch, seconds)) = next_request(pod) else {
        return DryRun::NoToleration;
    };
    if cluster.impersonates {
        return DryRun::NotAllowed("this command already impersonates a user; run it without --as");
    }
    let (namespace, name) = (&cluster.namespace, pod.name_any());
    let account = format!("system:serviceaccount:{namespace}:swimlet-aggregator");
    let url = format!("/api/v1/namespaces/{namespace}/pods/{name}?dryRun=All");
    let request = Request::patch(url)
        .header(header::CONTENT_TYPE, "application/json-patch+json")
        .header("impersonate-user", account)
        .body(patch.to_string().into_bytes());
    let patched = async {
        let request = request.map_err(kube::Error::HttpError)?;
        cluster.client.request::<Pod>(request).await
    };
    match cluster.call(patched).await {
        Ok(patched) => {
            let tolerations = patched.spec.and_then(|spec| spec.tolerations);
            let mut tolerations = tolerations.iter().flatten();
            if tolerations.any(|toleration| toleration.toleration_seconds == Some(seconds)) {
                DryRun::Admitted
            } else {
                DryRun::Reverted
            }
        }
        Err(Fault::Forbidden { message }) if message.contains("cannot impersonate") => {
            DryRun::NotAllowed(
                "your account is not allowed to impersonate the ServiceAccount swimlet-aggregator",
            )
        }
        Err(fault) => DryRun::Failed(fault),
    }
}

async fn webhooks(cluster: &Cluster, pod: &Pod) -> Result<Vec<Webhook>, Fault> {
    let namespaces: Api<Namespace> = Api::all(cluster.client.clone());
    let namespace = cluster.call(namespaces.get(&cluster.namespace)).await?;
    let all = webhooks::list(cluster).await?.into_iter();
    let selected = all.filter(|webhook| {
        selects(webhook.namespace_selector.as_ref(), namespace.labels())
            && selects(webhook.object_selector.as_ref(), pod.labels())
    });
    Ok(selected
        .filter_map(|webhook| Webhook::for_pods(&webhook))
        .collect())
}

impl Webhook {
    /// Returns `None` unless a rule matches the creation or an update of a pod.
    fn for_pods(webhook: &ValidatingWebhook) -> Option<Self> {
        let sees = |operation, subresource| webhooks::sees(webhook, operation, "pods", subresource);
        let sees_updates = sees("UPDATE", "") || sees("UPDATE", "status");
        (sees_updates || sees("CREATE", "")).then(|| Self {
            name: webhook.name.clone(),
            sees_updates,
            in_cluster: webhook.client_config.service.is_some(),
            conditional: webhook.match_conditions.iter().flatten().next().is_some(),
        })
    }
}
