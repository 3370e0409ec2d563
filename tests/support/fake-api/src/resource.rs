//! The served resources, including both API versions of Events, and their URL paths.

use k8s_openapi::api::apps::v1::{DaemonSet, ReplicaSet};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Event, Namespace, Node, Pod, Secret, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::events::v1::Event as EventsV1;
use k8s_openapi::api::storage::v1::VolumeAttachment;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// A resource that the fake API server stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Resource {
    Nodes,
    Pods,
    Events,
    Leases,
    Namespaces,
    Secrets,
    ConfigMaps,
    VolumeAttachments,
    Services,
    EndpointSlices,
    ReplicaSets,
    DaemonSets,
    Policies,
    Fences,
}

impl Resource {
    pub(crate) const ALL: [Self; 14] = [
        Self::Nodes,
        Self::Pods,
        Self::Events,
        Self::Leases,
        Self::Namespaces,
        Self::Secrets,
        Self::ConfigMaps,
        Self::VolumeAttachments,
        Self::Services,
        Self::EndpointSlices,
        Self::ReplicaSets,
        Self::DaemonSets,
        Self::Policies,
        Self::Fences,
    ];

    /// Whether it is one of swimlet's custom resources.
    pub(crate) fn is_custom(self) -> bool {
        matches!(self, Self::Policies | Self::Fences)
    }

    pub(crate) fn is_namespaced(self) -> bool {
        !self.is_custom()
            && !matches!(
                self,
                Self::Nodes | Self::Namespaces | Self::VolumeAttachments
            )
    }

    pub(crate) fn has_status(self) -> bool {
        self.is_custom()
            || matches!(
                self,
                Self::Nodes
                    | Self::Pods
                    | Self::Namespaces
                    | Self::VolumeAttachments
                    | Self::ReplicaSets
                    | Self::DaemonSets
            )
    }

    /// Whether a PUT without a resource version overwrites the current object (`AllowUnconditionalUpdate` of the
    /// strategies in `pkg/registry`). It does except for Leases, attachments and custom resources.
    pub(crate) fn allows_unconditional_update(self) -> bool {
        !self.is_custom() && !matches!(self, Self::Leases | Self::VolumeAttachments)
    }

    /// Whether a PUT creates what is not there (`AllowCreateOnUpdate`).
    pub(crate) fn allows_create_on_update(self) -> bool {
        matches!(self, Self::Leases | Self::Events)
    }

    /// The field labels that a selector may name (`AddFieldLabelConversionFunc` in `pkg/apis/core/v1`), as far as they
    /// are plain paths.
    fn field_labels(self) -> &'static [&'static str] {
        match self {
            Self::Nodes => &["metadata.name", "spec.unschedulable"],
            Self::Pods => &[
                "metadata.name",
                "metadata.namespace",
                "spec.nodeName",
                "status.phase",
                "status.podIP",
            ],
            Self::Events => &[
                "metadata.name",
                "metadata.namespace",
                "involvedObject.kind",
                "involvedObject.namespace",
                "involvedObject.name",
                "involvedObject.uid",
                "reason",
                "type",
            ],
            Self::Leases
            | Self::Secrets
            | Self::ConfigMaps
            | Self::Services
            | Self::EndpointSlices
            | Self::ReplicaSets
            | Self::DaemonSets => &["metadata.name", "metadata.namespace"],
            Self::Namespaces => &["metadata.name", "status.phase"],
            Self::VolumeAttachments | Self::Policies | Self::Fences => &["metadata.name"],
        }
    }

    pub(crate) fn supports_field(self, label: &str) -> bool {
        self.field_labels().contains(&label)
    }
}

/// A resource in one API group. As in Kubernetes, Events have two representations that share one storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) resource: Resource,
    pub(crate) group_version: &'static str,
    pub(crate) kind: &'static str,
    /// `schema.GroupResource.String()`: what messages and `details` name.
    pub(crate) group_resource: &'static str,
    plural: &'static str,
    group: &'static str,
}

/// All served endpoints. For a resource with two representations, the stored one comes first.
const ENDPOINTS: [Endpoint; 15] = [
    endpoint(Resource::Secrets, "", "v1", "Secret", "secrets", "secrets"),
    endpoint(
        Resource::ConfigMaps,
        "",
        "v1",
        "ConfigMap",
        "configmaps",
        "configmaps",
    ),
    endpoint(Resource::Nodes, "", "v1", "Node", "nodes", "nodes"),
    endpoint(Resource::Pods, "", "v1", "Pod", "pods", "pods"),
    endpoint(Resource::Events, "", "v1", "Event", "events", "events"),
    endpoint(
        Resource::Events,
        "events.k8s.io",
        "events.k8s.io/v1",
        "Event",
        "events",
        "events.events.k8s.io",
    ),
    endpoint(
        Resource::Namespaces,
        "",
        "v1",
        "Namespace",
        "namespaces",
        "namespaces",
    ),
    endpoint(
        Resource::Leases,
        "coordination.k8s.io",
        "coordination.k8s.io/v1",
        "Lease",
        "leases",
        "leases.coordination.k8s.io",
    ),
    endpoint(
        Resource::VolumeAttachments,
        "storage.k8s.io",
        "storage.k8s.io/v1",
        "VolumeAttachment",
        "volumeattachments",
        "volumeattachments.storage.k8s.io",
    ),
    endpoint(
        Resource::Services,
        "",
        "v1",
        "Service",
        "services",
        "services",
    ),
    endpoint(
        Resource::EndpointSlices,
        "discovery.k8s.io",
        "discovery.k8s.io/v1",
        "EndpointSlice",
        "endpointslices",
        "endpointslices.discovery.k8s.io",
    ),
    endpoint(
        Resource::ReplicaSets,
        "apps",
        "apps/v1",
        "ReplicaSet",
        "replicasets",
        "replicasets.apps",
    ),
    endpoint(
        Resource::DaemonSets,
        "apps",
        "apps/v1",
        "DaemonSet",
        "daemonsets",
        "daemonsets.apps",
    ),
    endpoint(
        Resource::Policies,
        "swimlet.dev",
        "swimlet.dev/v1alpha1",
        "NodeLivenessPolicy",
        "nodelivenesspolicies",
        "nodelivenesspolicies.swimlet.dev",
    ),
    endpoint(
        Resource::Fences,
        "swimlet.dev",
        "swimlet.dev/v1alpha1",
        "NodeFence",
        "nodefences",
        "nodefences.swimlet.dev",
    ),
];

const fn endpoint(
    resource: Resource,
    group: &'static str,
    group_version: &'static str,
    kind: &'static str,
    plural: &'static str,
    group_resource: &'static str,
) -> Endpoint {
    Endpoint {
        resource,
        group_version,
        kind,
        group_resource,
        plural,
        group,
    }
}

/// Fields of an Event, spelt as in core/v1 (the storage) and as in events.k8s.io/v1 (`pkg/apis/events/v1`).
const EVENT_SPELLINGS: [(&str, &str); 7] = [
    ("involvedObject", "regarding"),
    ("message", "note"),
    ("reportingComponent", "reportingController"),
    ("source", "deprecatedSource"),
    ("firstTimestamp", "deprecatedFirstTimestamp"),
    ("lastTimestamp", "deprecatedLastTimestamp"),
    ("count", "deprecatedCount"),
];

impl Endpoint {
    /// The group whose Events get the strict validation.
    pub(crate) fn is_events_v1(&self) -> bool {
        self.group == "events.k8s.io"
    }

    /// The endpoint whose representation is used for storage.
    pub(crate) fn storage(&self) -> Self {
        ENDPOINTS
            .into_iter()
            .find(|endpoint| endpoint.resource == self.resource)
            .unwrap_or(*self)
    }

    /// Converts a request's object to the stored representation in Kubernetes' canonical form. It drops unknown fields,
    /// truncates times to their type's precision, and treats absent and empty alike. Every stored object is canonical,
    /// so plain equality detects a no-op write.
    pub(crate) fn inward(&self, mut object: Value) -> Result<Value, serde_json::Error> {
        if let Some(map) = object.as_object_mut() {
            map.insert("apiVersion".into(), self.group_version.into());
            map.insert("kind".into(), self.kind.into());
        }
        if self.is_events_v1() {
            object = canonical::<EventsV1>(object)?;
            respell(&mut object, |(core, events)| (events, core));
            // The core type demands the field, the newer one does not.
            if let Some(map) = object.as_object_mut() {
                map.entry("involvedObject")
                    .or_insert_with(|| Value::Object(Map::new()));
                map.insert("apiVersion".into(), "v1".into());
            }
        }
        match self.resource {
            Resource::Nodes => canonical::<Node>(object),
            Resource::Pods => canonical::<Pod>(object),
            Resource::Events => canonical::<Event>(object),
            Resource::Leases => canonical::<Lease>(object),
            Resource::Namespaces => canonical::<Namespace>(object),
            Resource::Secrets => canonical::<Secret>(object),
            Resource::ConfigMaps => canonical::<ConfigMap>(object),
            Resource::VolumeAttachments => canonical::<VolumeAttachment>(object),
            Resource::Services => canonical::<Service>(object),
            Resource::EndpointSlices => canonical::<EndpointSlice>(object),
            Resource::ReplicaSets => canonical::<ReplicaSet>(object),
            Resource::DaemonSets => canonical::<DaemonSet>(object),
            Resource::Policies | Resource::Fences => Ok(object),
        }
    }

    /// Converts a stored object to this endpoint's representation.
    pub(crate) fn outward(&self, stored: &Value) -> Value {
        let mut object = stored.clone();
        if self.is_events_v1() {
            respell(&mut object, |(core, events)| (core, events));
            object["apiVersion"] = self.group_version.into();
        }
        object
    }
}

/// What a path names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) group: String,
    pub(crate) plural: String,
    pub(crate) namespace: Option<String>,
    pub(crate) name: Option<String>,
    pub(crate) subresource: Option<String>,
}

impl Target {
    /// Reads `/api/v1/…` and `/apis/GROUP/VERSION/…`; anything else is no resource path.
    ///
    /// Names are not decoded, because those of Kubernetes objects need no percent-encoding.
    pub(crate) fn parse(path: &str) -> Option<Self> {
        let mut parts = path
            .split('/')
            .filter(|part| !part.is_empty())
            .map(String::from);
        let group = match parts.next()?.as_str() {
            "api" => String::new(),
            "apis" => parts.next()?,
            _ => return None,
        };
        let version = if group == "swimlet.dev" {
            "v1alpha1"
        } else {
            "v1"
        };
        if parts.next()? != version {
            return None;
        }
        let rest: Vec<String> = parts.collect();
        let (namespace, rest) = match rest.as_slice() {
            [first, namespace, plural, tail @ ..]
                if first == "namespaces" && plural != "status" =>
            {
                (
                    Some(namespace.clone()),
                    [std::slice::from_ref(plural), tail].concat(),
                )
            }
            _ => (None, rest),
        };
        if rest.len() > 3 {
            return None;
        }
        let mut rest = rest.into_iter();
        let plural = rest.next()?;
        Some(Self {
            group,
            plural,
            namespace,
            name: rest.next(),
            subresource: rest.next(),
        })
    }

    /// The endpoint that serves this path, if there is one.
    pub(crate) fn endpoint(&self) -> Option<Endpoint> {
        let endpoint = ENDPOINTS
            .iter()
            .find(|e| e.group == self.group && e.plural == self.plural)?;
        let namespaced = endpoint.resource.is_namespaced();
        let fits = if namespaced {
            self.namespace.is_some() || self.name.is_none()
        } else {
            self.namespace.is_none()
        };
        let known_subresource = match self.subresource.as_deref() {
            None => true,
            Some("status") => endpoint.resource.has_status(),
            Some(_) => false,
        };
        (fits && known_subresource).then_some(*endpoint)
    }
}

fn canonical<T: DeserializeOwned + Serialize>(object: Value) -> Result<Value, serde_json::Error> {
    let typed: T = serde_json::from_value(object)?;
    serde_json::to_value(typed)
}

fn respell(
    object: &mut Value,
    direction: impl Fn((&'static str, &'static str)) -> (&'static str, &'static str),
) {
    let Some(map) = object.as_object_mut() else {
        return;
    };
    for spelling in EVENT_SPELLINGS {
        let (from, to) = direction(spelling);
        if let Some(value) = map.remove(from) {
            map.insert(to.into(), value);
        }
    }
}
