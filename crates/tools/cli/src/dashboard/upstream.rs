//! Forwards the status page's requests to the leading aggregator.
//!
//! The aggregators are discovered at startup, when the selected one fails or loses the leadership,
//! and before the token expires.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use kube::api::Api;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use swimlet_kube_io::{Fault, Hold};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use crate::aggregators::{Discovery, QUERY_TIMEOUT};
use crate::caller;
use crate::cluster::{API_TIMEOUT, Cluster};
use crate::fencing::{self, Fence};
use crate::history;
use crate::network::overview::Overview;
use crate::status::describe_lease;
use swimlet_api::v1::NodeReport;
use swimlet_api::v1::account::Health;
use swimlet_api::v1::live::Head;

/// An aggregator ends a long poll after 3 s.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(6);
/// The limit for a request that only adds to a response, which waits for it.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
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

/// Why a query failed.
#[derive(Debug, Serialize)]
#[serde(tag = "state", rename_all = "lowercase")]
pub(super) enum UpstreamError {
    /// The API server is slow or fails, or the aggregator runs and did not serve this query.
    Retrying { why: String },
    /// The API server responds, and the aggregator has stopped responding since its discovery.
    Lost,
    /// The discovery found no aggregator that responds.
    Unavailable {
        why: String,
        /// The state of the leader's Lease, in words.
        leader: String,
        /// Whether swimlet may be working, because the aggregators could not be queried.
        unknown: bool,
        errors: Vec<String>,
        missing_permissions: Vec<String>,
    },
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

    /// Returns the body of `/v1/nodes/NAME`, with the Node's hold in words as `hold`.
    pub(super) async fn node(&self, name: &str) -> Result<Vec<u8>, UpstreamError> {
        let path = format!("nodes/{name}");
        let (body, hold) = tokio::join!(self.query(&path, QUERY_TIMEOUT), self.hold(name));
        let body = body?;
        let Ok(Value::Object(mut report)) = serde_json::from_slice(&body) else {
            return Ok(body);
        };
        report.extend(hold.map(|hold| ("hold".to_owned(), hold.to_string().into())));
        for change in report
            .get_mut("changed_by")
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
        {
            *change = caller::in_text(change.as_str().unwrap_or_default(), " ").into();
        }
        Ok(Value::Object(report).to_string().into_bytes())
    }

    /// Reads the hold from the Node, because an aggregator does not keep its reason.
    async fn hold(&self, name: &str) -> Option<Hold> {
        let nodes = Api::<Node>::all(self.cluster.client.clone());
        let node = timeout(CHECK_TIMEOUT, nodes.get(name)).await.ok()?.ok()?;
        Hold::among(&node.metadata.annotations?).filter(|hold| hold.stands(self.cluster.now()))
    }

    /// Both networks, from all aggregators.
    pub(super) async fn network(&self) -> Overview {
        let discovery = self.explained_discovery().await;
        let overview = Overview::gather(&self.cluster, &discovery).await;
        if !overview.errors.is_empty() {
            // A standby may have been replaced, or may respond again.
            self.rediscover.notify_one();
        }
        overview
    }

    /// Asks the others about the node of each aggregator that does not respond. Its own error can only guess at a
    /// firewall, and a standby takes a failed leader's node only for a suspect.
    async fn explained_discovery(&self) -> Discovery {
        let mut discovery = Discovery::clone(&*self.discovery().await);
        let silent = discovery
            .aggregators
            .iter()
            .filter(|pod| pod.status.is_none() && !pod.node.is_empty());
        let queries = silent.map(async |pod| {
            let path = format!("nodes/{}", pod.node);
            let report: NodeReport = discovery.query_best(&self.cluster, &path).await.ok()?;
            Some((pod.node.clone(), report.standing?.account?.health))
        });
        for (node, health) in join_all(queries).await.into_iter().flatten() {
            match health {
                Health::Down => discovery.blame_nodes(&[node].into(), "its node is down"),
                Health::Suspect => {
                    discovery.blame_nodes(&[node].into(), "its node may have failed")
                }
                Health::Up | Health::Impaired => {}
            }
        }
        discovery
    }

    /// The rows and the summary of `swimlet history`.
    pub(super) async fn history(&self) -> Value {
        let (discovery, all) = (self.discovery().await, history::Filter::default());
        match history::Overview::gather(&self.cluster, &discovery, &all).await {
            Ok(overview) => {
                let summary = overview
                    .summary()
                    .into_iter()
                    .map(|(label, text)| (label, caller::in_text(&text, " ")));
                json!({ "rows": overview.rows(), "summary": Vec::from_iter(summary) })
            }
            Err(why) => match self.api_error().await {
                Some(why) => json!({ "summary": [["Retrying", why]] }),
                None => json!({ "summary": [["Unknown", why]] }),
            },
        }
    }

    /// Lists the open fences.
    pub(super) async fn fences(&self) -> Fences {
        match fencing::list(&self.cluster).await {
            Ok(fences) => {
                let mut fences = fencing::open(&fences, self.cluster.now());
                for text in fences
                    .iter_mut()
                    .flat_map(|it| it.next.iter_mut().chain([&mut it.message]))
                {
                    *text = caller::in_text(text, " ");
                }
                Fences {
                    fences,
                    error: None,
                }
            }
            Err(why) => Fences {
                fences: Vec::new(),
                error: fencing::may_have_policies(&*self.discovery().await)
                    .then(|| why.to_string()),
            },
        }
    }

    async fn query(&self, path: &str, limit: Duration) -> Result<Vec<u8>, UpstreamError> {
        let discovery = self.discovery().await;
        // The query's own timeout would blame a firewall, although this aggregator has responded.
        let response = discovery.query_best_raw(&self.cluster, path, API_TIMEOUT);
        let why = match timeout(limit, response).await {
            Ok(Ok(body)) => return Ok(body),
            Ok(Err(why)) => why,
            Err(_) => Fault::Timeout(limit).to_string(),
        };
        // Later queries wait for a new discovery instead of retrying a failed aggregator.
        self.discovery.send_if_modified(|current| {
            let removed = current.take_if(|current| Arc::ptr_eq(current, &discovery));
            removed.is_some()
        });
        self.rediscover.notify_one();
        Err(self.diagnose(&discovery, why).await)
    }

    /// Finds out whether a query failed because of the API server or the aggregator.
    async fn diagnose(&self, discovery: &Discovery, why: String) -> UpstreamError {
        let status = discovery.query_best_raw(&self.cluster, "status", CHECK_TIMEOUT);
        match tokio::join!(self.api_error(), status) {
            (Some(why), _) => UpstreamError::Retrying { why },
            (None, Ok(_)) => UpstreamError::Retrying { why },
            (None, Err(_)) if discovery.best_status().is_some() => UpstreamError::Lost,
            (None, Err(_)) => UpstreamError::Unavailable {
                why,
                leader: describe_lease(discovery),
                unknown: discovery.may_have_leader(),
                errors: discovery.errors.clone(),
                missing_permissions: discovery.missing_permissions.clone(),
            },
        }
    }

    /// Reads the Lease, and says why if the API server is slow or fails. `/version` would respond
    /// even while etcd does not.
    async fn api_error(&self) -> Option<String> {
        let leases = Api::<Lease>::namespaced(self.cluster.client.clone(), &self.cluster.namespace);
        let lease = self.cluster.call(leases.get(&self.cluster.lease));
        let fault = match timeout(CHECK_TIMEOUT, lease).await {
            Ok(Ok(_) | Err(Fault::NotFound | Fault::Forbidden { .. })) => return None,
            Ok(Err(fault)) => fault,
            Err(_) => Fault::Timeout(CHECK_TIMEOUT),
        };
        Some(format!("a request to the API server failed: {fault}"))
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
