//! Which Nodes belong to the control plane.

use std::collections::BTreeMap;

/// The labels of control-plane Nodes: kubeadm's current and former one, that of etcd members in k3s
/// and RKE2, and MicroK8s'. The admission policy `swimlet-fencer-node-deletions` has the same list.
pub const CONTROL_PLANE_LABELS: &[&str] = &[
    "node-role.kubernetes.io/control-plane",
    "node-role.kubernetes.io/master",
    "node-role.kubernetes.io/etcd",
    "node.kubernetes.io/microk8s-controlplane",
];

/// Returns whether a Node with these labels belongs to the control plane.
#[must_use]
pub fn is_control_plane(labels: &BTreeMap<String, String>) -> bool {
    CONTROL_PLANE_LABELS
        .iter()
        .any(|label| labels.contains_key(*label))
}
