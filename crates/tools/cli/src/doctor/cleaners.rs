//! Reads the connection cleaners' pods, and what the cleaners have reported.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use swimlet_api::v1::connections::{Cleaner, Connections};

use crate::aggregators::Discovery;
use crate::cluster::Cluster;
use crate::pagination;
use crate::pod_fault::{PodFault, node_of};

/// How long a new pod may wait for its certificate: the kubelet mounts the CA within two minutes,
/// and the cleaner then retries.
const START_S: i64 = 180;

#[derive(Debug, Default)]
pub(super) struct Cleaners {
    pub(super) connected: Vec<Cleaner>,
    /// The node and the state of each pod.
    pub(super) pods: Vec<(String, PodState)>,
}

/// What a cleaner's pod shows. It becomes Ready when an aggregator first answers.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PodState {
    /// With the kubelet's message, or the phase.
    NotRunning(String),
    /// Not Ready, and so new that it may still wait for the CA.
    Starting,
    NotReady,
    Ready,
}

impl Cleaners {
    /// Returns `None` if the cleaners are off.
    pub(super) async fn gather(
        cluster: &Cluster,
        discovery: &Discovery,
    ) -> Option<Result<Self, String>> {
        if !crate::connections::is_enabled(discovery) {
            return None;
        }
        let path = format!("/api/v1/namespaces/{}/pods", cluster.namespace);
        let mut pods = Vec::new();
        let add = |pod| pods.extend(describe(pod, cluster.now()));
        let listed = pagination::for_each(cluster, &path, None, add).await;
        if let Err(fault) = listed {
            return Some(Err(format!("cannot list the cleaners' pods: {fault}")));
        }
        let view = discovery.query_best::<Connections>(cluster, "connections");
        Some(view.await.map(|connections| Self {
            connected: connections.cleaners,
            pods,
        }))
    }
}

pub(super) fn describe(pod: Pod, now: Timestamp) -> Option<(String, PodState)> {
    if pod.labels().get("app.kubernetes.io/component")? != "connection-cleaner" {
        return None;
    }
    let node = node_of(&pod)?.clone();
    let cause = PodFault::of(&pod).map(|fault| fault.to_string());
    let status = pod.status.unwrap_or_default();
    let mut conditions = status.conditions.iter().flatten();
    let is_ready = conditions.any(|ready| ready.type_ == "Ready" && ready.status == "True");
    let created = pod.metadata.creation_timestamp;
    let is_new = created.is_some_and(|at| now.duration_since(at.0).as_secs() < START_S);
    let state = match cause.or(status.phase.filter(|phase| phase != "Running")) {
        Some(cause) => PodState::NotRunning(cause),
        None if is_ready => PodState::Ready,
        None if is_new => PodState::Starting,
        None => PodState::NotReady,
    };
    Some((node, state))
}
