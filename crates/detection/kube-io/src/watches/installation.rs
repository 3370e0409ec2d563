//! swimlet's own objects in its namespace: the aggregators' pods, and when an object changes.

use std::future::ready;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use serde::Deserialize;
use swimlet_protocol::Backoff;
use tokio::time::{Instant, sleep_until, timeout};

use crate::connection::access::DENIAL_CAUSES;
use crate::connection::fault::Fault;
use crate::watches::list_watch::{Collection, Event, ListWatch, Watched};

/// The selector of the aggregator Deployment.
const AGGREGATORS: &str = "app.kubernetes.io/name=swimlet,app.kubernetes.io/component=aggregator";
/// The maximum number of pods read. There are usually three.
const PODS_MAX: u32 = 64;
/// The time limit of that read.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The minimum time between two reported changes. It bounds a fight with another writer.
const CHANGE_INTERVAL: Duration = Duration::from_secs(1);
/// The first and the longest delay while a watch is forbidden.
const FORBIDDEN_DELAYS: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(300)];

/// The namespace that swimlet is installed in.
#[derive(Clone)]
pub(crate) struct Installation {
    pub(crate) client: Client,
    pub(crate) namespace: String,
}

/// Watches of a few objects, which only report that something changed.
pub struct Changes {
    events: BoxStream<'static, ()>,
    not_before: Instant,
}

#[derive(Deserialize)]
struct AnyObject {
    metadata: ObjectMeta,
}

impl Watched for AnyObject {
    fn resource_version(&self) -> &str {
        let version = self.metadata.resource_version.as_deref();
        version.unwrap_or_default()
    }
}

impl Installation {
    /// Returns the collection of one object of a core resource, such as `secrets`.
    pub(crate) fn object(&self, resource: &str, name: &str) -> Collection {
        Collection {
            name: Some(name.to_owned()),
            ..self.select(resource, None)
        }
    }

    /// Returns the collection of the aggregators' pods.
    pub(crate) fn aggregators(&self) -> Collection {
        self.select("pods", Some(AGGREGATORS))
    }

    /// Lists the aggregators' pods that have not ended and are not being deleted.
    pub(crate) async fn live_aggregators(&self) -> Result<Vec<Pod>, Fault> {
        let mut pods = Vec::new();
        let (collection, mut token) = (self.aggregators(), None);
        // Evicted pods stay until they are collected, and can fill a page.
        loop {
            let page = collection.page(PODS_MAX, TIMEOUT, token).await?;
            let (page, next) = page.into_parts();
            pods.extend(page.into_iter().filter(is_live));
            token = next;
            if token.is_none() || pods.len() >= PODS_MAX as usize {
                return Ok(pods);
            }
        }
    }

    fn select(&self, resource: &str, selector: Option<&'static str>) -> Collection {
        let path = format!("/api/v1/namespaces/{}/{resource}", self.namespace);
        Collection::new(&self.client, &path, selector)
    }
}

fn is_live(pod: &Pod) -> bool {
    let status = pod.status.as_ref();
    let phase = status.and_then(|status| status.phase.as_deref());
    pod.metadata.deletion_timestamp.is_none() && !matches!(phase, Some("Failed" | "Succeeded"))
}

impl Changes {
    /// `seed` is for the jitter of retries.
    pub(crate) fn of(collections: [Collection; 2], seed: u64) -> Self {
        let watch = |collection| {
            let forbidden = Backoff::new(FORBIDDEN_DELAYS[0], FORBIDDEN_DELAYS[1], seed);
            let watch = ListWatch::new(collection, seed).when_unavailable(forbidden);
            watch.events::<AnyObject>()
        };
        let events = stream::select_all(collections.map(watch));
        Self {
            events: events
                .filter_map(|event| ready(is_change(&event).then_some(())))
                .boxed(),
            not_before: Instant::now(),
        }
    }

    /// Returns when an object may have changed, or after `limit`. The watches make progress only
    /// during this call, and miss nothing between two calls.
    pub async fn wait(&mut self, limit: Duration) {
        let _ = timeout(limit, self.events.next()).await;
        sleep_until(self.not_before).await;
        self.not_before = Instant::now() + CHANGE_INTERVAL;
        while self.events.next().now_or_never().flatten().is_some() {}
    }
}

fn is_change(event: &Event<AnyObject>) -> bool {
    if let Event::Failed(failure) = event
        && let Fault::Forbidden { message } = &failure.fault
    {
        tracing::warn!(
            "cannot watch swimlet's own objects, so changes are noticed minutes later; \
             {DENIAL_CAUSES}: {message}"
        );
    }
    matches!(event, Event::Listed | Event::Applied(_) | Event::Deleted(_))
}
