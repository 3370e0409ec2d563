//! The fields of a Node that swimlet decodes.
//!
//! A real Node has tens of kilobytes, mostly images, annotations and managed fields. Decoding only
//! what is used keeps it under 1 KB in memory.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference, Time};
use kube::Resource;
use serde::{Deserialize, Deserializer};
use swimlet_judge::{Lifecycle, NodeRef, NodeSeen, NodeUid, ReadyCondition, ReadyStatus, Verdict};
use swimlet_protocol::{ClusterId, MemberKey, Role, Zone};

use crate::objects::hold::{HOLD_ANNOTATION, Hold};
use crate::objects::node_facts::{RECLAIM_TAINTS, ZONE_LABEL, is_being_removed, reports_shutdown};
use crate::objects::policy::Labels;
use crate::watches::list_watch::Watched;

/// The label that, with the value `false`, declares that a Node runs no agent, where swimlet cannot
/// detect that itself.
pub const AGENT_LABEL: &str = "swimlet.dev/agent";
/// The annotation that defers a pod's mark until its Node is `Ready=Unknown`.
pub const WAIT_FOR_NODE_ANNOTATION: &str = "swimlet.dev/wait-for-node";

/// Labels of Nodes on which the agent DaemonSet does not run: virtual kubelets, Fargate and
/// Windows.
pub const AGENTLESS_LABELS: &[(&str, &str)] = &[
    (AGENT_LABEL, "false"),
    ("type", "virtual-kubelet"),
    ("eks.amazonaws.com/compute-type", "fargate"),
    ("kubernetes.io/os", "windows"),
];
/// The default taint of the `virtual-kubelet` project.
const AGENTLESS_TAINT: &str = "virtual-kubelet.io/provider";

/// The taint by which a fencer or an operator declares a machine off.
const OUT_OF_SERVICE_TAINT: &str = "node.kubernetes.io/out-of-service";

/// The build metadata that makes `kubeProxyVersion` a heartbeat request.
pub(crate) const REQUEST_BUILD: &str = "swimlet";

/// A Node with the fields that are used.
#[derive(Clone, Debug, Default, Deserialize, Resource)]
#[resource(inherit = Node)]
pub(crate) struct NodeView {
    #[serde(default, deserialize_with = "slim_metadata")]
    pub(crate) metadata: ObjectMeta,
    #[serde(default)]
    pub(crate) spec: SpecView,
    #[serde(default)]
    pub(crate) status: StatusView,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct SpecView {
    #[serde(default)]
    taints: Vec<TaintView>,
    #[serde(default)]
    unschedulable: bool,
}

#[derive(Clone, Debug, Deserialize)]
struct TaintView {
    key: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StatusView {
    #[serde(default)]
    addresses: Vec<AddressView>,
    #[serde(default)]
    conditions: Vec<ConditionView>,
    #[serde(default)]
    daemon_endpoints: EndpointsView,
    #[serde(default)]
    node_info: InfoView,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct InfoView {
    #[serde(rename = "bootID")]
    boot_id: String,
    kubelet_version: String,
    kube_proxy_version: String,
}

#[derive(Clone, Debug, Deserialize)]
struct AddressView {
    #[serde(rename = "type")]
    kind: String,
    address: String,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ConditionView {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    #[serde(default)]
    pub(crate) status: String,
    #[serde(default)]
    pub(crate) reason: String,
    #[serde(default)]
    pub(crate) message: String,
    #[serde(default, deserialize_with = "readable_time")]
    pub(crate) last_heartbeat_time: Option<Time>,
    #[serde(default, deserialize_with = "readable_time")]
    pub(crate) last_transition_time: Option<Time>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct EndpointsView {
    #[serde(default)]
    kubelet_endpoint: EndpointView,
}

#[derive(Clone, Debug, Default, Deserialize)]
struct EndpointView {
    #[serde(default, rename = "Port", deserialize_with = "readable_port")]
    port: u16,
}

/// A Node without a valid name or UID. The API server rejects those, so the server or a proxy is at
/// fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid Node {name:?} with UID {uid:?}: {why}")]
pub(crate) struct NodeError {
    name: String,
    uid: String,
    why: String,
}

impl NodeView {
    pub(crate) fn node_ref(&self) -> Result<NodeRef, NodeError> {
        let name = self.metadata.name.as_deref().unwrap_or_default();
        let uid = self.metadata.uid.as_deref().unwrap_or_default();
        let error = |why: String| NodeError {
            name: name.to_owned(),
            uid: uid.to_owned(),
            why,
        };
        if uid.is_empty() {
            return Err(error("it has no UID".to_owned()));
        }
        Ok(NodeRef {
            name: name.parse().map_err(|wrong| error(format!("{wrong}")))?,
            uid: NodeUid::from(uid),
        })
    }

    /// Returns the summary that the judge receives.
    pub(crate) fn seen(&self, cluster: &ClusterId) -> Result<NodeSeen, NodeError> {
        let node = self.node_ref()?;
        Ok(NodeSeen {
            key: MemberKey::of(cluster, Role::Agent, &node.name),
            // Every valid label value parses. Anything else counts as an unknown zone.
            zone: self.label(ZONE_LABEL).parse::<Zone>().unwrap_or_default(),
            addresses: self.addresses(),
            kubelet_port: self.status.daemon_endpoints.kubelet_endpoint.port,
            ready: self.ready().map(ConditionView::ready),
            hold: self.is_held(),
            cordoned: self.spec.unschedulable,
            deleting: is_being_removed(&self.metadata, self.taint_keys()),
            reclaimed: self.taint_keys().any(|key| RECLAIM_TAINTS.contains(&key)),
            lifecycle: self.lifecycle(),
            agentless: self.is_agentless(),
            node,
        })
    }

    pub(crate) fn ready(&self) -> Option<&ConditionView> {
        self.condition("Ready")
    }

    pub(crate) fn condition(&self, kind: &str) -> Option<&ConditionView> {
        let mut conditions = self.status.conditions.iter();
        conditions.find(|condition| condition.kind == kind)
    }

    /// Returns whether a hold is in effect now.
    pub(crate) fn is_held(&self) -> bool {
        let hold = self.annotated_hold();
        hold.is_some_and(|hold| hold.stands(Timestamp::now()))
    }

    /// Returns the hold in the annotation, even if it has expired.
    pub(crate) fn annotated_hold(&self) -> Option<Hold> {
        Hold::among(self.metadata.annotations.as_ref()?)
    }

    /// A boot ID is a UUID, but a node can report any text.
    pub(crate) fn boot_id(&self) -> Box<str> {
        let printable = self
            .status
            .node_info
            .boot_id
            .chars()
            .filter(char::is_ascii_graphic);
        printable.take(64).collect()
    }

    pub(crate) fn kubelet_version(&self) -> &str {
        &self.status.node_info.kubelet_version
    }

    /// The kubelet's minor version. One that is not `v1.MINOR` counts as newer than all others.
    pub(crate) fn kubelet_minor(&self) -> u8 {
        let rest = self.kubelet_version().strip_prefix("v1.");
        let minor = rest.and_then(|rest| rest.split('.').next()?.parse().ok());
        minor.unwrap_or(u8::MAX)
    }

    /// Whether the status has a heartbeat request. A kubelet reports its own version there, or nothing.
    pub(crate) fn has_request(&self) -> bool {
        let value = &self.status.node_info.kube_proxy_version;
        value.ends_with(REQUEST_BUILD) && value != self.kubelet_version()
    }

    pub(crate) fn labels(&self) -> &Labels {
        static NONE: Labels = Labels::new();
        self.metadata.labels.as_ref().unwrap_or(&NONE)
    }

    pub(crate) fn is_control_plane(&self) -> bool {
        swimlet_policy::is_control_plane(self.labels())
    }

    pub(crate) fn is_out_of_service(&self) -> bool {
        self.taint_keys().any(|key| key == OUT_OF_SERVICE_TAINT)
    }

    fn label(&self, key: &str) -> &str {
        self.labels().get(key).map_or("", String::as_str)
    }

    fn taint_keys(&self) -> impl Iterator<Item = &str> {
        self.spec.taints.iter().map(|taint| taint.key.as_str())
    }

    /// Every IP address in the status, whatever its type.
    pub(crate) fn listed_addresses(&self) -> BTreeSet<IpAddr> {
        let listed = self.status.addresses.iter();
        listed.flat_map(|listed| listed.address.parse()).collect()
    }

    /// The InternalIPs, and the ExternalIPs of an IP family that has none. The first of each family
    /// come first: the kubelet gives those to the agent as `status.hostIPs`.
    fn addresses(&self) -> Vec<IpAddr> {
        let of_kind = |kind: &'static str| {
            let listed = self.status.addresses.iter();
            let listed = listed.filter(move |address| address.kind == kind);
            listed.filter_map(|address| address.address.parse::<IpAddr>().ok())
        };
        let families: BTreeSet<_> = of_kind("InternalIP").map(|ip| ip.is_ipv4()).collect();
        let external = of_kind("ExternalIP").filter(|ip| !families.contains(&ip.is_ipv4()));
        // An address that is listed twice would look like one that two Nodes share.
        let mut known = BTreeSet::new();
        let all = of_kind("InternalIP").chain(external);
        let mut first_of_family = BTreeSet::new();
        let (mut first, rest): (Vec<_>, Vec<_>) = all
            .filter(|ip| known.insert(*ip))
            .partition(|ip| first_of_family.insert(ip.is_ipv4()));
        first.extend(rest);
        first
    }

    fn lifecycle(&self) -> Vec<Lifecycle> {
        let on = self
            .status
            .conditions
            .iter()
            .filter(|condition| condition.status == "True");
        let mut lifecycle: Vec<_> = on
            .filter_map(|condition| Lifecycle::from_condition(&condition.kind))
            .collect();
        // No kubelet sets this condition yet. It announces a shutdown in its Ready condition.
        let shutdown = Lifecycle::GracefulNodeShutdownInProgress;
        let announces =
            |ready: &ConditionView| ready.status == "False" && reports_shutdown(&ready.message);
        if self.ready().is_some_and(announces) && !lifecycle.contains(&shutdown) {
            lifecycle.push(shutdown);
        }
        lifecycle
    }

    fn is_agentless(&self) -> bool {
        AGENTLESS_LABELS
            .iter()
            .any(|(key, value)| self.label(key) == *value)
            || self.taint_keys().any(|key| key == AGENTLESS_TAINT)
    }
}

impl ConditionView {
    /// Converts the condition to the judge's type.
    pub(crate) fn ready(&self) -> ReadyCondition {
        ReadyCondition {
            status: match self.status.as_str() {
                "True" => ReadyStatus::True,
                "False" => ReadyStatus::False,
                _ => ReadyStatus::Unknown,
            },
            ours: Verdict::is_reason(&self.reason),
            reason: self.reason.clone(),
            heartbeat: micros(self.last_heartbeat_time.as_ref()),
            transition: micros(self.last_transition_time.as_ref()),
        }
    }
}

impl Watched for NodeView {
    fn resource_version(&self) -> &str {
        let version = self.metadata.resource_version.as_deref();
        version.unwrap_or_default()
    }
}

pub(crate) fn micros(time: Option<&Time>) -> Option<i64> {
    time.map(|time| time.0.as_microsecond())
}

/// Decodes a status timestamp, returning `None` for one that cannot be parsed or is out of range.
///
/// The API server accepts any year and any port from a client that may write a Node's status. Lists
/// are decoded as a whole, so one undecodable Node would hide all the others.
///
/// # Errors
/// If the value is neither a string nor null.
pub fn readable_time<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Time>, D::Error> {
    let text = Option::<Cow<'de, str>>::deserialize(from)?;
    Ok(text.and_then(|text| text.parse().ok()).map(Time))
}

/// Decodes a port. One that is out of range becomes 0, which means none.
fn readable_port<'de, D: Deserializer<'de>>(from: D) -> Result<u16, D::Error> {
    let port = i64::deserialize(from)?;
    Ok(u16::try_from(port).unwrap_or_default())
}

/// Decodes only the metadata that is used. Above all, it skips the managed fields.
pub(crate) fn slim_metadata<'de, D: Deserializer<'de>>(from: D) -> Result<ObjectMeta, D::Error> {
    #[derive(Default, Deserialize)]
    #[serde(rename_all = "camelCase", default)]
    struct Slim {
        name: Option<String>,
        namespace: Option<String>,
        uid: Option<String>,
        resource_version: Option<String>,
        deletion_timestamp: Option<Time>,
        labels: Option<BTreeMap<String, String>>,
        annotations: Option<BTreeMap<String, String>>,
        owner_references: Option<Vec<OwnerReference>>,
    }
    let slim = Slim::deserialize(from)?;
    let annotations = slim.annotations.map(|mut annotations| {
        annotations.retain(|key, _| key == HOLD_ANNOTATION || key == WAIT_FOR_NODE_ANNOTATION);
        annotations
    });
    Ok(ObjectMeta {
        name: slim.name,
        namespace: slim.namespace,
        uid: slim.uid,
        owner_references: slim.owner_references,
        resource_version: slim.resource_version,
        deletion_timestamp: slim.deletion_timestamp,
        labels: slim.labels,
        annotations,
        ..ObjectMeta::default()
    })
}

#[cfg(test)]
mod tests;
