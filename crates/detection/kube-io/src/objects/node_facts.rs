//! What a Node's labels, taints and messages mean.
//!
//! The aggregator, the fencer and the plugin each decode a Node into a type of their own, and share
//! these definitions so that they agree about it.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use swimlet_judge::Lifecycle;

/// The label that names a Node's zone.
pub const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// The conditions that `kubectl drain` can write, and can leave behind.
pub const DRAIN_CONDITIONS: [Lifecycle; 2] = [Lifecycle::DrainInProgress, Lifecycle::Drained];

/// The taints with which the cluster autoscaler and Karpenter begin to remove a node.
const REMOVAL_TAINTS: [&str; 2] = ["ToBeDeletedByClusterAutoscaler", "karpenter.sh/disrupted"];
/// The taints with which GKE and the AWS node termination handler announce that the cloud takes a machine back.
pub(crate) const RECLAIM_TAINTS: [&str; 3] = [
    "cloud.google.com/impending-node-termination",
    "aws-node-termination-handler/spot-itn",
    "aws-node-termination-handler/asg-lifecycle-termination",
];
/// One of the errors in a kubelet's `Ready=False` message during a graceful node shutdown.
const SHUTTING_DOWN: &str = "node is shutting down";

/// Returns whether a Node is being removed: it has a deletion timestamp, or an autoscaler's taint.
#[must_use]
pub fn is_being_removed<'a>(
    metadata: &ObjectMeta,
    mut taint_keys: impl Iterator<Item = &'a str>,
) -> bool {
    metadata.deletion_timestamp.is_some() || taint_keys.any(|key| REMOVAL_TAINTS.contains(&key))
}

/// Returns whether the message of a Ready condition reports a graceful node shutdown.
///
/// swimlet's mark repeats the kubelet's words, so the message is the kubelet's own only while the
/// status is `False`.
#[must_use]
pub fn reports_shutdown(ready_message: &str) -> bool {
    ready_message.contains(SHUTTING_DOWN)
}
