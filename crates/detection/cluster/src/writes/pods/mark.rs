//! One pass over the pods of one Node.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::{StreamExt, stream};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube::api::{Api, ListParams, Patch, PatchParams, VersionMatch};
use kube::{Client, Resource, ResourceExt};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use swimlet_judge::LeaseRead;
use swimlet_protocol::lock;
use tokio::time::Instant;

use super::replicas::{self, Leaves};
use super::{PODS_AT_ONCE, PodStats};
use crate::FIELD_MANAGER;
use crate::connection::fault::{self, Fault};
use crate::objects::lease::{self, NODE_LEASE_NAMESPACE};
use crate::objects::node::{NodeView, slim_metadata};
use crate::writes::context::MarkContext;
use crate::writes::events::EventContent;
use swimlet_client::{MarkedPod, NODE_READ_AGE_MAX, Outage, PassEnd, PodCheck, renewed};

/// The timeout for one call.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Attempts per pod and pass, for conflicts and timeouts.
const TRIES: u32 = 4;

/// One pass over the pods of one Node.
pub(crate) struct Pass<'a> {
    pub(super) client: &'a Client,
    pub(super) outage: &'a Outage,
    pub(super) stats: &'a PodStats,
    /// The aggregator that runs the pass; `None` for an operator, whom no pause or hold stops.
    pub(super) aggregator: Option<&'a MarkContext>,
    /// [`NODE_READ_AGE_MAX`], except in tests.
    pub(super) node_read_age_max: Duration,
}

/// A pod with the fields that are used.
#[derive(Clone, Debug, Default, Deserialize, Resource)]
#[resource(inherit = Pod)]
pub(super) struct PodView {
    #[serde(default, deserialize_with = "slim_metadata")]
    pub(super) metadata: ObjectMeta,
    #[serde(default)]
    spec: PodSpecView,
    #[serde(default)]
    status: PodStatusView,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PodSpecView {
    node_name: String,
    volumes: Vec<VolumeView>,
    readiness_gates: Vec<IgnoredAny>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct VolumeView {
    persistent_volume_claim: Option<IgnoredAny>,
    ephemeral: Option<IgnoredAny>,
}

#[derive(Clone, Debug, Default, Deserialize)]
struct PodStatusView {
    #[serde(default)]
    conditions: Vec<PodConditionView>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PodConditionView {
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    status: String,
    last_transition_time: Option<String>,
}

/// The result of marking one pod.
enum PodResult {
    Marked,
    NothingToMark,
    Interrupted,
    /// The read of the Node is too old, and must be repeated before this pod is patched.
    NeedsNodeRead(Box<PodView>),
}

/// Returns the outage of a Node that is Unknown.
pub(crate) fn outage_of(view: &NodeView) -> Option<Outage> {
    Outage::new(&view.node_ref().ok()?, Some(&view.ready()?.ready()))
}

/// Lists the Node's pods that have a Ready condition that is not False.
pub(super) async fn ready_pods(
    client: &Client,
    outage: &Outage,
    stats: &PodStats,
) -> Result<Vec<PodView>, Fault> {
    // One unpaged list from the watch cache. For a consistent or paged list, Kubernetes 1.30 and
    // servers with an older etcd read every pod of the cluster. A stale list is safe: its pods were
    // Ready before the node failed, a marked Node's are listed again, and each patch has a
    // resourceVersion precondition. Finished pods are excluded because they can be many and are
    // never Ready.
    let params = ListParams::default()
        .fields(&format!(
            "spec.nodeName={},status.phase!=Succeeded,status.phase!=Failed",
            outage.node.name
        ))
        .at("0")
        .matching(VersionMatch::NotOlderThan);
    let pods: Api<PodView> = Api::all(client.clone());
    let mut pods = fault::timed(CALL_TIMEOUT, pods.list(&params)).await?.items;
    let listed = pods.len();
    pods.retain(|pod| pod.needs_mark(outage));
    let unmarked = (listed - pods.len()) as u64;
    stats.unmarked.fetch_add(unmarked, Ordering::Relaxed);
    Ok(pods)
}

impl<'a> Pass<'a> {
    pub(crate) fn of_aggregator(
        context: &'a MarkContext,
        outage: &'a Outage,
        stats: &'a PodStats,
    ) -> Self {
        Self {
            client: &context.client,
            outage,
            stats,
            aggregator: Some(context),
            node_read_age_max: NODE_READ_AGE_MAX,
        }
    }

    /// Marks the pods. An aggregator that may not write only checks whether any is Ready.
    pub(super) async fn run(&self) -> Result<PassEnd, Fault> {
        let may_write = self.may_write();
        let mut pods = ready_pods(self.client, self.outage, self.stats).await?;
        let Some(context) = self.aggregator else {
            return self.mark_all(pods).await;
        };
        let marks = &context.pod_marks;
        let is_listed = |marked: &MarkedPod| {
            let name = (Some(&marked.namespace), Some(&marked.name));
            (pods.iter())
                .any(|pod| (pod.metadata.namespace.as_ref(), pod.metadata.name.as_ref()) == name)
        };
        let mut are_reverted =
            marks.update(|marks, now| marks.forget_marks(now, self.outage, is_listed));
        pods.retain(|pod| !self.waits(pod));
        are_reverted |=
            marks.update(|marks, now| marks.found_ready_pods(now, self.outage, pods.len()));
        if pods.is_empty() {
            return Ok(PassEnd::Done(0));
        }
        if !may_write || are_reverted {
            return Ok(PassEnd::Blocked);
        }
        if !self.outage.is_pods_only() {
            return self.mark_all(pods).await;
        }
        let (replicas, fault) = marks.workloads.replicas(context, self.outage, pods).await;
        match (self.mark_all(replicas).await?, fault) {
            (PassEnd::Done(_), Some(fault)) => Err(fault),
            (end, _) => Ok(end),
        }
    }

    fn may_write(&self) -> bool {
        self.aggregator.is_none_or(|context| {
            context.query_pod_marks(|marks, now| marks.may_mark(now, self.outage))
        })
    }

    /// Returns whether the pod is left for the pass that follows the Node's mark, whatever its workload.
    fn waits(&self, pod: &PodView) -> bool {
        let waits = |context| pod.leaves(context) == Leaves::WithNode;
        self.outage.is_pods_only() && self.aggregator.is_some_and(waits)
    }

    /// Marks these pods, each within [`NODE_READ_AGE_MAX`] of a live read of the Node.
    async fn mark_all(&self, mut pods: Vec<PodView>) -> Result<PassEnd, Fault> {
        let mut marked = 0;
        let mut failed = None;
        while !pods.is_empty() {
            let Some(checked) = self.still_failed().await? else {
                return Ok(PassEnd::Interrupted);
            };
            let before = pods.len();
            let mut late = Vec::new();
            let mut results = stream::iter(pods)
                .map(|pod| self.mark_pod(checked, pod))
                .buffer_unordered(PODS_AT_ONCE);
            while let Some(result) = results.next().await {
                match result {
                    Ok(PodResult::Marked) => {
                        marked += 1;
                        if let (1, Some(context)) = (marked, self.aggregator) {
                            context.pod_marks.changes.push(&self.outage.node, false);
                        }
                    }
                    Ok(PodResult::NothingToMark) => {}
                    Ok(PodResult::Interrupted) => return Ok(PassEnd::Interrupted),
                    Ok(PodResult::NeedsNodeRead(pod)) => late.push(*pod),
                    Err(fault) if fault.retry_after().is_some() => return Err(fault),
                    // Continue with the other pods.
                    Err(fault) => failed = Some(fault),
                }
            }
            drop(results);
            if late.len() == before {
                // The read of the Node was too old on arrival.
                return Err(Fault::Timeout(self.node_read_age_max));
            }
            if !late.is_empty() {
                self.stats.rechecked.fetch_add(1, Ordering::Relaxed);
            }
            pods = late;
        }
        failed.map_or(Ok(PassEnd::Done(marked)), Err)
    }

    /// Makes the live reads that precede a patch. If they allow it, returns when their age begins.
    pub(crate) async fn still_failed(&self) -> Result<Option<Instant>, Fault> {
        let nodes: Api<NodeView> = Api::all(self.client.clone());
        let name = self.outage.node.name.as_str();
        let mut began = Instant::now();
        let view = match fault::timed(CALL_TIMEOUT, nodes.get(name)).await {
            Ok(view) => view,
            Err(Fault::NotFound) => return Ok(None),
            Err(fault) => return Err(fault),
        };
        if let Some(context) = self.aggregator
            && context.query_pod_marks(|marks, now| marks.allows_slow_read(now, self.outage))
        {
            // Any time beyond the timeout was a freeze of this process.
            began += began.elapsed().min(CALL_TIMEOUT);
        }
        Ok(self.is_confirmed_by(&view).await?.then_some(began))
    }

    async fn is_confirmed_by(&self, view: &NodeView) -> Result<bool, Fault> {
        let Some(context) = self.aggregator else {
            return Ok(outage_of(view).as_ref() == Some(self.outage));
        };
        let store = &context.store;
        let mode = store.mode_of(store.resolve(view.labels()).as_ref());
        let live = view.seen(&context.cluster);
        match live.map_or(PodCheck::Failed, |live| self.outage.check(&live, mode)) {
            PodCheck::Failed => Ok(false),
            PodCheck::ReadLease(decision) => Ok(!renewed(&self.read_lease().await?, decision)),
            PodCheck::Passed => Ok(true),
        }
    }

    async fn read_lease(&self) -> Result<LeaseRead, Fault> {
        let leases: Api<Lease> = Api::namespaced(self.client.clone(), NODE_LEASE_NAMESPACE);
        match fault::timed(CALL_TIMEOUT, leases.get(self.outage.node.name.as_str())).await {
            Ok(lease) => Ok(lease::renewed(&lease, None)),
            Err(Fault::NotFound) => Ok(LeaseRead::None),
            Err(fault) => Err(fault),
        }
    }

    async fn mark_pod(&self, checked: Instant, mut pod: PodView) -> Result<PodResult, Fault> {
        let namespace = pod.namespace().unwrap_or_default();
        let api: Api<PodView> = Api::namespaced(self.client.clone(), &namespace);
        let name = pod.name_any();
        let uid = pod.uid();
        let mut last = Fault::Conflict;
        for _ in 0..TRIES {
            if uid.is_none() || pod.uid() != uid || !pod.needs_mark(self.outage) || self.waits(&pod)
            {
                self.stats.unmarked.fetch_add(1, Ordering::Relaxed);
                return Ok(PodResult::NothingToMark);
            }
            if !self.may_write() {
                return Ok(PodResult::Interrupted);
            }
            if checked.elapsed() > self.node_read_age_max {
                return match last {
                    // A retry would time out too, and block the other pods.
                    Fault::Timeout(_) => Err(last),
                    _ => Ok(PodResult::NeedsNodeRead(Box::new(pod))),
                };
            }
            if pod.metadata.resource_version.is_none() {
                // Without it the patch would have no precondition.
                return Err(Fault::Unusable(format!(
                    "the pod {name} has no resourceVersion"
                )));
            }
            let params = PatchParams::apply(FIELD_MANAGER);
            let patch = Patch::Strategic(pod.patch());
            match fault::timed(CALL_TIMEOUT, api.patch_status(&name, &params, &patch)).await {
                Ok(patched) => {
                    self.record_mark(&pod, patched);
                    return Ok(PodResult::Marked);
                }
                Err(Fault::NotFound) => return Ok(PodResult::NothingToMark),
                Err(fault @ Fault::Conflict) => {
                    self.stats.conflicts.fetch_add(1, Ordering::Relaxed);
                    last = fault;
                }
                // The patch may have been applied; the read below finds out.
                Err(fault @ (Fault::Timeout(_) | Fault::Transport(_))) => last = fault,
                Err(fault) => return Err(fault),
            }
            pod = match fault::timed(CALL_TIMEOUT, api.get(&name)).await {
                Ok(pod) => pod,
                Err(Fault::NotFound) => return Ok(PodResult::NothingToMark),
                Err(fault) => return Err(fault),
            };
        }
        Err(last)
    }

    /// Counts a mark, records its Event, and keeps what a restore needs.
    fn record_mark(&self, before: &PodView, after: PodView) {
        self.stats.marked.fetch_add(1, Ordering::Relaxed);
        let Some(context) = self.aggregator else {
            return;
        };
        (context.events).pod(before.reference(), EventContent::pod_marked());
        let boot_id = context.store.boot_id(&self.outage.node);
        // An empty resourceVersion would be no precondition.
        let version = (after.metadata.resource_version).filter(|version| !version.is_empty());
        let restorable = before.serving().zip(version).zip(boot_id);
        let pod = restorable.map(|((ready, version), boot_id)| MarkedPod {
            namespace: before.namespace().unwrap_or_default(),
            name: before.name_any(),
            version,
            ready_since: ready.last_transition_time.clone(),
            boot_id,
        });
        context.pod_marks.lock().pod_marked(self.outage, pod);
    }
}

impl PodView {
    /// Returns its node, if the pod is Ready and not being deleted.
    pub(super) fn serves_on(&self) -> Option<&str> {
        self.serving().map(|_| self.spec.node_name.as_str())
    }

    fn serving(&self) -> Option<&PodConditionView> {
        let mut conditions = self.status.conditions.iter();
        let ready = conditions.find(|ready| ready.kind == "Ready" && ready.status == "True");
        ready.filter(|_| self.metadata.deletion_timestamp.is_none())
    }

    pub(super) fn leaves(&self, context: &MarkContext) -> Leaves<'_> {
        let has_claim = (self.spec.volumes.iter()).any(|volume| {
            volume
                .persistent_volume_claim
                .or(volume.ephemeral)
                .is_some()
        });
        let has_gate = !self.spec.readiness_gates.is_empty();
        let selectors = lock(&context.pod_marks.selectors);
        replicas::leaves(&self.metadata, has_claim || has_gate, &selectors)
    }

    /// Returns whether the pod is on the failed Node, and has a Ready condition that is not False.
    fn needs_mark(&self, outage: &Outage) -> bool {
        self.spec.node_name == outage.node.name.as_str()
            && self
                .status
                .conditions
                .iter()
                .any(|condition| condition.kind == "Ready" && condition.status != "False")
    }

    /// The condition is merged by `type`, so its reason and message are kept, as by the in-tree
    /// controller.
    fn patch(&self) -> serde_json::Value {
        json!({
            "metadata": {
                "uid": self.metadata.uid,
                "resourceVersion": self.metadata.resource_version,
            },
            "status": {
                "conditions": [{
                    "type": "Ready",
                    "status": "False",
                    "lastTransitionTime": Time(Timestamp::now()),
                }],
            },
        })
    }

    fn reference(&self) -> ObjectReference {
        ObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some("Pod".to_owned()),
            name: self.metadata.name.clone(),
            namespace: self.metadata.namespace.clone(),
            uid: self.metadata.uid.clone(),
            ..ObjectReference::default()
        }
    }
}
