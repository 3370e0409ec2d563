//! Reads the facts that a Node's deletion depends on, reserves the deletion, and deletes the Node.

use jiff::Timestamp;
use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SelfSubjectAccessReview, SelfSubjectAccessReviewSpec,
};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Api, ResourceExt};
use serde_json::json;
use swimlet_fence::{Deletion, Reservation};
use swimlet_kube_io::{Fault, timed};
use swimlet_policy::{NodeFence, NodeLivenessPolicy, Phase};

use crate::{CALL_TIMEOUT, Context};

/// Returns the policy's deletion settings, and how far the deletion of this Node has got.
pub(crate) fn facts(
    node: &Node,
    node_fence: Option<&NodeFence>,
    policy: Option<&NodeLivenessPolicy>,
    permitted: bool,
) -> Deletion {
    let fencing = policy.and_then(|policy| policy.spec.fencing.as_ref());
    let status = node_fence.and_then(|node_fence| node_fence.status.as_ref());
    let released = status.filter(|status| status.phase == Phase::Released);
    let released_at = released.and_then(|status| status.phase_time.as_ref());
    let fencing_status = policy.and_then(|policy| policy.status.as_ref()?.fencing.as_ref());
    let last = fencing_status.and_then(|fencing| fencing.last_node_deletion.as_ref());
    Deletion {
        after_s: fencing.and_then(|fencing| fencing.delete_node_after_seconds.map(i64::from)),
        interval_s: fencing.map_or(0, |fencing| fencing.delete_node_interval_seconds.into()),
        released_for_s: released_at.map_or(0, |since| {
            Timestamp::now().duration_since(since.0).as_secs()
        }),
        permitted,
        has_begun: node.metadata.deletion_timestamp.is_some(),
        last: last.map(|deletion| Reservation {
            time: deletion.time.0.as_second(),
            of_this_node: Some(&deletion.node_uid) == node.metadata.uid.as_ref(),
        }),
    }
}

/// Returns whether a policy deletes Nodes, and the API server says that the fencer may not. If it
/// does not answer, the deletion itself reports the error.
pub(crate) async fn is_forbidden(context: &Context, policies: &[NodeLivenessPolicy]) -> bool {
    let mut settings = policies
        .iter()
        .filter_map(|policy| policy.spec.fencing.as_ref());
    if settings.all(|fencing| fencing.delete_node_after_seconds.is_none()) {
        return false;
    }
    let review = SelfSubjectAccessReview {
        spec: SelfSubjectAccessReviewSpec {
            resource_attributes: Some(ResourceAttributes {
                verb: Some("delete".to_owned()),
                resource: Some("nodes".to_owned()),
                ..ResourceAttributes::default()
            }),
            non_resource_attributes: None,
        },
        ..SelfSubjectAccessReview::default()
    };
    let (api, params) = (Api::all(context.client.clone()), PostParams::default());
    let response = timed(CALL_TIMEOUT, api.create(&params, &review)).await;
    response.is_ok_and(|review| review.status.is_some_and(|status| !status.allowed))
}

/// Records the deletion in the policy. Fails with a conflict if the policy has changed.
pub(crate) async fn reserve(
    context: &Context,
    node: &Node,
    policy: Option<&NodeLivenessPolicy>,
) -> Result<(), Fault> {
    let policy = policy.ok_or(Fault::NotFound)?;
    let time = Time(Timestamp::now());
    let deletion = json!({"node": node.name_any(), "nodeUID": node.uid(), "time": time});
    let patch = Patch::Merge(json!({
        "metadata": {"uid": policy.uid(), "resourceVersion": policy.resource_version()},
        "status": {"fencing": {"lastNodeDeletion": deletion}},
    }));
    let api = Api::<NodeLivenessPolicy>::all(context.client.clone());
    let (name, params) = (policy.name_any(), PatchParams::default());
    let patched = timed(CALL_TIMEOUT, api.patch_status(&name, &params, &patch));
    patched.await.map(drop)
}

/// Deletes the Node by UID. Fails with a conflict if it has changed.
pub(crate) async fn delete(context: &Context, node: &Node) -> Result<(), Fault> {
    let params = DeleteParams::default().preconditions(Preconditions {
        uid: node.uid(),
        resource_version: node.resource_version(),
    });
    let nodes = Api::<Node>::all(context.client.clone());
    timed(CALL_TIMEOUT, nodes.delete(&node.name_any(), &params))
        .await
        .map(drop)
}
