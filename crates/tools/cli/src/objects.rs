//! Pods and Nodes with only the fields that `doctor` and `impact` use, which decode faster.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    NodeAddress, NodeAffinity, NodeSelector, NodeSelectorRequirement,
    PersistentVolumeClaimVolumeSource, PodReadinessGate, Taint, Toleration,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use serde::Deserialize;
use serde::de::IgnoredAny;
use swimlet_kube_io::{PodParts, is_being_removed};

pub(crate) use swimlet_kube_io::ZONE_LABEL;

pub(crate) const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
/// The shortest toleration that is safe: the taint can outlast a 30 s outage by 25 s.
pub(crate) const TOLERATION_MIN_S: u64 = 60;

pub(crate) type Labels = BTreeMap<String, String>;
pub(crate) type Pod = Object<PodSpec>;
pub(crate) type Node = Object<NodeSpec>;

#[derive(Deserialize)]
pub(crate) struct Object<Spec> {
    pub(crate) metadata: Metadata,
    #[serde(default)]
    pub(crate) spec: Spec,
    #[serde(default)]
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Metadata {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) generate_name: Option<String>,
    pub(crate) labels: Labels,
    pub(crate) annotations: Labels,
    pub(crate) owner_references: Vec<OwnerReference>,
    deletion_timestamp: Option<String>,
    managed_fields: Vec<FieldManager>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct FieldManager {
    #[serde(rename = "fieldsV1")]
    fields: ManagedFields,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ManagedFields {
    #[serde(rename = "f:spec")]
    spec: ManagedSpec,
}

#[derive(Default, Deserialize)]
struct ManagedSpec {
    #[serde(rename = "f:nodeName")]
    node_name: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PodSpec {
    pub(crate) node_name: String,
    pub(crate) node_selector: Labels,
    pub(crate) affinity: Affinity,
    pub(crate) tolerations: Vec<Toleration>,
    pub(crate) volumes: Vec<Volume>,
    containers: Vec<Container>,
    init_containers: Vec<Container>,
    priority_class_name: String,
    readiness_gates: Vec<PodReadinessGate>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Container {
    ports: Vec<Port>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Port {
    name: Option<String>,
    host_port: Option<i32>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Affinity {
    pub(crate) node_affinity: NodeAffinity,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Volume {
    pub(crate) persistent_volume_claim: Option<PersistentVolumeClaimVolumeSource>,
    ephemeral: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct NodeSpec {
    pub(crate) unschedulable: bool,
    #[serde(rename = "providerID")]
    pub(crate) provider_id: String,
    taints: Vec<Taint>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    phase: String,
    conditions: Vec<Condition>,
    addresses: Vec<NodeAddress>,
    node_info: NodeInfo,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct NodeInfo {
    kubelet_version: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Condition {
    r#type: String,
    status: String,
}

impl<Spec> Object<Spec> {
    pub(crate) fn phase(&self) -> &str {
        &self.status.phase
    }

    /// Whether it is Ready and not being deleted.
    pub(crate) fn is_ready(&self) -> bool {
        let is_ready =
            |condition: &Condition| condition.r#type == "Ready" && condition.status == "True";
        self.metadata.deletion_timestamp.is_none() && self.status.conditions.iter().any(is_ready)
    }
}

impl Metadata {
    /// Returns a label's value, which is empty if the label is missing.
    pub(crate) fn label(&self, key: &str) -> &str {
        self.labels.get(key).map_or("", String::as_str)
    }

    pub(crate) fn controller(&self) -> Option<&OwnerReference> {
        let mut owners = self.owner_references.iter();
        owners.find(|owner| owner.controller == Some(true))
    }

    pub(crate) fn has_labels(&self, wanted: &[(String, String)]) -> bool {
        wanted
            .iter()
            .all(|(key, value)| self.labels.get(key) == Some(value))
    }
}

impl Pod {
    /// Returns what the aggregators' rule for replicas reads.
    pub(crate) fn parts(&self) -> PodParts<'_> {
        let Self { metadata, spec, .. } = self;
        let is_claim = |volume: &Volume| {
            volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some()
        };
        PodParts {
            labels: &metadata.labels,
            annotations: &metadata.annotations,
            controller: metadata.controller(),
            priority_class: &spec.priority_class_name,
            has_claim: spec.volumes.iter().any(is_claim),
            has_gate: !spec.readiness_gates.is_empty(),
        }
    }

    /// Whether it was created with `nodeName`. The scheduler's binding gives that field no manager.
    pub(crate) fn names_its_node(&self) -> bool {
        let mut managers = self.metadata.managed_fields.iter();
        managers.any(|manager| manager.fields.spec.node_name.is_some())
    }
}

impl PodSpec {
    /// How long after the taint `unreachable:NoExecute` the pod is evicted; `None` if never. As in the
    /// taint eviction controller, the first matching toleration decides, and none means at once.
    pub(crate) fn evicted_after_s(&self) -> Option<u64> {
        let first = self.toleration(UNREACHABLE, "", "NoExecute");
        let seconds = first.map_or(Some(0), |toleration| toleration.toleration_seconds);
        seconds.map(|seconds| seconds.max(0).unsigned_abs())
    }

    pub(crate) fn has_port(&self, name: &str) -> bool {
        self.ports().any(|port| port.name.as_deref() == Some(name))
    }

    pub(crate) fn host_ports(&self) -> impl Iterator<Item = i32> {
        self.ports().filter_map(|port| port.host_port)
    }

    fn ports(&self) -> impl Iterator<Item = &Port> {
        let containers = self.containers.iter().chain(&self.init_containers);
        containers.flat_map(|container| &container.ports)
    }

    /// Returns the first toleration that matches a taint.
    pub(crate) fn toleration(&self, key: &str, value: &str, effect: &str) -> Option<&Toleration> {
        let allows = |field: &Option<String>, value: &str| {
            field
                .as_ref()
                .is_none_or(|field| field.is_empty() || field == value)
        };
        self.tolerations.iter().find(|toleration| {
            let value_matches = toleration.operator.as_deref() == Some("Exists")
                || (allows(&toleration.operator, "Equal")
                    && toleration.value.as_deref().unwrap_or("") == value);
            allows(&toleration.key, key) && allows(&toleration.effect, effect) && value_matches
        })
    }
}

impl Node {
    /// Whether it is cordoned or being removed.
    pub(crate) fn is_draining(&self) -> bool {
        let taints = self.spec.taints.iter().map(|taint| taint.key.as_str());
        self.spec.unschedulable
            || self.metadata.deletion_timestamp.is_some()
            || is_being_removed(&ObjectMeta::default(), taints)
    }

    /// Whether its kubelet is known to be older than 1.34, and so answers no heartbeat request.
    pub(crate) fn has_old_kubelet(&self) -> bool {
        let version = self.status.node_info.kubelet_version.strip_prefix("v1.");
        let minor = version.and_then(|rest| rest.split('.').next()?.parse::<u32>().ok());
        minor.is_some_and(|minor| minor < 34)
    }

    /// Whether `host` is one of the Node's IP addresses or host names.
    pub(crate) fn has_address(&self, host: &str) -> bool {
        let addresses = &self.status.addresses;
        addresses.iter().any(|entry| entry.address == host)
    }

    /// Whether the Node satisfies a required node affinity.
    pub(crate) fn matches(&self, affinity: &NodeSelector) -> bool {
        affinity.node_selector_terms.iter().any(|term| {
            let mut labels = term.match_expressions.iter().flatten();
            // The name is the only field that Kubernetes supports.
            let mut fields = term.match_fields.iter().flatten();
            labels.all(|requirement| {
                satisfies(self.metadata.labels.get(&requirement.key), requirement)
            }) && fields.all(|requirement| satisfies(Some(&self.metadata.name), requirement))
        })
    }
}

fn satisfies(value: Option<&String>, requirement: &NodeSelectorRequirement) -> bool {
    let values = requirement.values.as_deref().unwrap_or_default();
    let number = |text: Option<&String>| text?.parse::<i64>().ok();
    let numbers = || number(value).zip(number(values.first()));
    match requirement.operator.as_str() {
        "In" => value.is_some_and(|value| values.contains(value)),
        "NotIn" => value.is_none_or(|value| !values.contains(value)),
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => numbers().is_some_and(|(value, bound)| value > bound),
        "Lt" => numbers().is_some_and(|(value, bound)| value < bound),
        _ => false,
    }
}
