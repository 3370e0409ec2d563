//! What `impact` keeps of a pod, its controller, its volumes and its Services.

use std::cell::{OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{NodeSelector, ServiceSpec, Toleration};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde::Deserialize;
use serde_json::{Value, json};
use swimlet_kube_io::ServiceView;
use swimlet_kube_logic::{SliceKind, Traits};
use swimlet_protocol::NodeName;

use super::report::BlastRadius;
use crate::objects::{Node, Object, Pod, TOLERATION_MIN_S, UNREACHABLE};

/// An index into the snapshot's nodes.
pub(super) type NodeId = usize;

/// What the pods of one controller share, taken from the first of them.
pub(super) struct Workload {
    /// `Kind namespace/name`.
    pub(super) id: String,
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) controller: Controller,
    /// The webhooks that must admit a step of a pod's replacement, by index.
    pub(super) webhooks: Vec<(usize, Step)>,
    node_selector: Vec<(String, String)>,
    affinity: Option<NodeSelector>,
    /// Whether it listens on its host's HTTP or HTTPS port, as some ingress controllers do.
    has_web_host_port: bool,
    /// Whether a patch of its list of tolerations loses none, and no operator or Helm release owns it.
    is_patchable: bool,
}

/// What replaces a lost pod.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Controller {
    None,
    /// A DaemonSet or a kubelet, whose pod never moves.
    Node,
    /// A Deployment, ReplicaSet or ReplicationController.
    Replicas,
    StatefulSet,
    Job,
    /// An operator that is known to start no replacement until the old pod has ended.
    WaitingOperator,
    /// Any other software.
    Operator,
}

/// A request on the way to a pod's replacement.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// The Node is marked and tainted.
    Taint,
    /// An eviction adds a condition to the pod, and a fence also sets its phase.
    Status,
    Delete,
    Create,
}

/// A Ready pod.
pub(super) struct Replica {
    pub(super) name: String,
    pub(super) workload: Rc<Workload>,
    pub(super) node: NodeId,
    /// Whether its template sets `nodeName`, and so binds every replacement to the same node.
    pub(super) names_its_node: bool,
    pub(super) evicted_after_s: Option<u64>,
    pub(super) tolerates_fence: bool,
    pub(super) traits: Traits,
    /// Whether its DaemonSet would delete it once it is not Ready.
    pub(super) is_outdated: bool,
    /// `None` if one of its volumes could not be read.
    pub(super) volumes: Option<Vec<Rc<Volume>>>,
    pub(super) services: Vec<Rc<Service>>,
    /// Caches a search of all nodes. In one run, each node is part of only one failure.
    pub(super) obstacle: OnceCell<Option<Obstacle>>,
    /// Caches a search of its Services' endpoints.
    pub(super) leaves_early: OnceCell<bool>,
}

/// Why no replacement can start elsewhere, even once the pod is gone.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Obstacle {
    NoOtherNode,
    LocalVolume,
}

pub(super) struct Volume {
    /// Whether no other node can use it until the old pod is gone.
    pub(super) is_exclusive: bool,
    pub(super) affinity: Option<NodeSelector>,
}

pub(super) struct Service {
    pub(super) name: String,
    pub(super) publishes_unready: bool,
    pub(super) is_headless: bool,
    pub(super) selector: Vec<(String, String)>,
    /// The indexes of the webhooks that it serves.
    pub(super) webhooks: Vec<usize>,
    blast_radius: BlastRadius,
    /// The target ports that only a pod with a port of that name serves.
    named_ports: Vec<String>,
    /// Its Ready pods, in place of its EndpointSlices; `None` if it does not follow their readiness.
    endpoints: Option<RefCell<Arc<swimlet_kube_logic::Service>>>,
}

/// A Service as `impact` decodes it, and as the aggregators do.
#[derive(Deserialize)]
#[serde(try_from = "Value")]
pub(super) struct ServiceObject(pub(super) Object<ServiceSpec>, ServiceView);

impl TryFrom<Value> for ServiceObject {
    type Error = serde_json::Error;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        let view = ServiceView::deserialize(&value)?;
        Ok(Self(Object::deserialize(value)?, view))
    }
}

/// The workload that a pod belongs to.
pub(super) struct Owner<'a> {
    pub(super) kind: &'a str,
    pub(super) name: &'a str,
    controller: Controller,
}

impl<'a> Owner<'a> {
    /// Whether a replacement is a copy of the same template. An operator may choose another node.
    pub(super) const fn has_template(&self) -> bool {
        matches!(
            self.controller,
            Controller::Replicas | Controller::StatefulSet | Controller::Job
        )
    }

    /// Returns `None` for a pod that only serves its own node, and has an owner to itself.
    pub(super) fn of(Pod { metadata, spec, .. }: &'a Pod) -> Option<Self> {
        let stem = |name: &'a str, suffix: &str| name.strip_suffix(suffix)?.strip_suffix('-');
        let Some(owner) = metadata.controller() else {
            return Some(Self {
                kind: "Pod",
                name: &metadata.name,
                controller: Controller::None,
            });
        };
        let (mut kind, mut name) = (owner.kind.as_str(), owner.name.as_str());
        let (group, _) = owner.api_version.split_once('/').unwrap_or_default();
        let controller = match (group, kind) {
            ("" | "apps", "ReplicaSet" | "ReplicationController") => {
                if let Some(deployment) = stem(name, metadata.label("pod-template-hash")) {
                    (kind, name) = ("Deployment", deployment);
                }
                Controller::Replicas
            }
            ("", "Node") => {
                let pod = stem(&metadata.name, &spec.node_name);
                (kind, name) = ("StaticPod", pod.unwrap_or(&metadata.name));
                Controller::Node
            }
            (_, "DaemonSet") => Controller::Node,
            ("apps", "StatefulSet") => Controller::StatefulSet,
            ("batch", "Job") => Controller::Job,
            ("kubevirt.io", "VirtualMachineInstance") | ("core.strimzi.io", "StrimziPodSet") => {
                Controller::WaitingOperator
            }
            ("longhorn.io", "InstanceManager" | "BackingImageManager") => return None,
            _ => Controller::Operator,
        };
        Some(Self {
            kind,
            name,
            controller,
        })
    }
}

impl Workload {
    pub(super) fn new(id: String, owner: Owner, pod: &Pod, webhooks: Vec<(usize, Step)>) -> Self {
        let Pod { metadata, spec, .. } = pod;
        let is_default = |toleration: &Toleration| {
            matches!(
                toleration.key.as_deref(),
                Some(UNREACHABLE | "node.kubernetes.io/not-ready")
            ) && toleration.toleration_seconds == Some(300)
        };
        let manager = metadata.label("app.kubernetes.io/managed-by");
        let affinity = &spec.affinity.node_affinity;
        Self {
            id,
            namespace: metadata.namespace.clone(),
            name: owner.name.to_owned(),
            controller: owner.controller,
            webhooks,
            node_selector: spec.node_selector.clone().into_iter().collect(),
            affinity: affinity
                .required_during_scheduling_ignored_during_execution
                .clone(),
            has_web_host_port: spec.host_ports().any(|port| matches!(port, 80 | 443)),
            is_patchable: owner.kind == "Deployment"
                && spec.tolerations.iter().all(is_default)
                && !manager.contains("operator")
                && manager != "Helm",
        }
    }

    pub(super) fn may_run_on(&self, node: &Node) -> bool {
        node.metadata.has_labels(&self.node_selector)
            && self.affinity.iter().all(|affinity| node.matches(affinity))
    }

    /// The command of docs/operate/shorten-outage.md. It replaces the whole list of tolerations.
    pub(super) fn shorten_toleration(&self) -> Option<String> {
        let Self {
            namespace, name, ..
        } = self;
        // The API server does not validate the name in an owner reference.
        let is_plain = |text: &str| {
            text.chars()
                .all(|character| character.is_ascii_alphanumeric() || "-.".contains(character))
        };
        let toleration = json!({
            "effect": "NoExecute", "key": UNREACHABLE, "operator": "Exists",
            "tolerationSeconds": TOLERATION_MIN_S,
        });
        let patch = json!({"spec": {"template": {"spec": {"tolerations": [toleration]}}}});
        (self.is_patchable && is_plain(namespace) && is_plain(name))
            .then(|| format!("kubectl -n {namespace} patch deployment/{name} -p '{patch}'"))
    }
}

impl Replica {
    pub(super) fn has_exclusive_volume(&self) -> bool {
        let mut volumes = self.volumes.iter().flatten();
        volumes.any(|volume| volume.is_exclusive)
    }

    pub(super) const fn why_no_other_node(&self) -> &'static str {
        if self.names_its_node {
            "its template sets nodeName, so every replacement is bound to the failed node"
        } else {
            "no other node may run the pod"
        }
    }

    /// Whether its replacement has the same identity, and so waits for its deletion.
    pub(super) fn has_identity(&self) -> bool {
        matches!(
            self.workload.controller,
            Controller::StatefulSet | Controller::WaitingOperator
        )
    }

    /// What the loss of all such pods takes down.
    pub(super) fn blast_radius(&self) -> BlastRadius {
        let own = if self.workload.has_web_host_port {
            BlastRadius::OutsideTraffic
        } else {
            BlastRadius::Workload
        };
        let services = self.services.iter().map(|service| service.blast_radius);
        services.fold(own, BlastRadius::max)
    }
}

impl Service {
    /// Whether clients learn from DNS, and not from a Service proxy, that a pod is not Ready.
    pub(super) const fn depends_on_dns(&self) -> bool {
        self.is_headless && !self.publishes_unready
    }

    /// Records a Ready pod that it selects. All pods are assumed to have the same address families.
    pub(super) fn add_endpoint(&self, pod: &Pod, host: &NodeName) {
        if let Some(endpoints) = &self.endpoints {
            let served = self.named_ports.iter().filter(|it| pod.spec.has_port(it));
            let kind = SliceKind {
                ports: served.cloned().collect(),
                ..SliceKind::default()
            };
            Arc::make_mut(&mut endpoints.borrow_mut()).add_slice(kind, [(host.clone(), true)]);
        }
    }

    pub(super) fn endpoints(&self) -> Option<Arc<swimlet_kube_logic::Service>> {
        Some(Arc::clone(&self.endpoints.as_ref()?.borrow()))
    }

    pub(super) fn new(ServiceObject(object, view): ServiceObject, webhooks: Vec<usize>) -> Self {
        let Object { metadata, spec, .. } = object;
        let endpoints = swimlet_kube_logic::Service::new(&metadata.name, view.is_node_local());
        let ports = spec.ports.iter().flatten();
        let named_ports = ports.filter_map(|port| match port.target_port.as_ref()? {
            IntOrString::String(name) => Some(name.clone()),
            IntOrString::Int(_) => None,
        });
        let serves_dns = spec.ports.iter().flatten().any(|port| port.port == 53);
        Self {
            name: metadata.name,
            named_ports: named_ports.collect(),
            endpoints: (view.follows_readiness()).then(|| RefCell::new(Arc::new(endpoints))),
            publishes_unready: spec.publish_not_ready_addresses == Some(true),
            is_headless: spec.cluster_ip.as_deref() == Some("None"),
            selector: spec.selector.into_iter().flatten().collect(),
            webhooks,
            blast_radius: match spec.type_.as_deref() {
                _ if serves_dns && metadata.namespace == "kube-system" => BlastRadius::Dns,
                Some("LoadBalancer" | "NodePort") => BlastRadius::OutsideTraffic,
                _ => BlastRadius::Workload,
            },
        }
    }
}
