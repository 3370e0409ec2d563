//! Reads where everything runs. Each pod is reduced to a [`Replica`] as its page arrives.

use std::cell::OnceCell;
use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use k8s_openapi::api::admissionregistration::v1::ValidatingWebhook;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::coordination::v1::LeaseSpec;
use k8s_openapi::api::core::v1::{NamespaceSpec, PersistentVolumeSpec};
use k8s_openapi::api::storage::v1::CSIDriverSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::ResourceExt;
use serde::de::DeserializeOwned;
use swimlet_fence::{TAINT_EFFECT, TAINT_KEY, TAINT_VALUE};
use swimlet_kube_io::{PodSelectors, Rollout};

use super::job::Job;
use super::workload::{
    Controller, NodeId, Owner, Replica, Service, ServiceObject, Step, Volume, Workload,
};
use crate::cluster::Cluster;
use crate::fencing::Unreadable;
use crate::objects::{Labels, Metadata, Node, Object, Pod};
use crate::pagination;
use crate::webhooks::{self, sees, selects};

/// The time limit of one list. By then its continue token has expired.
const LIST_TIMEOUT: Duration = Duration::from_mins(10);
/// A Lease counts as abandoned this long after its expiry, which allows for its holder's clock.
const CLOCK_SKEW_S: i64 = 300;
/// The kubelet's default `nodeLeaseDurationSeconds`.
const DEFAULT_NODE_LEASE_S: i64 = 40;

#[derive(Default)]
pub(super) struct Snapshot {
    pub(super) nodes: Vec<Node>,
    pub(super) control_plane: Vec<NodeId>,
    /// What each node runs.
    pub(super) node_workloads: Vec<NodeWorkloads>,
    /// The Ready pods by [`Workload::id`].
    pub(super) replicas: HashMap<String, Vec<Rc<Replica>>>,
    pub(super) webhooks: Vec<Webhook>,
    pub(super) not_checked: Vec<String>,
    /// Whether Cilium's agent runs. It routes pods' requests to Services even beside kube-proxy.
    pub(super) has_cilium: bool,
    /// The Jobs that have a Ready pod, by [`Workload::id`].
    pub(super) jobs: HashMap<String, Job>,
    /// By namespace, and then by the last value of their selector.
    services: HashMap<String, HashMap<String, Vec<Rc<Service>>>>,
    /// By `namespace/claim`.
    volumes: HashMap<String, Rc<Volume>>,
    namespaces: HashMap<String, Labels>,
    /// By `namespace/name`.
    rollouts: HashMap<String, Rollout>,
}

#[derive(Default)]
pub(super) struct NodeWorkloads {
    pub(super) replicas: Vec<Rc<Replica>>,
    pub(super) leases: Vec<Lease>,
    /// Whether one of its pods delays the Node's mark.
    pub(super) is_delayed: bool,
    /// Whether its kubelet renews a Lease at least as often as by default.
    pub(super) has_default_lease: bool,
}

/// A webhook that fails closed.
pub(super) struct Webhook {
    pub(super) spec: ValidatingWebhook,
    pub(super) backends: Vec<Rc<Replica>>,
    /// The steps of a pod's replacement that its rules match.
    pub(super) pod_steps: Vec<Step>,
}

pub(super) struct Lease {
    /// `namespace/name`.
    pub(super) name: String,
    pub(super) duration_s: u64,
    /// `None` if the holder is named after its node.
    pub(super) holder: Option<Rc<Replica>>,
}

impl Webhook {
    fn new(spec: ValidatingWebhook) -> Self {
        let steps = [
            (Step::Status, "UPDATE", "status"),
            (Step::Delete, "DELETE", ""),
            (Step::Create, "CREATE", ""),
        ];
        let seen = steps.into_iter();
        let seen = seen.filter(|(_, operation, part)| sees(&spec, operation, "pods", part));
        Self {
            pod_steps: seen.map(|(step, ..)| step).collect(),
            spec,
            backends: Vec::new(),
        }
    }

    /// Whether it sees the Node's mark or its taints.
    pub(super) fn sees_updates_of(&self, node: &Node) -> bool {
        let is_seen = |part| sees(&self.spec, "UPDATE", "nodes", part);
        (is_seen("") || is_seen("status"))
            && selects(self.spec.object_selector.as_ref(), &node.metadata.labels)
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
            this.node_workloads.push(NodeWorkloads::default());
        };
        snapshot
            .read(cluster, "/api/v1/nodes", "everything", add)
            .await;
        snapshot
    }

    /// Returns when a standby takes over a Lease; 0 if its holder is on none of the `lost` nodes.
    pub(super) fn election_s(&self, lost: &BTreeSet<NodeId>, name: &str) -> u64 {
        let mut leases = lost.iter().flat_map(|id| &self.node_workloads[*id].leases);
        let lease = leases.find(|lease| lease.name == name);
        lease.map_or(0, |lease| lease.duration_s)
    }

    pub(super) async fn read_workloads(&mut self, cluster: &Cluster, waiting: &PodSelectors) {
        self.read_webhooks(cluster).await;
        self.read(
            cluster,
            "/api/v1/services",
            "Services and webhooks",
            Self::add_service,
        )
        .await;
        self.read_volumes(cluster).await;
        self.read_daemon_sets(cluster).await;
        let names = self.nodes.iter().map(|node| node.metadata.name.clone());
        let nodes: HashMap<_, NodeId> = names.zip(0..).collect();
        let add = |this: &mut Self, pod: Pod| {
            this.has_cilium |= pod.metadata.label("k8s-app") == "cilium";
            if let Some(node) = nodes.get(&pod.spec.node_name).filter(|_| pod.is_ready()) {
                let (labels, annotations) = (&pod.metadata.labels, &pod.metadata.annotations);
                let node_workloads = &mut this.node_workloads[*node];
                node_workloads.is_delayed |= waiting.delays_node(labels, annotations);
                this.add_pod(pod, *node, waiting);
            }
        };
        if !self.read(cluster, "/api/v1/pods", "workloads", add).await {
            // In a part of the list, any pod may look like its workload's only one.
            self.node_workloads.fill_with(NodeWorkloads::default);
            self.webhooks.clear();
        }
        self.read_jobs(cluster).await;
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
        let Err(fault) =
            pagination::for_each_within(cluster, path, None, LIST_TIMEOUT, &bar, visit).await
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
        let failing_closed = all
            .into_iter()
            .filter(|webhook| webhook.failure_policy.as_deref() != Some("Ignore"));
        self.webhooks.extend(failing_closed.map(Webhook::new));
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

    fn add_service(&mut self, object: ServiceObject) {
        let metadata = &object.0.metadata;
        let serves = |index: &usize| {
            let backend = self.webhooks[*index].spec.client_config.service.as_ref();
            backend.is_some_and(|backend| {
                backend.namespace == metadata.namespace && backend.name == metadata.name
            })
        };
        let webhooks = (0..self.webhooks.len()).filter(serves).collect();
        let namespace = metadata.namespace.clone();
        let service = Service::new(object, webhooks);
        if let Some((_, value)) = service.selector.last() {
            let by_value = self.services.entry(namespace).or_default();
            let services = by_value.entry(value.clone()).or_default();
            services.push(Rc::new(service));
        }
    }

    fn services_of(&self, pod: &Metadata) -> Vec<Rc<Service>> {
        let Some(by_value) = self.services.get(&pod.namespace) else {
            return Vec::new();
        };
        let values = BTreeSet::from_iter(pod.labels.values());
        let candidates = values.into_iter().filter_map(|value| by_value.get(value));
        let selects = |service: &&Rc<Service>| pod.has_labels(&service.selector);
        candidates.flatten().filter(selects).cloned().collect()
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
                && spec.csi.is_none_or(|csi| !unattached.contains(&csi.driver));
            let is_exclusive = |mode: &String| {
                mode == "ReadWriteOncePod" || (mode == "ReadWriteOnce" && is_attached)
            };
            let volume = Volume {
                is_exclusive: spec.access_modes.iter().flatten().all(is_exclusive),
                affinity: spec.node_affinity.and_then(|affinity| affinity.required),
            };
            this.volumes
                .insert(format!("{namespace}/{name}"), Rc::new(volume));
        };
        self.read(cluster, "/api/v1/persistentvolumes", "volumes", add)
            .await;
    }

    async fn read_daemon_sets(&mut self, cluster: &Cluster) {
        let add = |this: &mut Self, set: DaemonSet| {
            let name = format!("{}/{}", set.namespace().unwrap_or_default(), set.name_any());
            this.rollouts.insert(name, Rollout::of(&set));
        };
        self.read(cluster, "/apis/apps/v1/daemonsets", "rollouts", add)
            .await;
    }

    /// Whether the pod's DaemonSet would delete it. One that was not read might.
    fn is_outdated(&self, pod: &Metadata) -> bool {
        let name = |owner: &OwnerReference| format!("{}/{}", pod.namespace, owner.name);
        let rollout = pod.controller().and_then(|it| self.rollouts.get(&name(it)));
        rollout.is_none_or(|rollout| rollout.replaces(&pod.labels))
    }

    fn add_pod(&mut self, pod: Pod, node: NodeId, waiting: &PodSelectors) {
        let services = self.services_of(&pod.metadata);
        if let Ok(host) = pod.spec.node_name.parse() {
            for service in &services {
                service.add_endpoint(&pod, &host);
            }
        }
        let Some(owner) = Owner::of(&pod) else {
            return;
        };
        let namespace = &pod.metadata.namespace;
        let id = format!("{} {namespace}/{}", owner.kind, owner.name);
        let names_its_node = owner.has_template() && pod.names_its_node();
        let sibling = self.replicas.get(&id).and_then(|replicas| replicas.first());
        let claims = pod
            .spec
            .volumes
            .iter()
            .flat_map(|volume| &volume.persistent_volume_claim);
        let volumes = claims.map(|claim| {
            self.volumes
                .get(&format!("{namespace}/{}", claim.claim_name))
                .cloned()
        });
        let traits = pod.parts().traits(waiting);
        let replica = Rc::new(Replica {
            workload: sibling.map_or_else(
                || {
                    Rc::new(Workload::new(
                        id.clone(),
                        owner,
                        &pod,
                        self.webhooks_of(&pod.metadata),
                    ))
                },
                |sibling| Rc::clone(&sibling.workload),
            ),
            node,
            names_its_node,
            evicted_after_s: pod.spec.evicted_after_s(),
            tolerates_fence: pod
                .spec
                .toleration(TAINT_KEY, TAINT_VALUE, TAINT_EFFECT)
                .is_some(),
            traits,
            is_outdated: traits.owner == swimlet_kube_logic::Owner::DaemonSet
                && self.is_outdated(&pod.metadata),
            volumes: volumes.collect(),
            services,
            leaves_early: OnceCell::new(),
            obstacle: OnceCell::new(),
            name: pod.metadata.name,
        });
        for index in replica
            .services
            .iter()
            .flat_map(|service| &service.webhooks)
        {
            self.webhooks[*index].backends.push(Rc::clone(&replica));
        }
        self.node_workloads[node].replicas.push(Rc::clone(&replica));
        self.replicas.entry(id).or_default().push(replica);
    }

    /// Returns the webhooks that see a step of the pod's replacement.
    fn webhooks_of(&self, pod: &Metadata) -> Vec<(usize, Step)> {
        let namespace = self.namespaces.get(&pod.namespace);
        let mut matching = Vec::new();
        for (index, webhook) in self.webhooks.iter().enumerate() {
            let (spec, pod_steps) = (&webhook.spec, &webhook.pod_steps);
            if !pod_steps.is_empty()
                && namespace.is_none_or(|labels| selects(spec.namespace_selector.as_ref(), labels))
                && selects(spec.object_selector.as_ref(), &pod.labels)
            {
                matching.extend(pod_steps.iter().map(|step| (index, *step)));
            }
        }
        matching
    }

    async fn read_jobs(&mut self, cluster: &Cluster) {
        let mut replicas = self
            .node_workloads
            .iter()
            .flat_map(|node_workloads| &node_workloads.replicas);
        if !replicas.any(|replica| replica.workload.controller == Controller::Job) {
            return;
        }
        let add = |this: &mut Self, job: Job| {
            let id = format!("Job {}/{}", job.metadata.namespace, job.metadata.name);
            if this.replicas.contains_key(&id) {
                this.jobs.insert(id, job);
            }
        };
        self.read(cluster, "/apis/batch/v1/jobs", "Jobs", add).await;
    }

    /// By convention, a holder's identity starts with its host name: that of its pod or its node.
    async fn read_leases(&mut self, cluster: &Cluster, mut hosts: HashMap<String, NodeId>) {
        for (id, node) in self.nodes.iter().enumerate() {
            let short = node.metadata.name.split('.').next().unwrap_or_default();
            hosts.entry(short.to_owned()).or_insert(id);
        }
        let mut pods = Vec::from_iter(
            self.node_workloads
                .iter()
                .flat_map(|node_workloads| &node_workloads.replicas)
                .cloned(),
        );
        pods.sort_by(|a, b| a.name.cmp(&b.name));
        let now = cluster.now();
        let add = |this: &mut Self, Object::<LeaseSpec> { metadata, spec, .. }| {
            let Metadata {
                namespace, name, ..
            } = metadata;
            let duration_s = i64::from(spec.lease_duration_seconds.unwrap_or_default());
            let age_s = spec.renew_time.map(|at| now.duration_since(at.0).as_secs());
            if age_s.is_none_or(|age_s| age_s > duration_s + CLOCK_SKEW_S) {
                return;
            }
            if namespace == "kube-node-lease" {
                if let Some(node) = hosts.get(&name) {
                    this.node_workloads[*node].has_default_lease =
                        duration_s <= DEFAULT_NODE_LEASE_S;
                }
                return;
            }
            let find = |host: &str| {
                let from = pods[pods.partition_point(|pod| *pod.name < *host)..].iter();
                let named = from.take_while(|pod| pod.name == host);
                let pod = named.max_by_key(|pod| pod.workload.namespace == namespace);
                let node = pod.map(|pod| pod.node).or(hosts.get(host).copied())?;
                Some((node, pod.cloned()))
            };
            // Tries each prefix that ends before a separator as the host name, longest first.
            let identity = spec.holder_identity.unwrap_or_default() + "_";
            let mut ends = identity.rmatch_indices(['_', '-']);
            if let Some((node, holder)) = ends.find_map(|(end, _)| find(&identity[..end])) {
                let (name, duration_s) = (format!("{namespace}/{name}"), duration_s.unsigned_abs());
                this.node_workloads[node].leases.push(Lease {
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
