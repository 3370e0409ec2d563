//! The watch of agent pods. It uses the timeouts of the [Node watch](crate::nodes).

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::{AsyncBufRead, AsyncBufReadExt, StreamExt};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ListMeta;
use kube::api::{ListParams, WatchEvent, WatchParams};
use serde::Deserialize;
use swimlet_protocol::NodeName;
use swimlet_verdict::{AgentPod, Input};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};

use super::pod::{PodCache, PodView};
use super::{HeartbeatStats, PodApi};
use crate::Backoff;
use crate::fault::{self, Fault};
use crate::nodes::{LIST_TIMEOUT, OPEN_TIMEOUT, STALE_AFTER, WATCH_TIMEOUT, asked_pause};

/// The selector of the agent DaemonSet.
const AGENTS: &str = "app.kubernetes.io/name=swimlet,app.kubernetes.io/component=agent";
/// Pods per page of a list: about 5 MB of JSON.
const PAGE_PODS: u32 = 500;
/// The longest delay between retries while the list or the watch is forbidden.
const FORBIDDEN_RETRY_MAX: Duration = Duration::from_secs(300);

/// The task that keeps the pod cache and reports its changes to the judge.
pub(super) struct PodWatch {
    api: PodApi,
    out: mpsc::Sender<Input>,
    cache: watch::Sender<PodCache>,
    backoff: Backoff,
    forbidden_backoff: Backoff,
    is_forbidden: bool,
    stats: Arc<HeartbeatStats>,
}

/// The point from which the next watch continues.
struct Position {
    version: String,
    /// The listed pods, until a watch opens. The ClusterRole grants `list` but not `watch`, and a
    /// pod that cannot be watched would never show an echo.
    listed: Option<PodCache>,
}

/// The reason that a list or watch stopped.
enum Stop {
    Fault(Fault),
    /// The judge's input channel is closed.
    Closed,
}

impl From<Fault> for Stop {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

#[derive(Deserialize)]
struct Page {
    #[serde(default)]
    metadata: ListMeta,
    items: Option<Vec<PodView>>,
}

impl PodWatch {
    pub(super) fn new(
        api: PodApi,
        out: mpsc::Sender<Input>,
        stats: Arc<HeartbeatStats>,
        seed: u64,
    ) -> Self {
        Self {
            api,
            out,
            cache: watch::Sender::default(),
            backoff: Backoff::new(Duration::from_millis(500), Duration::from_secs(10), seed),
            forbidden_backoff: Backoff::new(Duration::from_secs(2), FORBIDDEN_RETRY_MAX, seed),
            is_forbidden: false,
            stats,
        }
    }

    pub(super) fn cache(&self) -> watch::Receiver<PodCache> {
        self.cache.subscribe()
    }

    /// Runs until the judge's input channel closes.
    pub(super) async fn run(mut self) {
        loop {
            let Err(Stop::Fault(fault)) = self.list_and_watch().await else {
                return;
            };
            match fault {
                Fault::Expired => sleep(self.backoff.next(None)).await,
                Fault::Forbidden { message } => {
                    if self.replace(PodCache::default()).await.is_err() {
                        return;
                    }
                    self.wait_for_permission(&message).await;
                }
                fault => self.back_off(&fault).await,
            }
        }
    }

    /// Lists the pods and watches them until another list is needed.
    async fn list_and_watch(&mut self) -> Result<Infallible, Stop> {
        let mut position = self.list().await?;
        loop {
            let opened = Instant::now();
            match self.watch(&mut position).await {
                Ok(()) if opened.elapsed() >= Duration::from_secs(1) => {}
                // Avoids a busy loop if the server closes each watch at once.
                Ok(()) => sleep(self.backoff.next(None)).await,
                Err(Stop::Fault(fault)) if fault.is_passing() => self.back_off(&fault).await,
                Err(stop) => return Err(stop),
            }
        }
    }

    async fn list(&self) -> Result<Position, Fault> {
        let mut listed = PodCache::default();
        let mut params = ListParams::default().labels(AGENTS).limit(PAGE_PODS);
        loop {
            let page = self.page(&params).await?;
            for pod in page.items.iter().flatten() {
                self.store(&mut listed, pod);
            }
            params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if params.continue_token.is_none() {
                return Ok(Position {
                    version: page.metadata.resource_version.unwrap_or_default(),
                    listed: Some(listed),
                });
            }
        }
    }

    async fn page(&self, params: &ListParams) -> Result<Page, Fault> {
        let request = self.api.requests.list(params);
        let request = request.map_err(kube::Error::BuildRequest)?;
        fault::timed(LIST_TIMEOUT, self.api.client.request(request)).await
    }

    async fn open(&self, version: &str) -> Result<impl AsyncBufRead + use<>, Fault> {
        let seconds = u32::try_from(WATCH_TIMEOUT.as_secs()).unwrap_or(u32::MAX);
        let params = WatchParams::default().labels(AGENTS).timeout(seconds);
        let request = self.api.requests.watch(&params, version);
        let request = request.map_err(kube::Error::BuildRequest)?;
        fault::timed(OPEN_TIMEOUT, self.api.client.request_stream(request)).await
    }

    /// Follows one watch until the server ends it.
    async fn watch(&mut self, position: &mut Position) -> Result<(), Stop> {
        let began = Instant::now();
        let mut lines = std::pin::pin!(self.open(&position.version).await?.lines());
        if std::mem::take(&mut self.is_forbidden) {
            tracing::info!("agent pods can be watched now; heartbeat requests are available");
            self.forbidden_backoff.reset();
        }
        if let Some(listed) = position.listed.take() {
            self.replace(listed).await?;
        }
        let mut is_empty = true;
        let fault = loop {
            match timeout(STALE_AFTER, lines.next()).await {
                Ok(Some(Ok(line))) => self.apply(&line, &mut position.version).await?,
                Ok(None) if is_empty && began.elapsed() >= WATCH_TIMEOUT => {
                    self.backoff.reset();
                    return Ok(self.check_version(&position.version).await?);
                }
                Ok(None) => return Ok(()),
                Ok(Some(Err(error))) => break Fault::Transport(error.to_string()),
                Err(_) => break Fault::Timeout(STALE_AFTER),
            }
            is_empty = false;
            self.backoff.reset();
        };
        self.send(Input::ApiServerLost).await?;
        Err(fault.into())
    }

    /// Fails if the server has not reached `version`, as after a restore of etcd. The server
    /// accepts a watch from such a version and sends nothing on it.
    async fn check_version(&self, version: &str) -> Result<(), Fault> {
        let page = self.page(&ListParams::default().limit(1)).await?;
        let newest = page.metadata.resource_version.unwrap_or_default();
        match (newest.parse::<u64>(), version.parse::<u64>()) {
            (Ok(newest), Ok(version)) if newest < version => Err(Fault::Expired),
            _ => Ok(()),
        }
    }

    /// Applies one watch event.
    async fn apply(&self, line: &str, version: &mut String) -> Result<(), Stop> {
        if line.trim().is_empty() {
            return Ok(());
        }
        let event = serde_json::from_str::<WatchEvent<PodView>>(line);
        let (pod, exists) = match event.map_err(|error| Fault::Unusable(error.to_string()))? {
            WatchEvent::Added(pod) | WatchEvent::Modified(pod) => (pod, true),
            WatchEvent::Deleted(pod) => (pod, false),
            WatchEvent::Bookmark(bookmark) => {
                *version = bookmark.metadata.resource_version;
                return Ok(());
            }
            WatchEvent::Error(status) => return Err(Fault::from(*status).into()),
        };
        version.clone_from(&pod.metadata.resource_version);
        let Some(node) = pod.node() else {
            return Ok(());
        };
        let before = self.current(&node);
        self.cache.send_modify(|cache| {
            if exists {
                self.store(cache, &pod);
            } else {
                cache.remove(&pod);
            }
        });
        self.report(node, before.as_ref()).await
    }

    /// Replaces the cache, and reports each node whose pod changed.
    async fn replace(&self, cache: PodCache) -> Result<(), Stop> {
        let mut nodes: BTreeSet<_> = cache.nodes().cloned().collect();
        let old = self.cache.send_replace(cache);
        nodes.extend(old.nodes().cloned());
        for node in nodes {
            let before = old.newest(&node).map(|target| &target.pod);
            self.report(node, before).await?;
        }
        Ok(())
    }

    fn store(&self, cache: &mut PodCache, pod: &PodView) {
        if cache.update(pod).is_err()
            && self.stats.pods_overflow.fetch_add(1, Ordering::Relaxed) == 0
        {
            tracing::error!("too many agent pods; some nodes cannot be asked for a heartbeat");
        }
    }

    fn current(&self, node: &NodeName) -> Option<AgentPod> {
        let cache = self.cache.borrow();
        cache.newest(node).map(|target| target.pod.clone())
    }

    async fn report(&self, node: NodeName, before: Option<&AgentPod>) -> Result<(), Stop> {
        let pod = self.current(&node);
        if pod.as_ref() == before {
            return Ok(());
        }
        self.send(Input::AgentPod { node, pod }).await
    }

    async fn send(&self, input: Input) -> Result<(), Stop> {
        self.out.send(input).await.map_err(|_| Stop::Closed)
    }

    async fn back_off(&mut self, fault: &Fault) {
        self.stats.watch_failures.fetch_add(1, Ordering::Relaxed);
        let pause = self.backoff.next(asked_pause(fault));
        tracing::warn!("cannot watch agent pods, retrying in {pause:.1?}: {fault}");
        sleep(pause).await;
    }

    async fn wait_for_permission(&mut self, message: &str) {
        self.stats.watch_failures.fetch_add(1, Ordering::Relaxed);
        if !std::mem::replace(&mut self.is_forbidden, true) {
            tracing::warn!(
                "the aggregator may not watch agent pods, so it sends no heartbeat requests and \
                 relies on node Leases; apply the Role shipped with this version: {message}"
            );
        }
        sleep(self.forbidden_backoff.next(None)).await;
    }
}
