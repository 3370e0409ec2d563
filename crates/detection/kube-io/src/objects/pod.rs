//! The fields of a failed node's pod that swimlet decodes.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{OwnerReference, Time};
use serde::Deserialize;
use serde::de::IgnoredAny;
use swimlet_kube_logic::{Pod, PodFacts, PodName, PodSource, Readiness};

use super::node::readable_time;
use super::pod_selectors::PodSelectors;
use super::pod_traits::PodParts;
use crate::FIELD_MANAGER;

/// A pod with the fields that are used.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct PodView {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    namespace: String,
    name: String,
    uid: String,
    resource_version: String,
    deletion_timestamp: Option<IgnoredAny>,
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
    owner_references: Vec<OwnerReference>,
    managed_fields: Vec<Manager>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Manager {
    manager: String,
    fields_v1: Option<Fields>,
}

/// The levels of a set of managed fields that lead to the Ready condition's status.
#[derive(Debug, Deserialize)]
struct Fields {
    #[serde(rename = "f:status")]
    status: Option<Box<Self>>,
    #[serde(rename = "f:conditions")]
    conditions: Option<Box<Self>>,
    #[serde(rename = r#"k:{"type":"Ready"}"#)]
    ready: Option<Box<Self>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    node_name: String,
    priority_class_name: String,
    volumes: Vec<Volume>,
    readiness_gates: Vec<Gate>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Volume {
    persistent_volume_claim: Option<IgnoredAny>,
    ephemeral: Option<IgnoredAny>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Gate {
    condition_type: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Status {
    phase: String,
    conditions: Vec<Condition>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Condition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
    reason: String,
    #[serde(deserialize_with = "readable_time")]
    last_transition_time: Option<Time>,
}

impl PodView {
    pub(crate) fn uid(&self) -> &str {
        &self.metadata.uid
    }

    pub(crate) fn node_name(&self) -> &str {
        &self.spec.node_name
    }

    pub(crate) fn resource_version(&self) -> &str {
        &self.metadata.resource_version
    }

    /// Follows `isOwnMark` and `isHealthy` of the admission policy `swimlet-pods`.
    pub(crate) fn readiness(&self) -> Readiness {
        let Some(ready) = self.condition("Ready") else {
            return Readiness::NotReady;
        };
        if ready.status != "False" {
            return match self.condition("ContainersReady") {
                Some(containers) if containers.status == "False" => Readiness::Outdated,
                _ => Readiness::Ready,
            };
        }
        let owns_status = |manager: &Manager| {
            let status = manager.fields_v1.as_ref().and_then(|it| it.status.as_ref());
            let ready = status.and_then(|status| status.conditions.as_ref()?.ready.as_ref());
            manager.manager == FIELD_MANAGER && ready.is_some_and(|ready| ready.status.is_some())
        };
        let is_ours =
            ready.reason.is_empty() && self.metadata.managed_fields.iter().any(owns_status);
        let Some(marked_at) = ready.last_transition_time.as_ref().filter(|_| is_ours) else {
            return Readiness::NotReady;
        };
        let holds = |it: Option<&Condition>| it.is_some_and(|it| it.status == "True");
        Readiness::Marked {
            age: (Timestamp::now().duration_since(marked_at.0).try_into()).unwrap_or_default(),
            is_healthy: self.metadata.deletion_timestamp.is_none()
                && self.status.phase == "Running"
                && self.preconditions().all(holds),
        }
    }

    /// Returns the pod as the controller takes it.
    pub(crate) fn into_pod(self, selectors: &PodSelectors) -> Pod {
        let transitions = self.preconditions().flatten();
        let ready_since = transitions.flat_map(|it| &it.last_transition_time).max();
        let ready_since = ready_since.map(|time| time.0.to_string());
        // An eviction leaves the pod terminating, with the kubelet's last conditions.
        let containers = self.condition("ContainersReady");
        let was_serving =
            self.readiness().is_ready() || containers.is_some_and(|it| it.status == "True");
        let ending = self
            .condition("DisruptionTarget")
            .filter(|it| it.reason == "TerminationByKubelet");
        let ended_at = ending.and_then(|it| Some(it.last_transition_time.as_ref()?.0.as_second()));
        let (readiness, metadata, spec) = (self.readiness(), self.metadata, self.spec);
        let mut owners = metadata.owner_references.iter();
        let controller = owners.find(|owner| owner.controller == Some(true));
        let is_claim = |it: &Volume| it.persistent_volume_claim.or(it.ephemeral).is_some();
        let parts = PodParts {
            labels: &metadata.labels,
            annotations: &metadata.annotations,
            controller,
            priority_class: &spec.priority_class_name,
            has_claim: spec.volumes.iter().any(is_claim),
            has_gate: !spec.readiness_gates.is_empty(),
        };
        Pod {
            facts: PodFacts {
                readiness,
                traits: parts.traits(selectors),
                context: None,
            },
            name: PodName {
                namespace: metadata.namespace,
                name: metadata.name,
            },
            source: PodSource {
                uid: metadata.uid,
                version: metadata.resource_version,
                labels: metadata.labels,
                owner: controller
                    .map(|owner| owner.name.clone())
                    .unwrap_or_default(),
                ready_since,
                was_serving,
                ended_at,
            },
        }
    }

    fn condition(&self, kind: &str) -> Option<&Condition> {
        self.status.conditions.iter().find(|it| it.kind == kind)
    }

    /// The conditions from which a kubelet computes Ready.
    fn preconditions(&self) -> impl Iterator<Item = Option<&Condition>> {
        let gates = self.spec.readiness_gates.iter();
        let kinds = gates.map(|gate| gate.condition_type.as_str());
        (kinds.chain(["ContainersReady"])).map(|kind| self.condition(kind))
    }
}

#[cfg(test)]
mod tests;
