//! Reads the Services of a failed node's pods, their EndpointSlices, and the DaemonSets of those that have one.
//!
//! Nothing is watched. A recent read serves every node that asks, so a lost zone costs about as much as one node.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{BoxFuture, Shared, join_all};
use futures::{FutureExt, StreamExt, stream};
use k8s_openapi::api::apps::v1::DaemonSet;
use kube::Resource;
use swimlet_kube_logic::{NAMESPACES_AT_ONCE, Owner, Pod, PodContext, Service};
use swimlet_protocol::lock;
use tokio::time::Instant;

use super::lists::{Freshness, SERVICES_PER_LIST, for_each_slice, list_services, slices_of};
use crate::connection::access::Access;
use crate::connection::fault::Fault;
use crate::connection::requests;
use crate::objects::pod_traits::Rollout;
use crate::objects::service::{Service as ServiceView, Slice};
use crate::writes::context::MarkContext;

/// How long a read is shared after its end. That and the API server's speed bound the number of reads that are kept.
const SHARED_FOR: Duration = Duration::from_millis(900);
/// What each host with a ready endpoint adds to that. A larger Service costs more to read, and is slower to run out.
const SHARED_PER_HOST: Duration = Duration::from_millis(10);

/// A namespace, and the name of an object in it.
type Key = (String, String);
type Endpoints = BTreeMap<String, Arc<Service>>;

/// A read that is under way, or has ended at the time in its result.
type Read<T> = Shared<BoxFuture<'static, (Instant, Result<Arc<T>, Fault>)>>;

/// The recent reads.
pub(super) struct Reads {
    context: Arc<MarkContext>,
    /// The Services that follow their pods' readiness, by namespace.
    services: Mutex<BTreeMap<String, Read<Vec<ServiceView>>>>,
    /// One read can serve several Services.
    endpoints: Mutex<BTreeMap<Key, Read<Endpoints>>>,
    rollouts: Mutex<BTreeMap<Key, Read<Rollout>>>,
    service_freshness: Arc<Freshness>,
    slice_freshness: Arc<Freshness>,
}

/// Returns the permissions for these reads. Without them, pods wait for their Node.
#[must_use]
pub fn needed_permissions() -> Vec<Access> {
    vec![
        Access::in_group("list", "", "services"),
        Access::in_group("list", "discovery.k8s.io", "endpointslices"),
        Access::in_group("get", "apps", "daemonsets"),
    ]
}

impl Reads {
    pub(super) fn new(context: Arc<MarkContext>) -> Self {
        Self {
            context,
            services: Mutex::default(),
            endpoints: Mutex::default(),
            rollouts: Mutex::default(),
            service_freshness: Arc::default(),
            slice_freshness: Arc::default(),
        }
    }

    /// Gives the pods their contexts. Returns them with the fault that has left some without one.
    pub(super) async fn add_contexts(&self, pods: Vec<Pod>) -> (Vec<Pod>, Option<Fault>) {
        self.forget_old();
        let mut namespaces = BTreeMap::<_, Vec<_>>::new();
        for pod in pods {
            namespaces
                .entry(pod.name.namespace.clone())
                .or_default()
                .push(pod);
        }
        let read = async |(namespace, mut pods): (String, Vec<Pod>)| {
            let fault = self.add_contexts_in(&namespace, &mut pods).await.err();
            (pods, fault)
        };
        let mut results = stream::iter(namespaces)
            .map(read)
            .buffered(NAMESPACES_AT_ONCE);
        let (mut all, mut failed) = (Vec::new(), None);
        while let Some((pods, fault)) = results.next().await {
            all.extend(pods);
            failed = fault.or(failed);
        }
        (all, failed)
    }

    /// Drops the reads that are no longer shared.
    pub(super) fn forget_old(&self) {
        fn is_shared<T>(read: &Read<T>, hosts: impl FnOnce(&T) -> usize) -> bool {
            read.peek().is_none_or(|(ended, result)| {
                let hosts = result.as_deref().map_or(0, hosts);
                ended.elapsed() < SHARED_FOR + SHARED_PER_HOST * hosts as u32
            })
        }
        lock(&self.services).retain(|_, read| is_shared(read, |_| 0));
        lock(&self.rollouts).retain(|_, read| is_shared(read, |_| 0));
        lock(&self.endpoints).retain(|(_, name), read| {
            is_shared(read, |all| all.get(name).map_or(0, |it| it.ready_hosts()))
        });
    }

    async fn add_contexts_in(&self, namespace: &str, pods: &mut [Pod]) -> Result<(), Fault> {
        let services = self.services(namespace).await.1?;
        let selects_any = |it: &&ServiceView| pods.iter().any(|pod| it.selects(&pod.source.labels));
        let services = Vec::from_iter(services.iter().filter(selects_any));
        let endpoints = join_all(self.endpoints(namespace, &services)).await;
        let mut failed = None;
        for pod in pods {
            let own =
                (services.iter().zip(&endpoints)).filter(|(it, _)| it.selects(&pod.source.labels));
            let own = own.map(|(it, (_, read))| Ok(Arc::clone(&read.clone()?[it.name()])));
            match self.context_of(pod, own.collect()).await {
                Ok(context) => pod.facts.context = Some(context),
                Err(fault) => failed = Some(fault),
            }
        }
        failed.map_or(Ok(()), Err)
    }

    async fn context_of(
        &self,
        pod: &Pod,
        services: Result<Vec<Arc<Service>>, Fault>,
    ) -> Result<PodContext, Fault> {
        let services = services?;
        let is_outdated = pod.facts.traits.owner == Owner::DaemonSet
            && !services.is_empty()
            && self.rollout(pod).await.1?.replaces(&pod.source.labels);
        Ok(PodContext {
            services,
            is_outdated,
        })
    }

    fn services(&self, namespace: &str) -> Read<Vec<ServiceView>> {
        let (context, name) = (Arc::clone(&self.context), namespace.to_owned());
        let freshness = Arc::clone(&self.service_freshness);
        let read = async move { list_services(&context, &freshness, &name).await };
        let mut reads = lock(&self.services);
        reads
            .entry(namespace.to_owned())
            .or_insert_with(|| share(read))
            .clone()
    }

    /// Returns a read for each of the Services.
    fn endpoints(&self, namespace: &str, services: &[&ServiceView]) -> Vec<Read<Endpoints>> {
        let key = |service: &ServiceView| (namespace.to_owned(), service.name().to_owned());
        let mut reads = lock(&self.endpoints);
        let unread = Vec::from_iter(services.iter().filter(|it| !reads.contains_key(&key(it))));
        for batch in unread.chunks(SERVICES_PER_LIST) {
            let empty = |it: &&&ServiceView| {
                (
                    it.name().to_owned(),
                    Service::new(it.name(), it.is_node_local()),
                )
            };
            let (context, services) =
                (Arc::clone(&self.context), batch.iter().map(empty).collect());
            let (freshness, namespace) = (Arc::clone(&self.slice_freshness), namespace.to_owned());
            let read = share(read_endpoints(context, freshness, namespace, services));
            reads.extend(batch.iter().map(|service| (key(service), read.clone())));
        }
        services
            .iter()
            .map(|service| reads[&key(service)].clone())
            .collect()
    }

    fn rollout(&self, pod: &Pod) -> Read<Rollout> {
        let (namespace, name) = (&pod.name.namespace, pod.source.owner.clone());
        let (client, path) = (
            self.context.client.clone(),
            DaemonSet::url_path(&(), Some(namespace)),
        );
        let key = (namespace.clone(), name.clone());
        let read = async move {
            let set = requests::get(&client, &path, &name).await?;
            Ok(set.as_ref().map_or(Rollout::Replacing(None), Rollout::of))
        };
        lock(&self.rollouts)
            .entry(key)
            .or_insert_with(|| share(read))
            .clone()
    }
}

/// Adds their endpoints to the Services. One whose Node does not exist does not count.
async fn read_endpoints(
    context: Arc<MarkContext>,
    freshness: Arc<Freshness>,
    namespace: String,
    mut services: BTreeMap<String, Service>,
) -> Result<Endpoints, Fault> {
    let selector = slices_of(services.keys().map(String::as_str));
    // The Node store's copy of a name takes no further memory.
    let host = |name: &str| Some(context.store.find(&name.parse().ok()?)?.name);
    let add = |slice: Slice| {
        if let Some(service) = slice.service().and_then(|name| services.get_mut(name)) {
            let endpoints = slice.endpoints.iter().flatten();
            let hosts = endpoints
                .filter_map(|it| Some((host(&it.node_name)?, it.conditions.ready != Some(false))));
            service.add_slice(slice.kind(), hosts);
        }
    };
    for_each_slice(&context, &freshness, &namespace, &selector, add).await?;
    Ok(services
        .into_iter()
        .map(|(name, it)| (name, Arc::new(it)))
        .collect())
}

fn share<T: Send + Sync + 'static>(
    read: impl Future<Output = Result<T, Fault>> + Send + 'static,
) -> Read<T> {
    let ended = read.map(|result| (Instant::now(), result.map(Arc::new)));
    ended.boxed().shared()
}
