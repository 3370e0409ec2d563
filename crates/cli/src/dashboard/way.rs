//! The way to the aggregator that leads.
//!
//! All aggregators are looked at when the page begins, when the one that it asks is lost or leads
//! no more, and before the token ends.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::super::aggregators::{ASK_TIMEOUT, Sight};
use super::super::cluster::Cluster;
use super::super::fencing::{self, Fence};
use super::super::network::overview::Overview;
use super::super::status::nobody_leads;
use swimlet_api::v1::live::Head;

/// Longest wait for news: an aggregator answers after 3 s if there are none.
const NEWS_TIMEOUT: Duration = Duration::from_secs(6);
/// Least time between two looks at all aggregators, however many pages ask for one.
const REST: Duration = Duration::from_secs(2);
/// A token counts for ten minutes.
const TOKEN_RENEWED_AFTER: Duration = Duration::from_secs(300);

/// Knows whom to ask.
pub(super) struct Way {
    cluster: Cluster,
    /// `None` while somebody has to be found.
    sight: watch::Sender<Option<Arc<Sight>>>,
    lost: Notify,
}

/// Why there is no answer, and what can be said all the same.
#[derive(Debug, Serialize)]
pub(super) struct Silence {
    why: String,
    /// Who leads, by the Lease.
    leader: String,
    troubles: Vec<String>,
    missing_rights: Vec<String>,
}

/// The open fences, or why they are not known.
#[derive(Debug, Serialize)]
pub(super) struct Fences {
    fences: Vec<Fence>,
    error: Option<String>,
}

/// All that matters here of an answer.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Answer {
    head: Head,
}

impl Way {
    /// Knows nobody yet; [`Self::follow`] finds them.
    pub(super) fn new(cluster: Cluster) -> Self {
        Self {
            cluster,
            sight: watch::Sender::new(None),
            lost: Notify::new(),
        }
    }

    /// Looks for the aggregators, whenever that is needed. Never ends.
    pub(super) async fn follow(&self) {
        loop {
            let sight = Sight::take(&self.cluster).await;
            self.sight.send_replace(Some(Arc::new(sight)));
            sleep(REST).await;
            // Both ends of the wait mean the same.
            let _ = timeout(TOKEN_RENEWED_AFTER, self.lost.notified()).await;
        }
    }

    /// What has changed in the cluster since the revision `after`, as the aggregator tells it.
    pub(super) async fn news(&self, after: Option<&str>) -> Result<Vec<u8>, Silence> {
        let path = after.map_or_else(|| "live".to_owned(), |after| format!("live?after={after}"));
        let news = self.ask(&path, NEWS_TIMEOUT).await?;
        let answer: Answer = serde_json::from_slice(&news).unwrap_or_default();
        if !answer.head.leads {
            // Its picture is worth showing; another may lead by now.
            self.lost.notify_one();
        }
        Ok(news)
    }

    /// All that the aggregator holds about a node.
    pub(super) async fn node(&self, name: &str) -> Result<Vec<u8>, Silence> {
        self.ask(&format!("nodes/{name}"), ASK_TIMEOUT).await
    }

    /// Both networks, from all aggregators.
    pub(super) async fn network(&self) -> Overview {
        let sight = self.sight().await;
        let overview = Overview::gather(&self.cluster, &sight).await;
        if !overview.errors.is_empty() {
            // A standby may have been replaced, or may respond again.
            self.lost.notify_one();
        }
        overview
    }

    /// Lists the open fences.
    pub(super) async fn fences(&self) -> Fences {
        match fencing::list(&self.cluster).await {
            Ok(fences) => Fences {
                fences: fencing::open(&fences, self.cluster.now()),
                error: None,
            },
            Err(why) => Fences {
                fences: Vec::new(),
                error: fencing::may_have_policies(&*self.sight().await).then(|| why.to_string()),
            },
        }
    }

    async fn ask(&self, path: &str, limit: Duration) -> Result<Vec<u8>, Silence> {
        let sight = self.sight().await;
        let answer = sight.ask_best_raw(&self.cluster, path, limit).await;
        answer.map_err(|why| {
            // Who asks next waits for somebody new instead of asking a dead one.
            self.sight.send_if_modified(|current| {
                let is_same = current.as_ref().is_some_and(|it| Arc::ptr_eq(it, &sight));
                is_same && current.take().is_some()
            });
            self.lost.notify_one();
            silence(&sight, why)
        })
    }

    async fn sight(&self) -> Arc<Sight> {
        let mut seen = self.sight.subscribe();
        loop {
            if let Some(sight) = seen.borrow_and_update().clone() {
                return sight;
            }
            // The sender lives as long as we do.
            let _ = seen.changed().await;
        }
    }
}

fn silence(sight: &Sight, why: String) -> Silence {
    let lease = sight.lease.as_ref();
    Silence {
        why,
        leader: lease.map_or_else(|| "unknown".to_owned(), nobody_leads),
        troubles: sight.troubles.clone(),
        missing_rights: sight.missing_rights.clone(),
    }
}
