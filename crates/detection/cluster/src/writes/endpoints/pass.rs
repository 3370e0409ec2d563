//! One pass over the endpoints of one Node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use futures::{StreamExt, stream};
use http::header::CONTENT_TYPE;
use kube::api::ListParams;
use serde::de::IgnoredAny;
use serde_json::Value;
use swimlet_client::{ENDPOINT_REQUESTS_AT_ONCE, NODE_READ_AGE_MAX};
use swimlet_judge::NodeRef;
use tokio::time::Instant;

use super::rules::{Action, MANAGED_BY_THE_CONTROLLER};
use crate::FIELD_MANAGER;
use crate::connection::fault::Fault;
use crate::connection::requests;
use crate::objects::service::{Service, Slice, slices_path};
use crate::writes::context::MarkContext;
use crate::writes::pods::calls;

/// The slices per response: at most 10 MB with the controller's default of 100 endpoints in each.
const SLICES_PER_PAGE: u32 = 250;

/// How a pass ended.
#[derive(Debug)]
pub(super) enum PassResult {
    /// No endpoint is left that may be marked.
    Done,
    /// A slice changed, the reads grew too old, or a pause, a hold or a heartbeat intervened.
    Repeat,
    /// A request failed. The other Services were still handled.
    Failed(Fault),
}

/// One pass over the endpoints of one Node.
pub(super) struct Pass<'a> {
    pub(super) context: &'a MarkContext,
    pub(super) node: &'a NodeRef,
}

/// A Service that still sends traffic to the failed Node.
struct Affected {
    namespace: String,
    service: String,
    slices: Vec<Slice>,
    /// The names of its pods on that Node, by UID.
    pods: BTreeMap<String, String>,
}

/// Returns whether this aggregator may patch the Node's endpoints right now.
pub(super) fn may_mark(context: &MarkContext, node: &NodeRef) -> bool {
    context.query_pods(|controller, now| controller.may_mark(now, node))
}

/// Returns whether a Node of this name exists, is not Unknown, and its pods are not being marked.
fn is_up(context: &MarkContext, name: &str) -> bool {
    let node = name.parse().ok().and_then(|name| context.store.find(&name));
    node.is_some_and(|node| {
        context.store.unknown(&node).is_none() && !context.pods.lock().is_marking(&node)
    })
}

impl Pass<'_> {
    /// Marks the endpoints of the Node's marked pods.
    pub(super) async fn run(&self) -> PassResult {
        self.try_run().await.unwrap_or_else(PassResult::Failed)
    }

    async fn try_run(&self) -> Result<PassResult, Fault> {
        let mut result = PassResult::Done;
        let mut affected = Vec::new();
        let mut namespaces = stream::iter(self.pods_by_namespace().await?)
            .map(|(namespace, pods)| self.affected_in(namespace, pods))
            .buffer_unordered(ENDPOINT_REQUESTS_AT_ONCE);
        while let Some(found) = namespaces.next().await {
            match found {
                Ok(services) => affected.extend(services),
                Err(fault) if fault.retry_after().is_some() => return Err(fault),
                Err(fault) => result = result.and(PassResult::Failed(fault)),
            }
        }
        if affected.is_empty() {
            return Ok(result);
        }
        let (checked, also) = (
            Instant::now(),
            self.context.pods.lock().also_read(self.node),
        );
        let live = calls::check(self.context, self.node, also).await?;
        if !live.is_some_and(|live| self.context.pods.lock().is_confirmed(self.node, &live)) {
            return Ok(PassResult::Repeat);
        }
        let mut services = stream::iter(affected)
            .map(|service| self.mark_service(service, checked))
            .buffer_unordered(ENDPOINT_REQUESTS_AT_ONCE);
        while let Some(marked) = services.next().await {
            result = result.and(match marked {
                Ok(result) => result,
                Err(Fault::Conflict) => PassResult::Repeat,
                Err(fault) if fault.retry_after().is_some() => return Err(fault),
                Err(fault) => PassResult::Failed(fault),
            });
        }
        Ok(result)
    }

    /// Returns the names of the Node's pods by namespace and UID. The list comes from the watch
    /// cache, so it may not show which pods are marked.
    async fn pods_by_namespace(&self) -> Result<BTreeMap<String, BTreeMap<String, String>>, Fault> {
        let (client, selectors) = (&self.context.client, &self.context.selectors);
        let mut namespaces = BTreeMap::<_, BTreeMap<_, _>>::new();
        for pod in calls::list(client, self.node, 0, selectors).await?.0 {
            let pods = namespaces.entry(pod.name.namespace).or_default();
            pods.insert(pod.source.uid, pod.name.name);
        }
        Ok(namespaces)
    }

    /// Returns the namespace's Services in which one of `pods` is ready or serving.
    async fn affected_in(
        &self,
        namespace: String,
        pods: BTreeMap<String, String>,
    ) -> Result<Vec<Affected>, Fault> {
        let mut services = BTreeMap::<String, Vec<Slice>>::new();
        for slice in self.slices(&namespace).await? {
            if let Some(service) = slice.service() {
                services.entry(service.to_owned()).or_default().push(slice);
            }
        }
        let affected = services.into_iter().filter_map(|(service, slices)| {
            let pods: BTreeMap<_, _> = slices
                .iter()
                .flat_map(Slice::in_use)
                .filter_map(|(_, uid)| Some((uid.to_owned(), pods.get(uid)?.clone())))
                .collect();
            (!pods.is_empty()).then(|| Affected {
                namespace: namespace.clone(),
                service,
                slices,
                pods,
            })
        });
        Ok(affected.collect())
    }

    /// Lists the controller's slices. The read is consistent, because a patch's precondition does
    /// not cover the Service's other slices.
    async fn slices(&self, namespace: &str) -> Result<Vec<Slice>, Fault> {
        let params = ListParams::default().labels(MANAGED_BY_THE_CONTROLLER);
        let (path, params) = (slices_path(namespace), params.limit(SLICES_PER_PAGE));
        let mut slices = Vec::new();
        requests::for_each(&self.context.client, &path, params, |it| slices.push(it)).await?;
        Ok(slices)
    }

    /// Marks one Service's endpoints, within [`NODE_READ_AGE_MAX`] of the live read of the Node at
    /// `checked`, and so also of the reads of their pods.
    async fn mark_service(&self, found: Affected, checked: Instant) -> Result<PassResult, Fault> {
        let may_write =
            || checked.elapsed() <= NODE_READ_AGE_MAX && may_mark(self.context, self.node);
        if !may_write() {
            return Ok(PassResult::Repeat);
        }
        let (node, namespace, service) = (self.node, &found.namespace, &found.service);
        let (client, path) = (
            &self.context.client,
            format!("/api/v1/namespaces/{namespace}/services"),
        );
        let spec: Option<Service> = requests::get(client, &path, service).await?;
        if !spec.is_some_and(|spec| spec.allows_marking()) {
            return Ok(PassResult::Done);
        }
        let mut marked_pods = BTreeSet::new();
        for (uid, name) in &found.pods {
            let pod = calls::get(client, namespace, name).await?;
            if pod.is_some_and(|pod| pod.uid() == uid && !pod.readiness().is_ready()) {
                marked_pods.insert(uid.as_str());
            }
        }
        let is_up = |name: &str| name != node.name.as_str() && is_up(self.context, name);
        for slice in &found.slices {
            match slice.decide(&found.slices, &marked_pods, is_up) {
                Action::Nothing => {}
                Action::KeepLast => {
                    tracing::info!(%node, namespace, service, "left a Service's last ready endpoints to the controller manager");
                }
                Action::Mark { .. } if !may_write() => return Ok(PassResult::Repeat),
                Action::Mark { patch, endpoints } => {
                    self.patch(namespace, slice, &patch).await?;
                    let marked = &self.context.pods.endpoints.marked;
                    marked.fetch_add(endpoints as u64, Ordering::Relaxed);
                    tracing::info!(%node, namespace, service, endpoints, "marked endpoints not ready");
                }
            }
        }
        Ok(PassResult::Done)
    }

    async fn patch(&self, namespace: &str, slice: &Slice, patch: &Value) -> Result<(), Fault> {
        let (path, name) = (slices_path(namespace), &slice.metadata.name);
        let request = http::Request::patch(format!("{path}/{name}?fieldManager={FIELD_MANAGER}"))
            .header(CONTENT_TYPE, "application/json-patch+json")
            .body(patch.to_string().into_bytes());
        match requests::send(&self.context.client, request).await {
            Ok(IgnoredAny) => Ok(()),
            // The controller may have moved the endpoints to another slice.
            Err(Fault::NotFound) => Err(Fault::Conflict),
            Err(fault) => Err(fault),
        }
    }
}

impl PassResult {
    /// Combines the results of two parts of a pass. A denial is not retried, so it must not hide a
    /// part that needs another pass.
    fn and(self, other: Self) -> Self {
        let rank = |result: &Self| match result {
            Self::Done => 0,
            Self::Failed(Fault::Forbidden { .. }) => 1,
            Self::Repeat => 2,
            Self::Failed(_) => 3,
        };
        std::cmp::max_by_key(self, other, rank)
    }
}
