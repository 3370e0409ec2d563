//! Reads the workloads of a failed node's pods, to find its [`replicas`].
//!
//! One read serves every node that had failed by then, so a lost zone costs two requests for each workload.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::{StreamExt, stream};
use k8s_openapi::api::apps::v1::{DaemonSet, DaemonSetStatus, ReplicaSet};
use k8s_openapi::api::core::v1::ReplicationController;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta, OwnerReference};
use kube::Client;
use kube::api::{Api, ListParams, VersionMatch};
use kube::core::Selector;
use swimlet_protocol::{Moment, NodeName, lock};
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout_at};

use super::mark::PodView;
use super::replicas::{self, Leaves, WorkloadKind};
use crate::connection::fault::{self, Fault};
use crate::writes::context::MarkContext;
use swimlet_client::Outage;

/// The time for all of one node's workloads. The pods of those that take longer wait for the next pass.
const READ_WITHIN: Duration = Duration::from_secs(2);
/// Concurrent reads for one node. A hundred workloads take a second while a request takes 20 ms.
const READS_AT_ONCE: usize = 4;
/// The pods listed of a larger workload, about 1 MB. Their names are random, so if two thirds of the nodes
/// have failed, all of these are on them once in 10^11 times.
const SAMPLE: i32 = 64;
/// How long a read is kept: the time in which a zone's replicas are marked. That and the API server's speed
/// bound the number of reads, of a few KB each.
const KEPT_FOR: Duration = Duration::from_secs(60);

/// The recent reads, by the workload's UID.
#[derive(Default)]
pub(super) struct Workloads(Mutex<BTreeMap<String, Arc<Read>>>);

struct Read {
    began: Moment,
    /// `None` if the workload is gone, or may not be read.
    workload: OnceCell<Option<Workload>>,
}

struct Workload {
    /// The nodes that run its Ready pods, or a sample of them, less those that have left since.
    hosts: Mutex<BTreeSet<NodeName>>,
    daemon_set: Option<(ObjectMeta, DaemonSetStatus)>,
}

impl Workloads {
    /// Returns those of `pods` that are known to be replicas, and the fault that left others unknown.
    pub(super) async fn replicas(
        &self,
        context: &MarkContext,
        outage: &Outage,
        pods: Vec<PodView>,
    ) -> (Vec<PodView>, Option<Fault>) {
        let (now, deadline) = (context.pod_marks.clock.now(), Instant::now() + READ_WITHIN);
        lock(&self.0).retain(|_, read| now.since(read.began) < KEPT_FOR);
        let check = |pod: PodView| async move {
            let is_replica = timeout_at(deadline, self.is_replica(context, outage, &pod)).await;
            (pod, is_replica.unwrap_or(Err(Fault::Timeout(READ_WITHIN))))
        };
        let mut results = stream::iter(pods)
            .map(check)
            .buffer_unordered(READS_AT_ONCE);
        let (mut replicas, mut failed) = (Vec::new(), None);
        while let Some((pod, result)) = results.next().await {
            match result {
                Ok(is_replica) => replicas.extend(is_replica.then_some(pod)),
                Err(fault) if fault.retry_after().is_some() => return (Vec::new(), Some(fault)),
                Err(fault) => failed = Some(fault),
            }
        }
        (replicas, failed)
    }

    async fn is_replica(
        &self,
        context: &MarkContext,
        outage: &Outage,
        pod: &PodView,
    ) -> Result<bool, Fault> {
        let (kind, owner) = match pod.leaves(context) {
            Leaves::IfReplicated(kind, owner) => (kind, owner),
            leaves => return Ok(leaves == Leaves::Early),
        };
        let Some(failed_at) = context.pod_marks.lock().failed_at(outage) else {
            return Ok(false);
        };
        let read = self.read_since(&owner.uid, failed_at, context.pod_marks.clock.now());
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let start = || read_if_allowed(&context.client, kind, namespace, owner);
        let Some(workload) = read.workload.get_or_try_init(start).await? else {
            return Ok(false);
        };
        let is_up_to_date = (workload.daemon_set.as_ref())
            .is_none_or(|(set, status)| replicas::is_up_to_date(&pod.metadata, set, status));
        let marks = context.pod_marks.lock();
        let is_healthy = |host: &NodeName| *host != outage.node.name && !marks.has_open_case(host);
        let mut hosts = lock(&workload.hosts);
        let is_replica = is_up_to_date && hosts.iter().any(is_healthy);
        if is_replica {
            hosts.remove(&outage.node.name);
        }
        Ok(is_replica)
    }

    /// Returns the workload's read from `since` or later, which may be new.
    fn read_since(&self, uid: &str, since: Moment, now: Moment) -> Arc<Read> {
        let mut reads = lock(&self.0);
        if let Some(read) = reads.get(uid).filter(|read| read.began >= since) {
            return Arc::clone(read);
        }
        let (began, workload) = (now, OnceCell::new());
        let read = Arc::new(Read { began, workload });
        reads.insert(uid.to_owned(), Arc::clone(&read));
        read
    }
}

async fn read_if_allowed(
    client: &Client,
    kind: WorkloadKind,
    namespace: &str,
    owner: &OwnerReference,
) -> Result<Option<Workload>, Fault> {
    match fault::timed(READ_WITHIN, read(client, kind, namespace, owner)).await {
        Err(Fault::NotFound) => Ok(None),
        Err(Fault::Forbidden { message }) => {
            tracing::warn!(
                namespace,
                workload = owner.name,
                "reading a workload is forbidden, so its pods wait for their Node; grant the aggregator \
                 get on {}: {message}",
                kind.names().2,
            );
            Ok(None)
        }
        result => result,
    }
}

async fn read(
    client: &Client,
    kind: WorkloadKind,
    namespace: &str,
    owner: &OwnerReference,
) -> Result<Option<Workload>, kube::Error> {
    let (name, mut daemon_set) = (owner.name.as_str(), None);
    let (selector, size) = match kind {
        WorkloadKind::ReplicaSet => {
            let set: ReplicaSet = Api::namespaced(client.clone(), namespace).get(name).await?;
            let size = set.status.map(|status| status.replicas);
            (set.spec.map(|spec| spec.selector), size)
        }
        WorkloadKind::ReplicationController => {
            let api = Api::<ReplicationController>::namespaced(client.clone(), namespace);
            let controller = api.get(name).await?;
            let selector = LabelSelector {
                match_labels: controller.spec.and_then(|spec| spec.selector),
                match_expressions: None,
            };
            (Some(selector), controller.status.map(|it| it.replicas))
        }
        WorkloadKind::DaemonSet => {
            let mut set: DaemonSet = Api::namespaced(client.clone(), namespace).get(name).await?;
            let status = set.status.unwrap_or_default();
            let size = status.current_number_scheduled;
            set.metadata.managed_fields = None;
            daemon_set = Some((set.metadata, status));
            (set.spec.map(|spec| spec.selector), Some(size))
        }
    };
    let selector = selector.and_then(|selector| Selector::try_from(selector).ok());
    let Some(selector) = selector.filter(|selector| !selector.selects_all()) else {
        return Ok(None);
    };
    // The watch cache ignores a limit, and without the cache a few pods cost a scan of their namespace in etcd.
    let params = (ListParams::default().labels_from(&selector)).fields("status.phase=Running");
    let params = match size {
        Some(..=SAMPLE) => params.at("0").matching(VersionMatch::NotOlderThan),
        _ => params.limit(SAMPLE.unsigned_abs()),
    };
    let pods = Api::<PodView>::namespaced(client.clone(), namespace);
    let pods = pods.list(&params).await?.items;
    let is_own = |pod: &&PodView| {
        replicas::controller(&pod.metadata).is_some_and(|controller| controller.uid == owner.uid)
    };
    let hosts = pods.iter().filter(is_own).filter_map(PodView::serves_on);
    let hosts = Mutex::new(hosts.flat_map(str::parse).collect());
    Ok(Some(Workload { hosts, daemon_set }))
}
