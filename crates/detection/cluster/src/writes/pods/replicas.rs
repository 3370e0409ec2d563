//! Which pods are *replicas*, and so leave their Services before their Node is marked.
//!
//! A restore must undo all that their mark has caused. That rules out these pods:
//!
//! | pod | what its mark can cause |
//! | --- | --- |
//! | of a StatefulSet or an operator, or with a volume claim | a failover, which can lose writes |
//! | with a readiness gate | a load balancer deregisters it for minutes |
//! | its workload's last | its Service refuses connections that would have succeeded late |
//! | an outdated one of a DaemonSet | its controller deletes it, whatever `maxUnavailable` says |
//! | swimlet's agent | it carries the heartbeat requests that may refute the failure |

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::DaemonSetStatus;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use crate::connection::access::Access;
use crate::heartbeats::AGENTS;
use crate::objects::pod_selectors::{PodSelectors, is_exempt};

/// A DaemonSet's annotation that counts the changes of its template, and the label that copies it to its pods.
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";
const POD_TEMPLATE_GENERATION: &str = "pod-template-generation";

/// When a failed node's pod leaves its Services.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Leaves<'a> {
    /// When its Node is marked.
    WithNode,
    /// Before that, because its annotation says so.
    Early,
    /// Before that, if this workload keeps a Ready pod on a host without an open case. A DaemonSet's pod must
    /// also be [up to date](is_up_to_date).
    IfReplicated(WorkloadKind, &'a OwnerReference),
}

/// A controller whose pods are interchangeable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkloadKind {
    /// Usually that of a Deployment.
    ReplicaSet,
    /// The ReplicaSet's predecessor.
    ReplicationController,
    /// One pod on each node.
    DaemonSet,
}

impl WorkloadKind {
    const ALL: [Self; 3] = [
        Self::ReplicaSet,
        Self::ReplicationController,
        Self::DaemonSet,
    ];

    /// Returns its API group, its kind and its resource.
    pub(super) const fn names(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::ReplicaSet => ("apps", "ReplicaSet", "replicasets"),
            Self::ReplicationController => ("", "ReplicationController", "replicationcontrollers"),
            Self::DaemonSet => ("apps", "DaemonSet", "daemonsets"),
        }
    }

    /// Other groups have kinds of the same names, such as OpenKruise's DaemonSet.
    fn of(owner: &OwnerReference) -> Option<Self> {
        let group = owner.api_version.split_once('/').map_or("", |it| it.0);
        Self::ALL.into_iter().find(|kind| {
            let names = kind.names();
            (names.0, names.1) == (group, owner.kind.as_str())
        })
    }
}

/// Returns the permissions to read workloads. Without them, every pod waits for its Node.
#[must_use]
pub fn needed_permissions() -> Vec<Access> {
    let access = |(group, _, resource)| Access {
        verb: "get",
        group,
        resource,
        subresource: "",
        namespace: None,
        name: None,
    };
    WorkloadKind::ALL
        .map(WorkloadKind::names)
        .map(access)
        .into()
}

/// Returns when a pod leaves, as far as the pod itself decides that. A generic ephemeral volume is a claim too.
#[must_use]
pub fn leaves<'a>(
    pod: &'a ObjectMeta,
    has_claim_or_gate: bool,
    selectors: &PodSelectors,
) -> Leaves<'a> {
    let none = BTreeMap::new();
    let labels = pod.labels.as_ref().unwrap_or(&none);
    let annotations = pod.annotations.as_ref().unwrap_or(&none);
    if is_exempt(annotations) {
        return Leaves::Early;
    }
    let is_agent = (AGENTS.split(',').filter_map(|label| label.split_once('=')))
        .all(|(key, value)| labels.get(key).is_some_and(|own| own == value));
    if has_claim_or_gate || is_agent || selectors.waits(labels, annotations) {
        return Leaves::WithNode;
    }
    let workload = controller(pod).and_then(|owner| Some((WorkloadKind::of(owner)?, owner)));
    workload.map_or(Leaves::WithNode, |(kind, owner)| {
        Leaves::IfReplicated(kind, owner)
    })
}

pub(super) fn controller(pod: &ObjectMeta) -> Option<&OwnerReference> {
    let mut owners = pod.owner_references.iter().flatten();
    owners.find(|owner| owner.controller == Some(true))
}

/// Returns whether a DaemonSet's pod has its current template. After a rollback, pods of an earlier generation
/// have it too, so those count once the status has no outdated pod.
#[must_use]
pub fn is_up_to_date(pod: &ObjectMeta, set: &ObjectMeta, status: &DaemonSetStatus) -> bool {
    let own = (pod.labels.as_ref()).and_then(|labels| labels.get(POD_TEMPLATE_GENERATION));
    let current = (set.annotations.as_ref()).and_then(|all| all.get(TEMPLATE_GENERATION));
    let is_rolled_out = status.observed_generation == set.generation
        && status.updated_number_scheduled == Some(status.current_number_scheduled);
    (own.is_some() && own == current) || is_rolled_out
}

#[cfg(test)]
mod tests;
