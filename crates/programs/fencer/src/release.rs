//! Sets and removes the `out-of-service` taint, and releases a node's pods.
//!
//! The taint has the effect `NoSchedule`. With `NoExecute`, the taint eviction controller deletes
//! pods by name, and so hits a StatefulSet's replacement. Volumes are detached for either effect.

use futures::{StreamExt, stream};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod, PodCondition, Taint, Toleration};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, Preconditions};
use kube::{Api, ResourceExt};
use serde_json::json;
use swimlet_fence::{TAINT_EFFECT, TAINT_KEY, TAINT_VALUE, is_fencer_taint};
use swimlet_kube_io::{Fault, timed};

use crate::{CALL_TIMEOUT, Context};

pub(crate) const SHUTDOWN_TAINT: &str = "node.cloudprovider.kubernetes.io/shutdown";
/// The reason of the `DisruptionTarget` condition on a released pod.
const POD_REASON: &str = "DeletionByNodeFence";
/// How many pods are released at once. The API server's write throughput does not grow beyond this.
const PODS_AT_ONCE: usize = 16;
/// How many remaining pods a message names. It has to fit a line or two.
const PODS_NAMED_MAX: usize = 3;

pub(crate) fn taints(node: &Node) -> impl Iterator<Item = &Taint> {
    node.spec
        .iter()
        .flat_map(|spec| spec.taints.iter().flatten())
}

fn is_ours(taint: &Taint) -> bool {
    is_fencer_taint(&taint.key, taint.value.as_deref(), &taint.effect)
}

pub(crate) fn taint(node: &Node) -> swimlet_fence::Taint {
    swimlet_fence::Taint {
        ours: taints(node).any(is_ours),
        foreign: taints(node).any(|taint| taint.key == TAINT_KEY && !is_ours(taint)),
    }
}

pub(crate) fn has_shutdown_taint(node: &Node) -> bool {
    taints(node).any(|taint| taint.key == SHUTDOWN_TAINT)
}

fn patch_params() -> PatchParams {
    PatchParams {
        field_manager: Some("swimlet-fencer".to_owned()),
        ..PatchParams::default()
    }
}

/// Adds or removes the fencer's taint. Fails with a conflict if the Node has changed.
pub(crate) async fn set_taint(context: &Context, node: &Node, present: bool) -> Result<(), Fault> {
    let mut taints: Vec<_> = taints(node)
        .filter(|taint| !is_ours(taint))
        .cloned()
        .collect();
    taints.extend(present.then(|| Taint {
        key: TAINT_KEY.to_owned(),
        value: Some(TAINT_VALUE.to_owned()),
        effect: TAINT_EFFECT.to_owned(),
        time_added: None,
    }));
    let patch = Patch::Merge(json!({
        "metadata": {"uid": node.uid(), "resourceVersion": node.resource_version()},
        "spec": {"taints": taints},
    }));
    let nodes = Api::<Node>::all(context.client.clone());
    timed(
        CALL_TIMEOUT,
        nodes.patch(&node.name_any(), &patch_params(), &patch),
    )
    .await
    .map(drop)
}

/// Returns the node's pods that are still to be released, and the names of those that tolerate the
/// taint and stay. Pods of DaemonSets are named last, because they are expected to stay.
pub(crate) async fn pods(context: &Context, node: &str) -> Result<(Vec<Pod>, Vec<String>), Fault> {
    let pods = Api::<Pod>::all(context.client.clone());
    let on_node = ListParams::default().fields(&format!("spec.nodeName={node}"));
    let mut pods = timed(CALL_TIMEOUT, pods.list(&on_node)).await?.items;
    pods.sort_by_key(is_daemon);
    let tolerating = pods
        .iter()
        .filter(|pod| tolerates_taint(pod) && !has_ended(pod));
    let name = |pod: &Pod| format!("{}/{}", pod.namespace().unwrap_or_default(), pod.name_any());
    let tolerating = tolerating.map(name).collect();
    pods.retain(needs_release);
    Ok((pods, tolerating))
}

pub(crate) fn is_daemon(pod: &Pod) -> bool {
    let mut owners = pod.owner_references().iter();
    owners.any(|owner| owner.kind == "DaemonSet")
}

/// Names the first pods that stay, for a fence's message; `None` if none does.
pub(crate) fn describe_remaining(pods: &[String]) -> Option<String> {
    let (named, others) = pods.split_at(pods.len().min(PODS_NAMED_MAX));
    let more = match others.len() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let names = named.join(", ");
    (!pods.is_empty()).then(|| format!("pods that tolerate the taint stay: {names}{more}"))
}

fn conditions(pod: &Pod) -> impl Iterator<Item = &PodCondition> {
    pod.status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten())
}

fn has_ended(pod: &Pod) -> bool {
    let phase = pod
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref());
    matches!(phase, Some("Failed" | "Succeeded"))
}

/// Matches tolerations as the scheduler does. The replacement of such a pod could land on the same node.
fn tolerates_taint(pod: &Pod) -> bool {
    let matches = |toleration: &Toleration| {
        let equals =
            |field: &Option<String>, wanted: &str| field.as_deref().unwrap_or_default() == wanted;
        let (key, effect) = (&toleration.key, &toleration.effect);
        (equals(key, "") || equals(key, TAINT_KEY))
            && (equals(effect, "") || equals(effect, TAINT_EFFECT))
            && (equals(&toleration.operator, "Exists") || equals(&toleration.value, TAINT_VALUE))
    };
    let mut tolerations = pod
        .spec
        .iter()
        .flat_map(|spec| spec.tolerations.iter().flatten());
    tolerations.any(matches)
}

/// Returns whether the fencer must delete the pod, so that its workload can continue elsewhere.
fn needs_release(pod: &Pod) -> bool {
    let is_mirror = pod
        .annotations()
        .contains_key("kubernetes.io/config.mirror");
    // A pod without conditions was created with a nodeName, and no kubelet has seen it. It may be a
    // replacement, and its own replacement would come to this node again.
    if is_mirror || tolerates_taint(pod) || conditions(pod).next().is_none() {
        return false;
    }
    if !has_ended(pod) {
        return true;
    }
    // A pod that ended by itself stays as a record, unless its deletion waits for the kubelet.
    match pod.metadata.deletion_grace_period_seconds {
        Some(seconds) => seconds > 0,
        None => conditions(pod).any(|condition| condition.reason.as_deref() == Some(POD_REASON)),
    }
}

/// Releases the pods. One failure does not stop the others.
pub(crate) async fn release(context: &Context, pods: &[Pod]) -> Result<(), Fault> {
    let releases: Vec<_> = pods.iter().map(|pod| release_pod(context, pod)).collect();
    let results: Vec<_> = stream::iter(releases)
        .buffer_unordered(PODS_AT_ONCE)
        .collect()
        .await;
    // A conflict means that the name has a new UID: the pod's own controller was faster.
    let is_failure = |result: &Result<(), Fault>| {
        !matches!(result, Ok(()) | Err(Fault::NotFound | Fault::Conflict))
    };
    results.into_iter().find(is_failure).unwrap_or(Ok(()))
}

/// Does what the pod garbage collector would do up to 20 s later. A Job needs the terminal phase.
async fn release_pod(context: &Context, pod: &Pod) -> Result<(), Fault> {
    let api = Api::<Pod>::namespaced(context.client.clone(), &pod.namespace().unwrap_or_default());
    let name = pod.name_any();
    if !has_ended(pod) {
        let patch = Patch::Strategic(json!({
            "metadata": {"uid": pod.uid(), "resourceVersion": pod.resource_version()},
            "status": {"phase": "Failed", "conditions": [{
                "type": "DisruptionTarget",
                "status": "True",
                "reason": POD_REASON,
                "message": "swimlet fenced the node: its machine is off",
                "lastTransitionTime": Time(Timestamp::now()),
            }]},
        }));
        timed(
            CALL_TIMEOUT,
            api.patch_status(&name, &patch_params(), &patch),
        )
        .await?;
    }
    let same_uid = Preconditions {
        uid: pod.uid(),
        resource_version: None,
    };
    let immediately = DeleteParams::default()
        .grace_period(0)
        .preconditions(same_uid);
    timed(CALL_TIMEOUT, api.delete(&name, &immediately))
        .await
        .map(drop)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn only_pods_that_block_a_workload_are_released() {
        let released = |metadata: Value, toleration: Value, phase: &str, reason: Option<&str>| {
            let conditions =
                reason.map(|reason| [json!({"type": "", "status": "", "reason": reason})]);
            let pod = json!({
                "metadata": metadata,
                "spec": {"containers": [], "tolerations": [toleration]},
                "status": {"phase": phase, "conditions": conditions},
            });
            needs_release(&serde_json::from_value(pod).unwrap())
        };
        let usual = || json!({"key": "node.kubernetes.io/unreachable", "operator": "Exists"});
        let grace = |seconds| json!({"deletionGracePeriodSeconds": seconds});
        let mirror = json!({"annotations": {"kubernetes.io/config.mirror": ""}});
        assert!(released(json!({}), usual(), "Running", Some("")));
        assert!(released(json!({}), usual(), "Pending", Some("")));
        assert!(released(grace(0), usual(), "Running", Some("")));
        assert!(released(grace(30), usual(), "Failed", Some("")));
        assert!(released(json!({}), usual(), "Failed", Some(POD_REASON)));
        assert!(!released(grace(0), usual(), "Failed", Some(POD_REASON)));
        assert!(!released(json!({}), usual(), "Succeeded", Some("")));
        assert!(!released(json!({}), usual(), "Pending", None));
        assert!(!released(mirror, usual(), "Running", Some("")));
        for (toleration, stays) in [
            (json!({"operator": "Exists"}), true),
            (json!({"operator": "Exists", "effect": "NoSchedule"}), true),
            (json!({"operator": "Exists", "key": TAINT_KEY}), true),
            (json!({"key": TAINT_KEY, "value": TAINT_VALUE}), true),
            (
                json!({"operator": "Exists", "effect": "PreferNoSchedule"}),
                false,
            ),
            (json!({"operator": "Exists", "effect": "NoExecute"}), false),
            (json!({"key": TAINT_KEY, "value": "nodeshutdown"}), false),
        ] {
            let is_released = released(json!({}), toleration.clone(), "Running", Some(""));
            assert_eq!(is_released, !stays, "{toleration}");
        }
    }
}
