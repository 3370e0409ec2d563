//! What the API server says of the demo's nodes and pods, and who wrote it.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::events::v1::Event;
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt};
use swimlet_standin::{Standin, Verb};

/// The API server's picture at one moment.
#[derive(Debug, Default)]
pub(crate) struct Picture {
    /// Every Node's Ready status and reason.
    pub(crate) nodes: BTreeMap<String, (String, String)>,
    /// Nodes of which some pod is Ready.
    pub(crate) serving: BTreeSet<String>,
}

impl Picture {
    /// Reads Nodes and Pods.
    pub(crate) async fn take(client: &Client) -> anyhow::Result<Self> {
        let params = ListParams::default();
        let nodes = Api::<Node>::all(client.clone()).list(&params).await;
        let pods = Api::<Pod>::all(client.clone()).list(&params).await;
        let mut picture = Self::default();
        for node in nodes.context("cannot list Nodes on the fake API server")? {
            let conditions = node.status.as_ref().and_then(|s| s.conditions.as_ref());
            let ready = conditions.and_then(|c| c.iter().find(|c| c.type_ == "Ready"));
            if let Some(ready) = ready {
                let reason = ready.reason.clone().unwrap_or_default();
                picture
                    .nodes
                    .insert(node.name_any(), (ready.status.clone(), reason));
            }
        }
        for pod in pods.context("cannot list Pods on the fake API server")? {
            if let (true, Some(node)) = (is_ready(&pod), pod.spec.and_then(|s| s.node_name)) {
                picture.serving.insert(node);
            }
        }
        Ok(picture)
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
pub(crate) struct Said {
    /// Its own name.
    pub(crate) name: String,
    pub(crate) reason: String,
    pub(crate) note: String,
    pub(crate) about_kind: String,
    pub(crate) about: String,
}

/// The Events of the aggregators and the fencer.
pub(crate) async fn events(client: &Client) -> anyhow::Result<Vec<Said>> {
    let events = Api::<Event>::all(client.clone());
    let events = events.list(&ListParams::default()).await;
    let events = events.context("cannot list Events on the fake API server")?;
    let said = |event: Event| {
        let about = event.regarding.clone().unwrap_or_default();
        Said {
            name: event.name_any(),
            reason: event.reason.unwrap_or_default(),
            note: event.note.unwrap_or_default(),
            about_kind: about.kind.unwrap_or_default(),
            about: about.name.unwrap_or_default(),
        }
    };
    Ok(events.into_iter().map(said).collect())
}

/// Nodes whose status anyone but their own kubelet has written, by the request log.
pub(crate) fn written(standin: &Standin) -> BTreeSet<String> {
    let of_others = standin.requests().into_iter().filter(|request| {
        request.verb == Verb::Patch
            && request.resource == "nodes"
            && !request.user_agent.starts_with("kubelet/")
            && (200..300).contains(&request.code)
    });
    of_others.filter_map(|request| request.name).collect()
}
