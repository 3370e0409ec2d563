//! Reads Nodes, Pods, Events and the request log from the fake API server.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::events::v1::Event;
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt};
use swimlet_fake_api::{FakeApi, Verb};

use crate::replicas;

/// The readiness of Nodes and Pods at one moment.
#[derive(Debug, Default)]
pub(crate) struct Snapshot {
    /// Every Node's Ready status and reason.
    pub(crate) nodes: BTreeMap<String, (String, String)>,
    /// Nodes with at least one Ready pod.
    pub(crate) serving: BTreeSet<String>,
    /// Nodes whose pod of the ReplicaSet `web` is Ready.
    pub(crate) replicas: BTreeSet<String>,
}

impl Snapshot {
    /// Reads Nodes and Pods.
    pub(crate) async fn read(client: &Client) -> anyhow::Result<Self> {
        let params = ListParams::default();
        let nodes = Api::<Node>::all(client.clone()).list(&params).await;
        let pods = Api::<Pod>::all(client.clone()).list(&params).await;
        let mut snapshot = Self::default();
        for node in nodes.context("cannot list Nodes on the fake API server")? {
            let conditions = node.status.as_ref().and_then(|s| s.conditions.as_ref());
            let ready = conditions.and_then(|c| c.iter().find(|c| c.type_ == "Ready"));
            if let Some(ready) = ready {
                let reason = ready.reason.clone().unwrap_or_default();
                snapshot
                    .nodes
                    .insert(node.name_any(), (ready.status.clone(), reason));
            }
        }
        for pod in pods.context("cannot list Pods on the fake API server")? {
            let is_replica = replicas::node_of(&pod.name_any()).is_some();
            if let (true, Some(node)) = (is_ready(&pod), pod.spec.and_then(|s| s.node_name)) {
                snapshot.replicas.extend(is_replica.then(|| node.clone()));
                snapshot.serving.insert(node);
            }
        }
        Ok(snapshot)
    }

    /// The Ready status of a node.
    pub(crate) fn status(&self, node: &str) -> &str {
        self.nodes.get(node).map_or("", |(status, _)| status)
    }

    /// The reason of a node's Ready status.
    pub(crate) fn reason(&self, node: &str) -> &str {
        self.nodes.get(node).map_or("", |(_, reason)| reason)
    }
}

/// Whether the pod's Ready condition is True.
pub(crate) fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.as_ref().and_then(|s| s.conditions.as_ref());
    conditions.is_some_and(|c| c.iter().any(|c| c.type_ == "Ready" && c.status == "True"))
}

/// An Event of an aggregator or the fencer.
#[derive(Debug)]
pub(crate) struct EventSummary {
    /// The name of the Event object.
    pub(crate) name: String,
    pub(crate) reason: String,
    pub(crate) note: String,
    pub(crate) regarding_kind: String,
    pub(crate) regarding: String,
}

/// The Events of the aggregators and the fencer.
pub(crate) async fn events(client: &Client) -> anyhow::Result<Vec<EventSummary>> {
    let events = Api::<Event>::all(client.clone());
    let events = events.list(&ListParams::default()).await;
    let events = events.context("cannot list Events on the fake API server")?;
    let summarize = |event: Event| {
        let regarding = event.regarding.clone().unwrap_or_default();
        EventSummary {
            name: event.name_any(),
            reason: event.reason.unwrap_or_default(),
            note: event.note.unwrap_or_default(),
            regarding_kind: regarding.kind.unwrap_or_default(),
            regarding: regarding.name.unwrap_or_default(),
        }
    };
    Ok(events.into_iter().map(summarize).collect())
}

/// Returns the Nodes that a client other than a kubelet has patched, according to the request log.
pub(crate) fn marked_nodes(fake_api: &FakeApi) -> BTreeSet<String> {
    patched(fake_api, "nodes")
}

/// Like [`marked_nodes`], for the nodes' replicas. A poll can miss a mark that is soon undone.
pub(crate) fn nodes_of_marked_replicas(fake_api: &FakeApi) -> BTreeSet<String> {
    let pods = patched(fake_api, "pods");
    let nodes = pods.iter().filter_map(|pod| replicas::node_of(pod));
    nodes.map(str::to_owned).collect()
}

fn patched(fake_api: &FakeApi, resource: &str) -> BTreeSet<String> {
    let patches = fake_api.requests().into_iter().filter(|request| {
        request.verb == Verb::Patch
            && request.resource == resource
            && !request.user_agent.starts_with("kubelet/")
            && (200..300).contains(&request.code)
    });
    patches.filter_map(|request| request.name).collect()
}
