//! From a pod's object to the [`Traits`] that the pod controller's rule reads, and from its DaemonSet's to whether
//! it is outdated. The aggregator and `impact` decode pods into types of their own, and share these definitions.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use swimlet_kube_logic::{Owner, Traits};

use super::node::WAIT_FOR_NODE_ANNOTATION;
use super::pod_selectors::{PodSelectors, waits_for_node};
use crate::heartbeats::AGENTS;

/// A DaemonSet's annotation that counts the changes of its template, and the label that copies it to its pods.
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";
const POD_TEMPLATE_GENERATION: &str = "pod-template-generation";

type Map = BTreeMap<String, String>;

/// The parts of a pod that decide whether it may leave early.
#[derive(Clone, Copy, Debug)]
pub struct PodParts<'a> {
    /// Its labels.
    pub labels: &'a Map,
    /// Its annotations.
    pub annotations: &'a Map,
    /// The reference to its controller.
    pub controller: Option<&'a OwnerReference>,
    /// Its `priorityClassName`, which may be empty.
    pub priority_class: &'a str,
    /// Whether it has a volume claim or a generic ephemeral volume.
    pub has_claim: bool,
    /// Whether it has a readiness gate.
    pub has_gate: bool,
}

/// Which pods a DaemonSet's controller would delete once they are not Ready.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rollout {
    /// None: its strategy is `OnDelete`, or its status shows no outdated pod.
    Idle,
    /// Those of another template generation than this one, or all if that is unknown.
    Replacing(Option<String>),
}

impl PodParts<'_> {
    /// Returns the pod's own conditions for leaving early.
    #[must_use]
    pub fn traits(self, selectors: &PodSelectors) -> Traits {
        let is_annotated = self.annotations.contains_key(WAIT_FOR_NODE_ANNOTATION);
        let mut agent_labels = AGENTS.split(',').filter_map(|label| label.split_once('='));
        // Other groups have kinds of the same names, such as OpenKruise's DaemonSet.
        let owner = self.controller.map(|owner| {
            let group = owner.api_version.split_once('/').map_or("", |it| it.0);
            (group, owner.kind.as_str())
        });
        Traits {
            waits_for_node: is_annotated.then(|| waits_for_node(self.annotations)),
            owner: match owner {
                Some(("apps", "ReplicaSet") | ("", "ReplicationController")) => Owner::ReplicaSet,
                Some(("apps", "DaemonSet")) => Owner::DaemonSet,
                _ => Owner::Other,
            },
            is_selected: selectors.delays_node(self.labels, self.annotations),
            is_agent: agent_labels
                .all(|(key, value)| self.labels.get(key).is_some_and(|it| it == value)),
            is_node_critical: self.priority_class == "system-node-critical",
            has_claim: self.has_claim,
            has_gate: self.has_gate,
        }
    }
}

impl Rollout {
    /// Reads a DaemonSet. After a rollback, pods of an earlier generation have the current template too, so the
    /// status has the last word. Its counts leave out the pods on nodes that should run none.
    #[must_use]
    pub fn of(set: &DaemonSet) -> Self {
        let strategy = (set.spec.as_ref()).and_then(|spec| spec.update_strategy.as_ref());
        let is_manual = strategy.is_some_and(|it| it.type_.as_deref() == Some("OnDelete"));
        let is_finished = set.status.as_ref().is_some_and(|status| {
            status.observed_generation == set.metadata.generation
                && status.updated_number_scheduled == Some(status.current_number_scheduled)
                && status.number_misscheduled == 0
        });
        if is_manual || is_finished {
            return Self::Idle;
        }
        let annotations = set.metadata.annotations.as_ref();
        Self::Replacing(annotations.and_then(|all| all.get(TEMPLATE_GENERATION).cloned()))
    }

    /// Returns whether the controller would delete the pod with these labels.
    #[must_use]
    pub fn replaces(&self, labels: &Map) -> bool {
        match self {
            Self::Idle => false,
            Self::Replacing(current) => {
                current.is_none() || labels.get(POD_TEMPLATE_GENERATION) != current.as_ref()
            }
        }
    }
}

#[cfg(test)]
mod tests;
