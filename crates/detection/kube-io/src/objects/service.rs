//! The fields of Services and EndpointSlices that swimlet decodes.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer};
use swimlet_kube_logic::SliceKind;

/// The label that names a slice's Service.
pub(crate) const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";

/// A Service with the fields that are used.
#[derive(Debug, Deserialize)]
pub struct Service {
    #[serde(default)]
    metadata: ServiceMetadata,
    pub(crate) spec: ServiceSpec,
}

#[derive(Debug, Default, Deserialize)]
struct ServiceMetadata {
    name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ServiceSpec {
    #[serde(rename = "type")]
    kind: String,
    #[serde(deserialize_with = "pairs")]
    selector: Box<[(String, String)]>,
    publish_not_ready_addresses: bool,
    internal_traffic_policy: String,
    pub(crate) external_traffic_policy: String,
}

/// An EndpointSlice with the fields that are used.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Slice {
    pub(crate) metadata: SliceMetadata,
    pub(crate) address_type: String,
    pub(crate) endpoints: Option<Vec<Endpoint>>,
    ports: Option<Vec<Port>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SliceMetadata {
    pub(crate) name: String,
    pub(crate) resource_version: String,
    deletion_timestamp: Option<String>,
    #[serde(default)]
    labels: SliceLabels,
}

#[derive(Debug, Default, Deserialize)]
struct SliceLabels {
    #[serde(rename = "kubernetes.io/service-name")]
    service: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Endpoint {
    pub(crate) conditions: Conditions,
    pub(crate) node_name: String,
    pub(crate) target_ref: Target,
}

/// A missing condition means true.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Conditions {
    pub(crate) ready: Option<bool>,
    pub(crate) serving: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Target {
    pub(crate) uid: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Port {
    name: String,
}

impl Service {
    /// Returns whether a pod's mark changes its endpoints. The EndpointSlice controller leaves the old slices of a
    /// Service without a selector as they are.
    #[must_use]
    pub fn follows_readiness(&self) -> bool {
        let spec = &self.spec;
        !spec.selector.is_empty()
            && spec.kind != "ExternalName"
            && !spec.publish_not_ready_addresses
    }

    /// Returns whether clients in the cluster use only the endpoints on their own node.
    #[must_use]
    pub fn is_node_local(&self) -> bool {
        self.spec.internal_traffic_policy == "Local"
    }

    pub(crate) fn name(&self) -> &str {
        &self.metadata.name
    }

    pub(crate) fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        (self.spec.selector.iter()).all(|(key, value)| labels.get(key) == Some(value))
    }
}

impl Slice {
    /// Returns the name of its Service; `None` if the controller ignores the slice.
    pub(crate) fn service(&self) -> Option<&str> {
        let metadata = &self.metadata;
        // An empty resourceVersion would be no precondition.
        let counts = metadata.deletion_timestamp.is_none() && !metadata.resource_version.is_empty();
        let service = metadata.labels.service.as_deref();
        service.filter(|name| counts && !name.is_empty())
    }

    pub(crate) fn port_names(&self) -> impl Iterator<Item = &str> {
        self.ports.iter().flatten().map(|port| port.name.as_str())
    }

    pub(crate) fn kind(&self) -> SliceKind {
        SliceKind {
            family: self.address_type.clone(),
            ports: self.port_names().map(str::to_owned).collect(),
        }
    }
}

/// A map takes 500 bytes however small it is, and a cluster may have 10,000 selectors.
fn pairs<'de, D: Deserializer<'de>>(map: D) -> Result<Box<[(String, String)]>, D::Error> {
    Ok(BTreeMap::deserialize(map)?.into_iter().collect())
}

/// Returns the path of a namespace's slices.
pub(crate) fn slices_path(namespace: &str) -> String {
    format!("/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices")
}
