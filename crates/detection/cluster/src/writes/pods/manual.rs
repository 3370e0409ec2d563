//! Marking pods with an operator's credentials, when no aggregator may.
//!
//! This runs the aggregator's own pass, with the same live read of the Node and the same
//! preconditions on each patch. It needs no leader, ignores pauses and holds, and records no Events.
//! The caller decides which Nodes have failed.

use std::sync::atomic::Ordering;
use std::time::Duration;

use kube::Client;
use swimlet_judge::NodeRef;

use super::PodStats;
use super::mark::{Pass, outage_of, ready_pods};
use crate::connection::fault::Fault;
use crate::watches::list_watch::Collection;
use swimlet_client::{NODE_READ_AGE_MAX, NODES_MAX, Outage, PassEnd};

/// Nodes per page: about 10 MB with their image lists.
const PAGE: u16 = 250;
/// The timeout for one page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// A Node that was `Ready=Unknown` when it was listed.
#[derive(Clone, Debug)]
pub struct UnknownNode(Outage);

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
        unknown.extend(views.iter().filter_map(outage_of).map(UnknownNode));
        if token.is_none() {
            return Ok(unknown);
        }
    }
    Err(Fault::Unusable(format!(
        "the list has more than {NODES_MAX} Nodes"
    )))
}

impl UnknownNode {
    /// Returns the Node's name and UID.
    #[must_use]
    pub const fn node(&self) -> &NodeRef {
        &self.0.node
    }

    /// Returns whether swimlet set the condition.
    #[must_use]
    pub const fn is_ours(&self) -> bool {
        self.0.is_own_mark()
    }

    /// Counts the pods that [`Self::mark_pods`] would change.
    ///
    /// # Errors
    /// If the pods cannot be listed.
    pub async fn ready_pods(&self, client: &Client) -> Result<usize, Fault> {
        let stats = PodStats::default();
        Ok(ready_pods(client, &self.0, &stats).await?.len())
    }

    /// Sets the Node's pods to `Ready=False`, as long as the Node keeps the listed condition.
    pub async fn mark_pods(&self, client: &Client) -> Outcome {
        self.run_pass(client, NODE_READ_AGE_MAX).await
    }

    /// Like [`Self::mark_pods`], but the live read of the Node stays valid for `node_read_age_max`.
    #[cfg(feature = "test-hooks")]
    pub async fn mark_pods_within(&self, client: &Client, node_read_age_max: Duration) -> Outcome {
        self.run_pass(client, node_read_age_max).await
    }

    async fn run_pass(&self, client: &Client, node_read_age_max: Duration) -> Outcome {
        let stats = PodStats::default();
        let pass = Pass {
            client,
            outage: &self.0,
            stats: &stats,
            aggregator: None,
            node_read_age_max,
        };
        let ended = pass.run().await;
        Outcome {
            marked: stats.marked.load(Ordering::Relaxed),
            complete: ended.map(|ended| matches!(ended, PassEnd::Done(_))),
        }
    }
}
