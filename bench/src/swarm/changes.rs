//! Watches Nodes, the users' pods and their endpoints, and reports when one leaves or regains its readiness.

use std::collections::HashMap;
use std::fmt::Debug;
use std::time::Instant;

use futures::StreamExt;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use swimlet_judge::IN_TREE_REASON;
use tokio::sync::mpsc;

use super::{Kubelets, index_of};
use crate::machine::now;

/// The kinds of object whose readiness is watched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    Node,
    /// A pod of a ReplicaSet.
    Replica,
    /// A pod of a DaemonSet of the users.
    Daemon,
    /// A replica's entry in a slice.
    Endpoint,
}

/// A subject was marked, or is ready again.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    /// The node's index.
    pub(crate) node: usize,
    pub(crate) subject: Subject,
    /// The name of the Node or the pod.
    pub(crate) name: String,
    pub(crate) is_mark: bool,
    /// Whether the controller manager made it.
    pub(crate) is_by_kubernetes: bool,
    /// When the watch delivered the change.
    pub(crate) at: Instant,
}

/// Sends each change to `changes`, until the receiver is dropped. `kubelets` learn of those that concern them.
pub(super) async fn watch_all(
    client: Client,
    kubelets: Option<&Kubelets>,
    changes: mpsc::Sender<Change>,
) {
    let nodes = Api::all(client.clone());
    let pods = Api::default_namespaced(client.clone());
    let slices = Api::default_namespaced(client);
    tokio::join!(
        watch(nodes, |node| read_node(node, kubelets), &changes),
        watch(pods, |pod| read_pod(pod, kubelets), &changes),
        watch(slices, read_slice, &changes),
    );
}

/// `read` returns the current state of each subject in an object.
async fn watch<K, States>(api: Api<K>, read: impl Fn(K) -> States, changes: &mpsc::Sender<Change>)
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
    States: IntoIterator<Item = Change>,
{
    let objects = watcher(api, watcher::Config::default());
    let mut objects = std::pin::pin!(objects.default_backoff().applied_objects());
    let mut known = HashMap::new();
    while let Some(object) = objects.next().await {
        let object = object.inspect_err(|error| tracing::debug!(%error, "a watch restarts"));
        for state in Vec::from_iter(object.into_iter().flat_map(&read)) {
            let was_marked = known.insert(state.name.clone(), state.is_mark);
            if was_marked == Some(!state.is_mark) && changes.send(state).await.is_err() {
                return;
            }
        }
    }
}

fn read_node(node: Node, kubelets: Option<&Kubelets>) -> Option<Change> {
    let name = node.name_any();
    let (index, status) = (index_of(&name)?, node.status?);
    let is_asked = status
        .node_info
        .is_some_and(|info| !info.kube_proxy_version.is_empty());
    let mut conditions = status.conditions?.into_iter();
    let ready = conditions.find(|condition| condition.type_ == "Ready")?;
    if let Some(kubelets) = kubelets {
        kubelets.observe(index, ready.status != "True", is_asked);
    }
    Some(Change {
        node: index,
        subject: Subject::Node,
        name,
        is_mark: ready.status == "Unknown",
        is_by_kubernetes: ready.reason.as_deref() == Some(IN_TREE_REASON),
        at: now(),
    })
}

fn read_pod(pod: Pod, kubelets: Option<&Kubelets>) -> Option<Change> {
    let subject = match pod.owner_references().first()?.kind.as_str() {
        "DaemonSet" => Subject::Daemon,
        _ => Subject::Replica,
    };
    // A later write of Ready takes that field from it, and it owns no other.
    let mut managers = pod.managed_fields().iter();
    let is_by_kubernetes =
        managers.any(|it| it.manager.as_deref() == Some("kube-controller-manager"));
    let (name, node) = (pod.name_any(), index_of(&pod.spec?.node_name?)?);
    let mut conditions = pod.status?.conditions?.into_iter();
    let ready = conditions.find(|condition| condition.type_ == "Ready")?;
    let is_mark = ready.status == "False";
    if let Some(kubelets) = kubelets {
        kubelets.observe_pod(node, &name, is_mark);
    }
    Some(Change {
        node,
        subject,
        name,
        is_mark,
        is_by_kubernetes,
        at: now(),
    })
}

fn read_slice(slice: EndpointSlice) -> Vec<Change> {
    let read = |endpoint: Endpoint| {
        Some(Change {
            node: index_of(&endpoint.node_name?)?,
            subject: Subject::Endpoint,
            name: endpoint.target_ref?.name?,
            is_mark: endpoint.conditions?.ready == Some(false),
            is_by_kubernetes: true,
            at: now(),
        })
    };
    let endpoints = slice.endpoints.into_iter();
    endpoints.filter_map(read).collect()
}
