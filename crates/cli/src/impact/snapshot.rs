//! Reads where everything runs. Each pod is reduced to a [`Replica`] as its page arrives.

use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use k8s_openapi::api::admissionregistration::v1::ValidatingWebhook;
use k8s_openapi::api::coordination::v1::LeaseSpec;
use k8s_openapi::api::core::v1::{
    NamespaceSpec, NodeSelector, PersistentVolumeSpec, ServiceSpec, Toleration,
};
use k8s_openapi::api::storage::v1::CSIDriverSpec;
use serde::de::DeserializeOwned;
use swimlet_fence::names::{TAINT_EFFECT, TAINT_KEY, TAINT_VALUE};

use crate::cluster::Cluster;
use crate::fencing::Unreadable;
use crate::objects::{Labels, Metadata, Node, Object, Pod, UNREACHABLE};
use crate::pages;
use crate::webhooks::{self, sees, selects};

/// The time limit of one list. By then its continue token has expired.
const LIST_TIMEOUT: Duration = Duration::from_mins(10);
/// A Lease counts as abandoned this long after its expiry, which allows for its holder's clock.
const CLOCK_SKEW_S: i64 = 300;

/// An index into [`Snapshot::nodes`].
pub(super) type NodeId = usize;

#[derive(Default)]
pub(super) struct Snapshot {
    pub(super) nodes: Vec<Node>,
    pub(super) control_plane: Vec<NodeId>,
    /// What each node runs.
    pub(super) tenants: Vec<Tenants>,
    /// The Ready pods by [`Workload::id`].
    pub(super) replicas: HashMap<String, Vec<Rc<Replica>>>,
    pub(super) webhooks: Vec<Webhook>,
    pub(super) not_checked: Vec<String>,
    /// By namespace: the Services that publish unready pods or serve a webhook.
    services: HashMap<String, Vec<Rc<Service>>>,
    /// By `namespace/claim`.
    volumes: HashMap<String, Rc<Volume>>,
    namespaces: HashMap<String, Labels>,
}

#[derive(Default)]
pub(super) struct Tenants {
    pub(super) replicas: Vec<Rc<Replica>>,
    pub(super) leases: Vec<Lease>,
}

/// What the pods of one controller share, taken from the first of them.
pub(super) struct Workload {
    pub(super) kind: String,
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) node_selector: Vec<(String, String)>,
    pub(super) affinity: Option<NodeSelector>,
    /// Whether it has tolerations that a patch of the whole list would lose.
    pub(super) has_own_tolerations: bool,
    /// The indexes of the webhooks that must admit the replacement of a pod.
    pub(super) webhooks: Vec<usize>,
}

/// A Ready pod.
pub(super) struct Replica {
    name: String,
    pub(super) workload: Rc<Workload>,
    pub(super) node: NodeId,
    pub(super) evicted_after_s: Option<u64>,
    pub(super) tolerates_fence: bool,
    /// `None` if one of its volumes could not be read.
    pub(super) volumes: Option<Vec<Rc<Volume>>>,
    pub(super) services: Vec<Rc<Service>>,
}

pub(super) struct Volume {
    /// Whether no other node can use it until the old pod is gone.
    pub(super) is_exclusive: bool,
    pub(super) affinity: Option<NodeSelector>,
}

pub(super) struct Service {
    pub(super) name: String,
    pub(super) publishes_unready: bool,
    selector: Vec<(String, String)>,
    /// The indexes of the webhooks that it serves.
    webhooks: Vec<usize>,
}

/// A webhook that fails closed.
pub(super) struct Webhook {
    pub(super) spec: ValidatingWebhook,
    pub(super) backends: Vec<Rc<Replica>>,
}

pub(super) struct Lease {
    /// `namespace/name`.
    pub(super) name: String,
    pub(super) duration_s: u64,
    /// `None` if the holder is named after its node.
    pub(super) holder: Option<Rc<Replica>>,
}

impl Workload {
    /// `Kind namespace/name`.
    pub(super) fn id(&self) -> String {
        format!("{} {}/{}", self.kind, self.namespace, self.name)
    }
}

impl Snapshot {
    pub(super) async fn of_nodes(cluster: &Cluster) -> Self {
        let mut snapshot = Self::default();
        let add = |this: &mut Self, node: Node| {
            if swimlet_policy::is_control_plane(&node.metadata.labels) {
                this.control_plane.push(this.nodes.len());
            }
            this.nodes.push(node);
            this.tenants.push(Tenants::default());
        };
        snapshot
            .read(cluster, "/api/v1/nodes", "everything", add)
            .await;
        snapshot
    }

    pub(super) async fn read_workloads(&mut self, cluster: &Cluster) {
        self.read_webhooks(cluster).await;
        self.read(
            cluster,
            "/api/v1/services",
            "Services and webhooks",
            Self::add_service,
        )
        .await;
        self.read_volumes(cluster).await;
        let names = self.nodes.iter().map(|it| it.metadata.name.clone());
        let nodes: HashMap<_, NodeId> = names.zip(0..).collect();
        let add = |this: &mut Self, pod: Pod| {
            if let Some(node) = nodes.get(&pod.spec.node_name).filter(|_| pod.is_ready()) {
                this.add_pod(pod, *node);
            }
        };
        if !self.read(cluster, "/api/v1/pods", "workloads", add).await {
            // In a part of the list, any pod may look like its workload's only one.
            self.tenants.fill_with(Tenants::default);
            self.webhooks.clear();
        }
        self.read_leases(cluster, nodes).await;
    }

    /// Lists `path` behind a progress bar. Returns false, and records `topic` as not checked, if that
    /// fails.
    async fn read<T: DeserializeOwned + Send + 'static>(
        &mut self,
        cluster: &Cluster,
        path: &'static str,
        topic: &str,
        mut add: impl FnMut(&mut Self, T),
    ) -> bool {
        let resource = path.rsplit('/').next().unwrap_or(path);
        let style = ProgressStyle::with_template("Reading {msg} {wide_bar} {pos}/{len}");
        let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
        let bar = ProgressBar::no_length()
            .with_style(style)
            .with_message(resource);
        let visit = |object| add(self, object);
        let Err(fault) = pages::each_within(cluster, path, None, LIST_TIMEOUT, &bar, visit).await
        else {
            return true;
        };
        let why = Unreadable::new(format!("list all {resource}"), fault);
        self.not_checked.push(format!("{topic}: {why}"));
        false
    }

    async fn read_webhooks(&mut self, cluster: &Cluster) {
        let all = webhooks::list(cluster).await.unwrap_or_else(|fault| {
            let why = Unreadable::new("list all webhook configurations".to_owned(), fault);
            self.not_checked.push(format!("webhooks: {why}"));
            Vec::new()
        });
        let closed = all
            .into_iter()
            .filter(|it| it.failure_policy.as_deref() != Some("Ignore"));
        self.webhooks.extend(closed.map(|spec| Webhook {
            spec,
            backends: Vec::new(),
        }));
        let add = |this: &mut Self, Object::<NamespaceSpec> { metadata, .. }| {
            this.namespaces.insert(metadata.name, metadata.labels);
        };
        if !self
            .read(cluster, "/api/v1/namespaces", "webhooks", add)
            .await
        {
            self.webhooks.clear();
        }
    }

    fn webhooks_where(&self, wanted: impl Fn(&ValidatingWebhook) -> bool) -> Vec<usize> {
        (0..self.webhooks.len())
            .filter(|index| wanted(&self.webhooks[*index].spec))
            .collect()
    }

    fn add_service(&mut self, Object { metadata, spec, .. }: Object<ServiceSpec>) {
        let service = Service {
            webhooks: self.webhooks_where(|webhook| {
                let service = webhook.client_config.service.as_ref();
                service.is_some_and(|it| {
                    it.namespace == metadata.namespace && it.name == metadata.name
                })
            }),
            name: metadata.name,
            publishes_unready: spec.publish_not_ready_addresses == Some(true),
            selector: spec.selector.into_iter().flatten().collect(),
        };
        let matters = service.publishes_unready || !service.webhooks.is_empty();
        if matters && !service.selector.is_empty() {
            self.services
                .entry(metadata.namespace)
                .or_default()
                .push(Rc::new(service));
        }
    }

    async fn read_volumes(&mut self, cluster: &Cluster) {
        let mut unattached = BTreeSet::new();
        let add = |_: &mut Self, Object::<CSIDriverSpec> { metadata, spec, .. }| {
            unattached.extend((spec.attach_required == Some(false)).then_some(metadata.name));
        };
        self.read(
            cluster,
            "/apis/storage.k8s.io/v1/csidrivers",
            "volume drivers",
            add,
        )
        .await;
        let add = |this: &mut Self, volume: Object<PersistentVolumeSpec>| {
            let (is_released, spec) = (volume.phase() == "Released", volume.spec);
            // A released volume still names its claim, which may have a successor.
            let claim = spec.claim_ref.filter(|_| !is_released).unwrap_or_default();
            let Some((namespace, name)) = claim.namespace.zip(claim.name) else {
                return;
            };
            let is_attached = spec.nfs.is_none()
                && spec.host_path.is_none()
                && spec.csi.is_none_or(|it| !unattached.contains(&it.driver));
            let is_exclusive = |mode: &String| {
                mode == "ReadWriteOncePod" || (mode == "ReadWriteOnce" && is_attached)
            };
            let volume = Volume {
                is_exclusive: spec.access_modes.iter().flatten().all(is_exclusive),
                affinity: spec.node_affinity.and_then(|it| it.required),
            };
            this.volumes
                .insert(format!("{namespace}/{name}"), Rc::new(volume));
        };
        self.read(cluster, "/api/v1/persistentvolumes", "volumes", add)
            .await;
    }

    fn add_pod(&mut self, pod: Pod, node: NodeId) {
        let ((kind, name), namespace) = (controller(&pod), &pod.metadata.namespace);
        let id = format!("{kind} {namespace}/{name}");
        let sibling = self.replicas.get(&id).and_then(|it| it.first());
        let claims = pod
            .spec
            .volumes
            .iter()
            .flat_map(|it| &it.persistent_volume_claim);
        let volumes = claims.map(|it| {
            self.volumes
                .get(&format!("{namespace}/{}", it.claim_name))
                .cloned()
        });
        let services = self.services.get(namespace).into_iter().flatten();
        let replica = Rc::new(Replica {
            workload: sibling.map_or_else(
                || Rc::new(self.workload(&pod)),
                |it| Rc::clone(&it.workload),
            ),
            node,
            evicted_after_s: pod.spec.evicted_after_s(),
            tolerates_fence: pod
                .spec
                .toleration(TAINT_KEY, TAINT_VALUE, TAINT_EFFECT)
                .is_some(),
            volumes: volumes.collect(),
            services: services
                .filter(|it| pod.metadata.has_labels(&it.selector))
                .cloned()
                .collect(),
            name: pod.metadata.name,
        });
        for index in replica.services.iter().flat_map(|it| &it.webhooks) {
            self.webhooks[*index].backends.push(Rc::clone(&replica));
        }
        self.tenants[node].replicas.push(Rc::clone(&replica));
        self.replicas.entry(id).or_default().push(replica);
    }

    fn workload(&self, pod: &Pod) -> Workload {
        let ((kind, name), Pod { metadata, spec, .. }) = (controller(pod), pod);
        let is_default = |it: &Toleration| {
            matches!(
                it.key.as_deref(),
                Some(UNREACHABLE | "node.kubernetes.io/not-ready")
            ) && it.toleration_seconds == Some(300)
        };
        let namespace = self.namespaces.get(&metadata.namespace);
        // An eviction first adds a condition to the pod.
        let steps = [("UPDATE", "status"), ("DELETE", ""), ("CREATE", "")];
        let affinity = &spec.affinity.node_affinity;
        Workload {
            kind: kind.to_owned(),
            namespace: metadata.namespace.clone(),
            name: name.to_owned(),
            node_selector: spec.node_selector.clone().into_iter().collect(),
            affinity: affinity
                .required_during_scheduling_ignored_during_execution
                .clone(),
            has_own_tolerations: !spec.tolerations.iter().all(is_default),
            webhooks: self.webhooks_where(|it| {
                steps
                    .iter()
                    .any(|(operation, part)| sees(it, operation, "pods", part))
                    && namespace
                        .is_none_or(|labels| selects(it.namespace_selector.as_ref(), labels))
                    && selects(it.object_selector.as_ref(), &metadata.labels)
            }),
        }
    }

    /// By convention, a holder's identity starts with its host name: that of its pod or its node.
    async fn read_leases(&mut self, cluster: &Cluster, mut hosts: HashMap<String, NodeId>) {
        for (id, node) in self.nodes.iter().enumerate() {
            let short = node.metadata.name.split('.').next().unwrap_or_default();
            hosts.entry(short.to_owned()).or_insert(id);
        }
        let mut pods = Vec::from_iter(self.tenants.iter().flat_map(|it| &it.replicas).cloned());
        pods.sort_by(|a, b| a.name.cmp(&b.name));
        let now = cluster.now();
        let add = |this: &mut Self, Object::<LeaseSpec> { metadata, spec, .. }| {
            let Metadata {
                namespace, name, ..
            } = metadata;
            let duration_s = i64::from(spec.lease_duration_seconds.unwrap_or_default());
            let age_s = spec.renew_time.map(|at| now.duration_since(at.0).as_secs());
            if namespace == "kube-node-lease"
                || age_s.is_none_or(|it| it > duration_s + CLOCK_SKEW_S)
            {
                return;
            }
            let find = |host: &str| {
                let from = pods[pods.partition_point(|it| *it.name < *host)..].iter();
                let named = from.take_while(|it| it.name == host);
                let pod = named.max_by_key(|it| it.workload.namespace == namespace);
                Some((
                    pod.map(|it| it.node).or(hosts.get(host).copied())?,
                    pod.cloned(),
                ))
            };
            let identity = spec.holder_identity.unwrap_or_default() + "_";
            let mut ends = identity.rmatch_indices(['_', '-']);
            if let Some((node, holder)) = ends.find_map(|(end, _)| find(&identity[..end])) {
                let (name, duration_s) = (format!("{namespace}/{name}"), duration_s.unsigned_abs());
                this.tenants[node].leases.push(Lease {
                    name,
                    duration_s,
                    holder,
                });
            }
        };
        self.read(
            cluster,
            "/apis/coordination.k8s.io/v1/leases",
            "leaders",
            add,
        )
        .await;
    }
}

/// Returns the kind and name of a pod's workload.
fn controller(Pod { metadata, spec, .. }: &Pod) -> (&str, &str) {
    fn stem<'a>(name: &'a str, suffix: &str) -> Option<&'a str> {
        name.strip_suffix(suffix)?.strip_suffix('-')
    }
    let mut owners = metadata.owner_references.iter();
    let Some(owner) = owners.find(|it| it.controller == Some(true)) else {
        return ("Pod", &metadata.name);
    };
    match (
        owner.kind.as_str(),
        stem(&owner.name, metadata.label("pod-template-hash")),
    ) {
        ("ReplicaSet", Some(name)) => ("Deployment", name),
        ("Node", _) => (
            "StaticPod",
            stem(&metadata.name, &spec.node_name).unwrap_or(&metadata.name),
        ),
        (kind, _) => (kind, &owner.name),
    }
}
