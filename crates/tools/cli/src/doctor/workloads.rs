//! Reads swimlet's workloads, and finds those whose pods the API server rejects, that do not run, or
//! that have a CPU limit.
//!
//! An Event outlives its cause by up to an hour, so a workload's status decides whether a rejection
//! still applies.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment};
use k8s_openapi::api::core::v1::{ConfigMap, Event, Namespace, Pod};
use kube::{Api, ResourceExt};

use crate::cluster::Cluster;
use crate::doctor::cpu_limit::CpuLimit;
use crate::doctor::events::last_seen;
use crate::doctor::helm::Helm;
use crate::pagination;
use crate::pod_fault::{PodFault, Stage, node_of};

pub(super) const AGGREGATORS: &str = "swimlet-aggregator";
pub(super) const AGENTS: &str = "swimlet-agent";
const FAILED_CREATE: &str = "FailedCreate";

#[derive(Debug, Default)]
pub(super) struct Workloads {
    pub(super) rejections: Vec<Rejection>,
    /// The pods that do not run, by the name of their workload.
    pub(super) faulty_pods: BTreeMap<String, Vec<FaultyPod>>,
    /// The name of each node's agent pod.
    pub(super) agent_pods: BTreeMap<String, String>,
    /// The nodes whose agent pod is not Ready.
    pub(super) unready_agents: BTreeSet<String>,
    /// The number of pods with each limit.
    pub(super) cpu_limits: BTreeMap<CpuLimit, u64>,
    /// When the oldest pod of each ServiceAccount was created.
    pub(super) oldest_pods: BTreeMap<String, Timestamp>,
    /// The workloads that still have pods of an earlier revision.
    pub(super) rolling_out: BTreeSet<String>,
    /// Whether the aggregators' Deployment is known not to exist.
    pub(super) lacks_aggregators: bool,
    /// The names of Deployments that run aggregators in its place.
    pub(super) renamed: Vec<String>,
    pub(super) deployments: Vec<Deployment>,
    /// The settings; `None` if they cannot be read.
    pub(super) config_map: Option<ConfigMap>,
    pub(super) helm: Helm,
    /// Whether the namespace is known to be terminating.
    pub(super) is_terminating: bool,
}

/// A workload whose controller cannot create a pod.
#[derive(Debug)]
pub(super) struct Rejection {
    pub(super) kind: &'static str,
    pub(super) name: String,
    /// The controller's message, which quotes the API server.
    pub(super) message: String,
    pub(super) has_pods: bool,
}

/// A pod that does not run.
#[derive(Debug)]
pub(super) struct FaultyPod {
    pub(super) name: String,
    pub(super) node: Option<String>,
    pub(super) fault: PodFault,
}

impl Workloads {
    /// A list that cannot be read yields no finding. Other checks report the missing pods.
    pub(super) async fn gather(cluster: &Cluster) -> Self {
        let path = |kind| format!("/apis/apps/v1/namespaces/{}/{kind}", cluster.namespace);
        let (mut rejections, mut has_aggregators) = (Vec::new(), false);
        let (mut deployments, mut renamed) = (Vec::new(), Vec::new());
        let add = |deployment: Deployment| {
            if deployment.name_any().starts_with("swimlet-") {
                deployments.push(deployment.clone());
            }
            has_aggregators |= deployment.name_any() == AGGREGATORS;
            renamed.extend(runs_aggregators(&deployment).then(|| deployment.name_any()));
            rejections.extend(of_deployment(deployment));
        };
        let listed = pagination::for_each(cluster, &path("deployments"), None, add).await;

        let mut sets = Vec::new();
        let add = |set: DaemonSet| sets.push(set);
        drop(pagination::for_each(cluster, &path("daemonsets"), None, add).await);
        let rolling_out = rolling_out(&deployments, &sets);
        let mut helm = Helm::default();
        for deployment in &deployments {
            helm.add("deployment", &deployment.metadata);
        }
        for set in &sets {
            helm.add("daemonset", &set.metadata);
        }
        for set in sets.into_iter().filter(lacks_pods) {
            rejections.extend(of_daemon_set(cluster, set).await);
        }
        rejections.retain(|rejection| rejection.name.starts_with("swimlet-"));
        let maps = Api::namespaced(cluster.client.clone(), &cluster.namespace);
        let config_map: Option<ConfigMap> = cluster.call(maps.get("swimlet")).await.ok();
        if let Some(map) = &config_map {
            helm.add("configmap", &map.metadata);
        }
        let mut workloads = Self {
            deployments,
            config_map,
            helm,
            rejections,
            rolling_out,
            renamed: if has_aggregators { Vec::new() } else { renamed },
            lacks_aggregators: listed.is_ok() && !has_aggregators,
            is_terminating: !has_aggregators && is_terminating(cluster).await,
            ..Self::default()
        };
        let pods = format!("/api/v1/namespaces/{}/pods", cluster.namespace);
        let not_ended = "status.phase!=Failed,status.phase!=Succeeded";
        drop(
            pagination::for_each(cluster, &pods, Some(not_ended), |pod| {
                workloads.add_pod(&pod)
            })
            .await,
        );
        workloads
    }

    fn add_pod(&mut self, pod: &Pod) {
        let label = |key: &str| pod.labels().get(key).map(String::as_str);
        let is_current = label("app.kubernetes.io/name") == Some("swimlet")
            && pod.metadata.deletion_timestamp.is_none();
        let Some(component) = label("app.kubernetes.io/component").filter(|_| is_current) else {
            return;
        };
        if let Some(fault) = PodFault::of(pod) {
            let pods = self.faulty_pods.entry(format!("swimlet-{component}"));
            pods.or_default().push(FaultyPod {
                name: pod.name_any(),
                node: node_of(pod).cloned(),
                fault,
            });
        }
        if let Some(node) = node_of(pod).filter(|_| component == "agent") {
            self.agent_pods.insert(node.clone(), pod.name_any());
            let conditions = pod.status.iter().flat_map(|status| &status.conditions);
            let mut conditions = conditions.flatten();
            if !conditions.any(|ready| ready.type_ == "Ready" && ready.status == "True") {
                self.unready_agents.insert(node.clone());
            }
        }
        let account = (pod.spec.as_ref()).and_then(|spec| spec.service_account_name.clone());
        if let Some((account, created)) = account.zip(pod.creation_timestamp()) {
            let oldest = self.oldest_pods.entry(account).or_insert(created.0);
            *oldest = created.0.min(*oldest);
        }
        if let Some(limit) = CpuLimit::of(pod, component) {
            *self.cpu_limits.entry(limit).or_default() += 1;
        }
    }

    pub(super) fn rejects_aggregators(&self) -> bool {
        let mut rejections = self.rejections.iter();
        rejections.any(|rejection| rejection.name == AGGREGATORS)
    }

    pub(super) fn faulty_pods_of(&self, workload: &str) -> impl Iterator<Item = &FaultyPod> {
        self.faulty_pods.get(workload).into_iter().flatten()
    }

    /// Whether a rollout has reached pods whose containers fail. Speeding it up would spread them.
    pub(super) fn has_failing_rollout(&self, workload: &str) -> bool {
        let mut pods = self.faulty_pods_of(workload);
        self.rolling_out.contains(workload) && pods.any(|pod| pod.fault.stage == Stage::Failing)
    }
}

fn runs_aggregators(deployment: &Deployment) -> bool {
    let label = |key: &str| {
        let labels = deployment.spec.as_ref()?.selector.match_labels.as_ref()?;
        labels.get(key).map(String::as_str)
    };
    label("app.kubernetes.io/name") == Some("swimlet")
        && label("app.kubernetes.io/component") == Some("aggregator")
}

fn rolling_out(deployments: &[Deployment], sets: &[DaemonSet]) -> BTreeSet<String> {
    let deployments = deployments.iter().filter_map(|deployment| {
        let status = deployment.status.as_ref()?;
        (status.updated_replicas.unwrap_or(0) < status.replicas?).then(|| deployment.name_any())
    });
    let sets = sets.iter().filter_map(|set| {
        let status = set.status.as_ref()?;
        let updated = status.updated_number_scheduled.unwrap_or(0);
        (updated < status.current_number_scheduled).then(|| set.name_any())
    });
    deployments.chain(sets).collect()
}

async fn is_terminating(cluster: &Cluster) -> bool {
    let namespaces = Api::<Namespace>::all(cluster.client.clone());
    let namespace = cluster.call(namespaces.get(&cluster.namespace)).await;
    namespace.is_ok_and(|namespace| namespace.metadata.deletion_timestamp.is_some())
}

/// A Deployment has the message in a condition, for as long as it applies.
fn of_deployment(deployment: Deployment) -> Option<Rejection> {
    let (name, status) = (deployment.name_any(), deployment.status?);
    let failure = status.conditions?.into_iter().find(|condition| {
        condition.status == "True" && condition.reason.as_deref() == Some(FAILED_CREATE)
    })?;
    Some(Rejection {
        kind: "Deployment",
        name,
        message: failure.message?,
        has_pods: status.replicas > Some(0),
    })
}

fn lacks_pods(set: &DaemonSet) -> bool {
    let status = set.status.as_ref();
    status.is_some_and(|status| status.current_number_scheduled < status.desired_number_scheduled)
}

/// A DaemonSet has the controller's message only in Events.
async fn of_daemon_set(cluster: &Cluster, set: DaemonSet) -> Option<Rejection> {
    let path = format!("/api/v1/namespaces/{}/events", cluster.namespace);
    let fields = format!("reason={FAILED_CREATE},involvedObject.uid={}", set.uid()?);
    let mut events = Vec::<Event>::new();
    let listed = pagination::for_each(cluster, &path, Some(&fields), |event| events.push(event));
    listed.await.ok()?;
    Some(Rejection {
        kind: "DaemonSet",
        name: set.name_any(),
        message: events.into_iter().max_by_key(last_seen)?.message?,
        has_pods: set.status?.current_number_scheduled > 0,
    })
}
