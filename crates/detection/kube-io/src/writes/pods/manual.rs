//! Marking pods with an operator's credentials, when no aggregator may.
//!
//! It has the pod controller's live read of the Node and its preconditions on each patch. It needs no leader, ignores
//! pauses and holds, and records no Events. The caller decides which Nodes have failed.

use std::future::pending;
use std::time::Duration;

use futures::future::join_all;
use kube::Client;
use swimlet_judge::{NodeRef, ReadyStatus};
use swimlet_kube_logic::{MarkReason, NODES_MAX, PODS_AT_ONCE, Pod, PodChange};

use super::calls;
use crate::connection::fault::Fault;
use crate::objects::node::NodeView;
use crate::objects::pod_selectors::PodSelectors;
use crate::watches::list_watch::Collection;

/// How often a Node's pods are listed while some change before their patch.
const LISTS_MAX: usize = 4;
/// Nodes per page: about 10 MB with their image lists.
const PAGE: u16 = 250;
/// The timeout for one page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// A Node that was `Ready=Unknown` when it was listed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownNode {
    node: NodeRef,
    is_ours: bool,
    /// The condition's `lastTransitionTime`, which tells one failure from the next.
    transition: Option<i64>,
}

/// The result of marking one Node's pods.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The number of pods that were set to `Ready=False`.
    pub marked: u64,
    /// Whether all pods were handled; `false` if the Node recovered, changed or was deleted first.
    pub complete: Result<bool, Fault>,
}

/// Lists the Nodes that are `Ready=Unknown`, including those that swimlet did not mark.
///
/// # Errors
/// If a request fails, or the cluster has more than [`NODES_MAX`] Nodes.
pub async fn unknown_nodes(client: &Client) -> Result<Vec<UnknownNode>, Fault> {
    let nodes = Collection::nodes(client);
    let (mut unknown, mut token) = (Vec::new(), None);
    for _ in 0..=NODES_MAX / usize::from(PAGE) {
        let page = nodes.page(PAGE.into(), PAGE_TIMEOUT, token).await?;
        let views;
        (views, token) = page.into_parts();
        unknown.extend(views.iter().filter_map(UnknownNode::of));
        if token.is_none() {
            return Ok(unknown);
        }
    }
    Err(Fault::Unusable(format!(
        "the list has more than {NODES_MAX} Nodes"
    )))
}

impl UnknownNode {
    fn of(view: &NodeView) -> Option<Self> {
        let ready = view.ready()?.ready();
        (ready.status == ReadyStatus::Unknown).then_some(Self {
            node: view.node_ref().ok()?,
            is_ours: ready.ours,
            transition: ready.transition,
        })
    }

    /// Returns the Node's name and UID.
    #[must_use]
    pub const fn node(&self) -> &NodeRef {
        &self.node
    }

    /// Returns whether swimlet set the condition.
    #[must_use]
    pub const fn is_ours(&self) -> bool {
        self.is_ours
    }

    /// Counts the pods that [`Self::mark_pods`] would change.
    ///
    /// # Errors
    /// If the pods cannot be listed.
    pub async fn ready_pods(&self, client: &Client) -> Result<usize, Fault> {
        Ok(self.list(client, 0).await?.len())
    }

    /// Sets the Node's pods to `Ready=False`, as long as the Node keeps the listed condition. Each patch may wait
    /// for admission webhooks as long as the API server does.
    pub async fn mark_pods(&self, client: &Client) -> Outcome {
        let (mut marked, mut version, mut lists) = (0, 0, 1..LISTS_MAX);
        loop {
            let complete = self.mark_listed(client, &mut marked, &mut version).await;
            if complete != Err(Fault::Conflict) || lists.next().is_none() {
                return Outcome { marked, complete };
            }
        }
    }

    async fn mark_listed(
        &self,
        client: &Client,
        marked: &mut u64,
        version: &mut u64,
    ) -> Result<bool, Fault> {
        let mut failed = None;
        for pods in self.list(client, *version).await?.chunks(PODS_AT_ONCE) {
            let live = calls::get_node(client, &self.node).await?;
            if live.as_ref().and_then(Self::of).as_ref() != Some(self) {
                return Ok(false);
            }
            let change = PodChange::Mark(MarkReason::NodeFailed);
            let patches = pods
                .iter()
                .map(|pod| calls::patch(client, pod, change, pending()));
            for result in join_all(patches).await {
                match result {
                    Ok(stored) => (*marked, *version) = (*marked + 1, stored.max(*version)),
                    Err(Fault::NotFound) => {}
                    Err(fault) if fault.retry_after().is_some() => return Err(fault),
                    // Continue with the other pods.
                    Err(fault) => failed = Some(fault),
                }
            }
        }
        failed.map_or(Ok(true), Err)
    }

    async fn list(&self, client: &Client, not_older_than: u64) -> Result<Vec<Pod>, Fault> {
        let none = PodSelectors::default();
        let (mut pods, _) = calls::list(client, &self.node, not_older_than, &none).await?;
        pods.retain(|pod| pod.facts.readiness.is_ready());
        Ok(pods)
    }
}
