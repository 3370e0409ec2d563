//! The calls that restore the pods of one Node.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::{StreamExt, stream};
use jiff::{SignedDuration, Timestamp};
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use swimlet_policy::{NodeFence, NodeFenceStatus, Phase};
use tokio::time::Instant;

use super::mark::{CALL_TIMEOUT, PodView};
use super::{PODS_AT_ONCE, PodStats};
use crate::FIELD_MANAGER;
use crate::connection::fault::{self, Fault};
use crate::objects::node::NodeView;
use crate::writes::context::MarkContext;
use crate::writes::events::EventContent;
use swimlet_client::{MarkedPod, NODE_READ_AGE_MAX, Restore};

/// A fence that began to act this recently may belong to the same failure. A sign of life aborts it,
/// but cannot recall its command. The margin beyond the failure's 40 s is for the fencer's clock.
const FENCE_COUNTS_FOR: SignedDuration = SignedDuration::from_mins(5);

/// Restores the pods, and reports the end to the machine, the counters, the log and an Event.
pub(super) async fn run(context: Arc<MarkContext>, stats: Arc<PodStats>, mut restore: Restore) {
    let (restored, fault) = match check(&context, &mut restore).await {
        Ok(checked) => restore_pods(&context, &mut restore, checked).await,
        Err(fault) => (0, Some(fault)),
    };
    let node = &restore.node;
    if restored > 0 {
        tracing::info!(%node, pods = restored, "restored pods to Ready after a brief outage");
        stats.restored.fetch_add(restored as u64, Ordering::Relaxed);
        context.pod_marks.changes.push(node, true);
        context.events.node(node, EventContent::restored(restored));
    }
    match &fault {
        Some(error) if error.is_passing() => {
            tracing::warn!(%node, %error, "cannot restore all pods; retrying");
        }
        Some(error) => {
            tracing::warn!(
                %node,
                %error,
                "cannot restore all pods, so they wait for their kubelet; check the ClusterRole \
                 swimlet-restore and the admission policy swimlet-pods",
            );
            restore.pods.clear();
        }
        None => {}
    }
    let retry_after = fault.and_then(|fault| fault.retry_after());
    (context.pod_marks).update(|marks, now| marks.restore_ended(now, restore, retry_after));
}

/// Makes the live reads, and drops the pods that they rule out. Returns when the reads began.
async fn check(context: &MarkContext, restore: &mut Restore) -> Result<Instant, Fault> {
    let nodes: Api<NodeView> = Api::all(context.client.clone());
    let fences: Api<NodeFence> = Api::all(context.client.clone());
    let (name, began) = (restore.node.name.as_str(), Instant::now());
    let (view, fence) = tokio::join!(
        fault::timed(CALL_TIMEOUT, nodes.get(name)),
        fault::timed(CALL_TIMEOUT, fences.get(name)),
    );
    let (view, fence) = (if_found(view)?, if_found(fence)?);
    let fence = fence.and_then(|fence| fence.status);
    let is_fenced = fence.is_some_and(|fence| has_acted(&fence, Timestamp::now()));
    let is_allowed = |view: &NodeView| {
        let policy = context.store.resolve(view.labels());
        let mode = context.store.mode_of(policy.as_ref());
        let live = view.seen(&context.cluster);
        live.is_ok_and(|live| restore.is_allowed_by(&live, mode)) && !view.is_out_of_service()
    };
    let view = view.filter(|view| !is_fenced && is_allowed(view));
    let boot_id = view.map(|view| view.boot_id());
    (restore.pods).retain(|pod| boot_id.as_deref() == Some(pod.boot_id.as_str()));
    Ok(began)
}

/// A 404 also means that the CRD is not installed.
fn if_found<T>(read: Result<T, Fault>) -> Result<Option<T>, Fault> {
    match read {
        Err(Fault::NotFound) => Ok(None),
        read => read.map(Some),
    }
}

/// Returns whether the fence has issued a command or accepted a proof. It stores that before it acts.
fn has_acted(fence: &NodeFenceStatus, now: Timestamp) -> bool {
    use Phase::{Aborted, Admitted, Completed, Pending};
    let mut times = fence.start_times.iter().chain(&fence.power_off_time);
    !matches!(fence.phase, Pending | Admitted | Completed | Aborted)
        || times.any(|time| now.duration_since(time.0) < FENCE_COUNTS_FOR)
}

/// Returns how many pods were restored, and a fault. Leaves those that need another attempt.
async fn restore_pods(
    context: &MarkContext,
    restore: &mut Restore,
    checked: Instant,
) -> (usize, Option<Fault>) {
    let node = &restore.node;
    let attempt = |pod: MarkedPod| async move {
        let is_allowed = checked.elapsed() <= NODE_READ_AGE_MAX
            && context.query_pod_marks(|marks, now| marks.may_restore(now, node));
        let result = if is_allowed {
            Some(patch(context, &pod).await)
        } else {
            None
        };
        (pod, result)
    };
    let mut results = stream::iter(std::mem::take(&mut restore.pods))
        .map(attempt)
        .buffer_unordered(PODS_AT_ONCE);
    let (mut restored, mut failed) = (0, None);
    while let Some((pod, result)) = results.next().await {
        match result {
            None => restore.pods.push(pod),
            Some(Ok(())) => restored += 1,
            // The pod has changed since its mark, so its kubelet decides.
            Some(Err(Fault::Conflict | Fault::NotFound)) => {}
            // An overloaded server is needed for marks. The other pods are left to their kubelet.
            Some(Err(fault)) if fault.retry_after().is_some() => return (restored, Some(fault)),
            // A repeat is safe, because the precondition fails if the patch was applied.
            Some(Err(fault)) if fault.is_passing() => {
                restore.pods.push(pod);
                failed = Some(fault);
            }
            Some(Err(fault)) => failed = failed.or(Some(fault)),
        }
    }
    (restored, failed)
}

async fn patch(context: &MarkContext, pod: &MarkedPod) -> Result<(), Fault> {
    let pods: Api<PodView> = Api::namespaced(context.client.clone(), &pod.namespace);
    let patch = Patch::Strategic(json!({
        "metadata": {"resourceVersion": pod.version},
        "status": {
            "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": pod.ready_since}],
        },
    }));
    let params = PatchParams::apply(FIELD_MANAGER);
    let patched = fault::timed(CALL_TIMEOUT, pods.patch_status(&pod.name, &params, &patch));
    patched.await.map(drop)
}
