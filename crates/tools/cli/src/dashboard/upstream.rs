//! Forwards the status page's requests to the leading aggregator.
//!
//! The aggregators are discovered at startup, when the selected one fails or loses the leadership,
//! and before the token expires.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use crate::aggregators::{Discovery, QUERY_TIMEOUT};
use crate::cluster::Cluster;
use crate::fencing::{self, Fence};
use crate::history;
use crate::network::overview::Overview;
use crate::status::describe_lease;
use swimlet_api::v1::live::Head;

/// An aggregator ends a long poll after 3 s.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(6);
/// The minimum time between two discoveries, however many pages trigger one.
const DISCOVERY_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// Half of the token's lifetime.
const TOKEN_RENEWED_AFTER: Duration = Duration::from_secs(300);

/// The page's data source.
pub(super) struct Upstream {
    cluster: Cluster,
    /// `None` until a discovery has finished, and again after a failed query.
    discovery: watch::Sender<Option<Arc<Discovery>>>,
    rediscover: Notify,
}

/// Why a query failed, with what the API server knows about the aggregators.
#[derive(Debug, Serialize)]
pub(super) struct UpstreamError {
    why: String,
    /// The state of the leader's Lease, in words.
    leader: String,
    /// Whether swimlet may be working, because the aggregators could not be queried.
    unknown: bool,
    #[serde(rename = "troubles")]
    errors: Vec<String>,
    #[serde(rename = "missing_rights")]
    missing_permissions: Vec<String>,
}

/// The open fences, or why they are not known.
#[derive(Debug, Serialize)]
pub(super) struct Fences {
    fences: Vec<Fence>,
    error: Option<String>,
}

/// The part of a `/v1/live` response that says whether the leader sent it.
#[derive(Default, Deserialize)]
#[serde(default)]
struct LiveHead {
    head: Head,
}

impl Upstream {
    /// Queries wait until [`Self::follow`] has discovered the aggregators.
    pub(super) fn new(cluster: Cluster) -> Self {
        Self {
            cluster,
            discovery: watch::Sender::new(None),
            rediscover: Notify::new(),
        }
    }

    /// Repeats the discovery whenever it is needed. Never returns.
    pub(super) async fn follow(&self) {
        loop {
            let discovery = Discovery::run(&self.cluster).await;
            self.discovery.send_replace(Some(Arc::new(discovery)));
            sleep(DISCOVERY_INTERVAL_MIN).await;
            // The timeout and the notification both call for a new discovery.
            let _ = timeout(TOKEN_RENEWED_AFTER, self.rediscover.notified()).await;
        }
    }

    /// Returns the body of `/v1/live`: the changes since the revision `after`.
    pub(super) async fn live(&self, after: Option<&str>) -> Result<Vec<u8>, UpstreamError> {
        let path = after.map_or_else(|| "live".to_owned(), |after| format!("live?after={after}"));
        let body = self.query(&path, LONG_POLL_TIMEOUT).await?;
        let response: LiveHead = serde_json::from_slice(&body).unwrap_or_default();
        if !response.head.leads {
            // Show the standby's view, and check whether another aggregator leads by now.
            self.rediscover.notify_one();
        }
        Ok(body)
    }

    /// Returns the body of `/v1/nodes/NAME`.
    pub(super) async fn node(&self, name: &str) -> Result<Vec<u8>, UpstreamError> {
        self.query(&format!("nodes/{name}"), QUERY_TIMEOUT).await
    }

    /// Both networks, from all aggregators.
    pub(super) async fn network(&self) -> Overview {
        let discovery = self.discovery().await;
        let overview = Overview::gather(&self.cluster, &discovery).await;
        if !overview.errors.is_empty() {
            // A standby may have been replaced, or may respond again.
            self.rediscover.notify_one();
        }
        overview
    }

    /// The rows and the summary of `swimlet history`.
    pub(super) async fn history(&self) -> Value {
        let (discovery, all) = (self.discovery().await, history::Filter::default());
        match history::Overview::gather(&self.cluster, &discovery, &all).await {
            Ok(overview) => json!({ "rows": overview.rows(), "summary": overview.summary() }),
            Err(why) => json!({ "summary": [["Unknown", why]] }),
        }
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
                error: fencing::may_have_policies(&*self.discovery().await)
                    .then(|| why.to_string()),
            },
        }
    }

    async fn query(&self, path: &str, limit: Duration) -> Result<Vec<u8>, UpstreamError> {
        let discovery = self.discovery().await;
        let response = discovery.query_best_raw(&self.cluster, path, limit).await;
        response.map_err(|why| {
            // Later queries wait for a new discovery instead of retrying a failed aggregator.
            self.discovery.send_if_modified(|current| {
                let removed = current.take_if(|current| Arc::ptr_eq(current, &discovery));
                removed.is_some()
            });
            self.rediscover.notify_one();
            upstream_error(&discovery, why)
        })
    }

    async fn discovery(&self) -> Arc<Discovery> {
        let mut receiver = self.discovery.subscribe();
        loop {
            if let Some(discovery) = receiver.borrow_and_update().clone() {
                return discovery;
            }
            // `self` owns the sender, so this cannot fail.
            let _ = receiver.changed().await;
        }
    }
}

fn upstream_error(discovery: &Discovery, why: String) -> UpstreamError {
    UpstreamError {
        why,
        leader: describe_lease(discovery),
        unknown: discovery.may_have_leader(),
        errors: discovery.errors.clone(),
        missing_permissions: discovery.missing_permissions.clone(),
    }
}
