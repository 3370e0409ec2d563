//! The check of the aggregator's RBAC permissions, at startup and when policies change its needs.
//!
//! Any user may query its own permissions (`SelfSubjectAccessReview`, through `system:basic-user`),
//! so a missing verb is reported before an incident needs it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SelfSubjectAccessReview, SelfSubjectAccessReviewSpec,
};
use kube::api::{Api, PostParams};
use tokio::sync::watch;

use crate::Mode;
use crate::connection::fault::{self, Fault};
use crate::objects::lease::NODE_LEASE_NAMESPACE;
use crate::objects::pools::Summaries;
use crate::tasks::config::KubeClientConfig;
use crate::tasks::context::Context;
use swimlet_protocol::Backoff;

/// The timeout for one access review.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The possible causes of a denied request, for the log.
pub(crate) const DENIAL_CAUSES: &str = "this version's roles or bindings may be missing, or swimlet's \
    objects may have been renamed, which is not supported";

/// An RBAC permission that the aggregator needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Access {
    /// The RBAC verb, such as `get` or `patch`.
    pub verb: &'static str,
    /// The API group; empty for core.
    pub group: &'static str,
    /// The resource type, such as `nodes`.
    pub resource: &'static str,
    /// The subresource; empty for none.
    pub subresource: &'static str,
    /// The namespace; `None` for all, or for resources without one.
    pub namespace: Option<String>,
    /// The name of a single object; `None` for all.
    pub name: Option<String>,
}

impl Access {
    /// A permission in all namespaces.
    pub(crate) fn in_group(
        verb: &'static str,
        group: &'static str,
        resource: &'static str,
    ) -> Self {
        Self {
            group,
            ..Self::cluster(verb, resource, "")
        }
    }

    fn cluster(verb: &'static str, resource: &'static str, subresource: &'static str) -> Self {
        Self {
            verb,
            group: "",
            resource,
            subresource,
            namespace: None,
            name: None,
        }
    }

    fn lease(verb: &'static str, namespace: &str, name: Option<&str>) -> Self {
        Self {
            verb,
            group: "coordination.k8s.io",
            resource: "leases",
            subresource: "",
            namespace: Some(namespace.to_owned()),
            name: name.map(str::to_owned),
        }
    }

    async fn is_granted(&self, client: &kube::Client) -> Result<bool, Fault> {
        let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let review = SelfSubjectAccessReview {
            spec: SelfSubjectAccessReviewSpec {
                resource_attributes: Some(ResourceAttributes {
                    verb: text(self.verb),
                    group: text(self.group),
                    resource: text(self.resource),
                    subresource: text(self.subresource),
                    namespace: self.namespace.clone(),
                    name: self.name.clone(),
                    ..ResourceAttributes::default()
                }),
                ..SelfSubjectAccessReviewSpec::default()
            },
            ..SelfSubjectAccessReview::default()
        };
        let api: Api<SelfSubjectAccessReview> = Api::all(client.clone());
        let response = fault::timed(TIMEOUT, api.create(&PostParams::default(), &review)).await?;
        Ok(response.status.is_some_and(|status| status.allowed))
    }
}

impl fmt::Display for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.verb, self.resource)?;
        if !self.group.is_empty() {
            write!(f, ".{}", self.group)?;
        }
        if !self.subresource.is_empty() {
            write!(f, "/{}", self.subresource)?;
        }
        if let Some(name) = &self.name {
            write!(f, " {name:?}")?;
        }
        match &self.namespace {
            Some(namespace) => write!(f, " in namespace {namespace}"),
            None => Ok(()),
        }
    }
}

fn needed_with(config: &KubeClientConfig, pools: &Summaries) -> Vec<Access> {
    let (namespace, lease) = (&config.election.namespace, &config.election.lease);
    let mut needed = vec![
        Access::cluster("get", "nodes", ""),
        Access::cluster("list", "nodes", ""),
        Access::cluster("watch", "nodes", ""),
        Access::lease("get", NODE_LEASE_NAMESPACE, None),
        Access::lease("get", namespace, Some(lease)),
        Access::lease("update", namespace, Some(lease)),
        // RBAC cannot restrict `create` by name, because the name is unknown at authorization time.
        Access::lease("create", namespace, None),
        Access::in_group("create", "events.k8s.io", "events"),
    ];
    let mut pools = pools.iter().flat_map(|pools| pools.iter());
    if config.mode == Mode::Enforce || pools.any(|pool| pool.mode == Mode::Enforce) {
        needed.extend([
            Access::cluster("patch", "nodes", "status"),
            Access::cluster("get", "pods", ""),
            Access::cluster("list", "pods", ""),
            Access::cluster("patch", "pods", "status"),
        ]);
    }
    if let Some(ca) = &config.ca {
        needed.push(Access::in_group(
            "create",
            "authentication.k8s.io",
            "tokenreviews",
        ));
        let object = |verb, resource| Access {
            namespace: Some(namespace.clone()),
            name: Some(ca.clone()),
            ..Access::cluster(verb, resource, "")
        };
        needed.extend(["secrets", "configmaps"].map(|resource| object("get", resource)));
        needed.extend(["secrets", "configmaps"].map(|resource| object("update", resource)));
    }
    needed
}

/// Returns those of `needed` that RBAC does not grant.
///
/// # Errors
/// If an access review fails.
pub async fn missing(client: &kube::Client, needed: Vec<Access>) -> Result<Vec<Access>, Fault> {
    let mut missing = Vec::new();
    for access in needed {
        if !access.is_granted(client).await? {
            missing.push(access);
        }
    }
    Ok(missing)
}

/// The missing permissions; `None` until the first check has finished.
type Missing = Option<Arc<[Access]>>;

/// Returns the result of the latest check, and the task that keeps it current.
pub(crate) fn task(
    context: &Arc<Context>,
    pools: watch::Receiver<Summaries>,
) -> (watch::Receiver<Missing>, impl Future<Output = ()> + use<>) {
    let (result, receiver) = watch::channel(None);
    let context = Arc::clone(context);
    let task = async move {
        let client = &context.clients.main;
        follow(client, &context.config, pools, context.seed(4), &result).await;
    };
    (receiver, task)
}

/// Checks again whenever the policies change which permissions are needed. Never returns.
async fn follow(
    client: &kube::Client,
    config: &KubeClientConfig,
    mut pools: watch::Receiver<Summaries>,
    seed: u64,
    result: &watch::Sender<Missing>,
) {
    loop {
        let needed = needed_with(config, &pools.borrow_and_update());
        let check = async {
            check_until_granted(client, &needed, seed, result).await;
            std::future::pending().await
        };
        let changed = async {
            let differs = |pools: &Summaries| needed_with(config, pools) != needed;
            pools.wait_for(differs).await.is_ok()
        };
        tokio::select! {
            () = check => {}
            true = changed => {}
        }
    }
}

async fn check_until_granted(
    client: &kube::Client,
    needed: &[Access],
    seed: u64,
    result: &watch::Sender<Missing>,
) {
    let (first, most) = (Duration::from_secs(1), Duration::from_secs(30));
    let mut backoff = Backoff::new(first, most, seed);
    loop {
        let mut retry_after = None;
        match missing(client, needed.to_vec()).await {
            Ok(missing) => {
                for access in &missing {
                    tracing::error!(
                        "the aggregator lacks RBAC permission to {access}; {DENIAL_CAUSES}"
                    );
                }
                let complete = missing.is_empty();
                result.send_replace(Some(missing.into()));
                if complete {
                    return;
                }
            }
            Err(Fault::NotFound) => {
                tracing::warn!(
                    "the API server does not support access reviews; skipping the permission check"
                );
                result.send_replace(Some(Arc::default()));
                return;
            }
            Err(fault) => {
                retry_after = fault.retry_after();
                tracing::warn!(error = %fault, "cannot verify the RBAC permissions; retrying");
            }
        }
        tokio::time::sleep(backoff.next(retry_after)).await;
    }
}

#[cfg(test)]
mod tests;
