//! One pass over the endpoints of one Node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use futures::{StreamExt, stream};
use http::header::CONTENT_TYPE;
use serde::de::IgnoredAny;
use serde_json::Value;
use swimlet_judge::NodeRef;
use swimlet_kube_logic::{ENDPOINT_REQUESTS_AT_ONCE, NODE_READ_AGE_MAX, Pod};
use tokio::time::Instant;

use super::rules::{Action, MANAGED_BY_THE_CONTROLLER};
use crate::FIELD_MANAGER;
use crate::connection::fault::Fault;
use crate::connection::requests;
use crate::objects::service::{Service, Slice, slices_path};
use crate::writes::context::MarkContext;
use crate::writes::pods::calls;
use crate::writes::pods::lists::{
    Freshness, SERVICES_PER_LIST, for_each_slice, list_services, slices_of,
};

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

    /// Returns the Node's pods by namespace. The list comes from the watch cache, so it may not
    /// show which pods are marked.
    async fn pods_by_namespace(&self) -> Result<BTreeMap<String, Vec<Pod>>, Fault> {
        let (client, selectors) = (&self.context.client, &self.context.selectors);
        let mut namespaces = BTreeMap::<_, Vec<_>>::new();
        for pod in calls::list(client, self.node, 0, selectors).await?.0 {
            let pods = namespaces.entry(pod.name.namespace.clone()).or_default();
            pods.push(pod);
        }
        Ok(namespaces)
    }

    /// Returns the namespace's Services that allow marking, and in which one of `pods` is ready or
    /// serving. The reads are not shared with the pod controller's, because a patch's precondition
    /// does not cover the Service's other slices.
    async fn affected_in(&self, namespace: String, pods: Vec<Pod>) -> Result<Vec<Affected>, Fault> {
        let mut services = list_services(self.context, &Freshness::default(), &namespace).await?;
        services.retain(|it| {
            it.allows_marking() && pods.iter().any(|pod| it.selects(&pod.source.labels))
        });
        let names = BTreeMap::from_iter(pods.iter().map(|it| (&*it.source.uid, &it.name.name)));
        let mut affected = Vec::new();
        for batch in services.chunks(SERVICES_PER_LIST) {
            let selector = slices_of(batch.iter().map(Service::name));
            let selector = format!("{MANAGED_BY_THE_CONTROLLER},{selector}");
            let mut found = BTreeMap::<String, (Vec<_>, BTreeMap<_, _>)>::new();
            let add = |mut slice: Slice| {
                let Some(service) = slice.service() else {
                    return;
                };
                let (slices, pods) = found.entry(service.to_owned()).or_default();
                let name = |uid: &str| Some((uid.to_owned(), (*names.get(uid)?).clone()));
                let own = Vec::from_iter(slice.in_use().filter_map(|(_, uid)| name(uid)));
                if own.is_empty() {
                    slice.keep_one_ready(|name| self.is_up(name));
                }
                pods.extend(own);
                slices.push(slice);
            };
            for_each_slice(
                self.context,
                &Freshness::default(),
                &namespace,
                &selector,
                add,
            )
            .await?;
            found.retain(|_, (_, pods)| !pods.is_empty());
            affected.extend(found.into_iter().map(|(service, (slices, pods))| Affected {
                namespace: namespace.clone(),
                service,
                slices,
                pods,
            }));
        }
        Ok(affected)
    }

    /// Returns whether another Node of this name exists, is not Unknown, and its pods are not being marked.
    fn is_up(&self, name: &str) -> bool {
        let (store, pods) = (&self.context.store, &self.context.pods);
        let node = name.parse().ok().and_then(|name| store.find(&name));
        node.is_some_and(|node| {
            node.name != self.node.name
                && store.unknown(&node).is_none()
                && !pods.lock().is_marking(&node)
        })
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
        let mut marked_pods = BTreeSet::new();
        for (uid, name) in &found.pods {
            let pod = calls::get(&self.context.client, namespace, name).await?;
            if pod.is_some_and(|pod| pod.uid() == uid && !pod.readiness().is_ready()) {
                marked_pods.insert(uid.as_str());
            }
        }
        for slice in &found.slices {
            match slice.decide(&found.slices, &marked_pods, |name| self.is_up(name)) {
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
