//! The watch of agent pods.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::{StreamExt, stream};
use swimlet_judge::{AgentPod, Input};
use swimlet_protocol::{Backoff, NodeName};
use tokio::sync::watch;

use super::HeartbeatStats;
use super::gate::Gate;
use super::pod::{PodCache, PodView, Target};
use crate::connection::access::DENIAL_CAUSES;
use crate::connection::fault::Fault;
use crate::tasks::context::{Closed, Context};
use crate::watches::list_watch::{Collection, Event, Failure, ListWatch};

/// The longest delay between retries while the list or the watch is forbidden.
const FORBIDDEN_RETRY_MAX: Duration = Duration::from_secs(300);
/// Changes of mode within this time are handled together, because each pass visits every pod.
const MODE_DEBOUNCE: Duration = Duration::from_millis(200);

/// What the judge knows of a pod. After each report its caller reads `runs` from the routes.
#[derive(PartialEq, Eq)]
struct Reported {
    pod: AgentPod,
    runs: bool,
}

/// The task that keeps the pod cache and reports its changes to the judge.
pub(super) struct PodWatch {
    context: Arc<Context>,
    gate: Gate,
    cache: watch::Sender<PodCache>,
    /// The listed pods, until a watch opens. The ClusterRole grants `list` but not `watch`, and a
    /// pod that cannot be watched would never show an echo.
    listed: Option<PodCache>,
    /// The nodes whose cached pod the judge does not see, because their mode allows no request. The
    /// judge then relies on their Leases, and does not count refused requests as failures.
    hidden: BTreeSet<NodeName>,
    is_forbidden: bool,
    stats: Arc<HeartbeatStats>,
}

impl PodWatch {
    pub(super) fn new(context: Arc<Context>, gate: Gate, stats: Arc<HeartbeatStats>) -> Self {
        Self {
            context,
            gate,
            cache: watch::Sender::default(),
            listed: None,
            hidden: BTreeSet::new(),
            is_forbidden: false,
            stats,
        }
    }

    pub(super) fn cache(&self) -> watch::Receiver<PodCache> {
        self.cache.subscribe()
    }

    /// Runs until the judge's input channel closes.
    pub(super) async fn run(mut self, pods: Collection) -> Result<(), Closed> {
        let seed = self.context.seed(5);
        let forbidden = Backoff::new(Duration::from_secs(2), FORBIDDEN_RETRY_MAX, seed);
        let mut events = ListWatch::new(pods, seed)
            .when_unavailable(forbidden)
            .events();
        let modes = self.context.store.ever_enforced();
        let mode_changes = stream::unfold(modes, |mut modes| async move {
            modes.changed().await.ok()?;
            tokio::time::sleep(MODE_DEBOUNCE).await;
            modes.mark_unchanged();
            Some(((), modes))
        });
        let mut mode_changes = std::pin::pin!(mode_changes.fuse());
        loop {
            tokio::select! {
                Some(event) = events.next() => self.handle(event).await?,
                Some(()) = mode_changes.next() => self.apply_modes().await?,
            }
        }
    }

    async fn handle(&mut self, event: Event<PodView>) -> Result<(), Closed> {
        match event {
            Event::ListStarted => self.listed = Some(PodCache::default()),
            Event::Page(pods) => {
                let listed = self.listed.get_or_insert_default();
                pods.iter().for_each(|pod| store(listed, pod, &self.stats));
            }
            Event::Alive => {
                if std::mem::take(&mut self.is_forbidden) {
                    tracing::info!(
                        "agent pods can be watched now; heartbeat requests are available"
                    );
                }
                if let Some(listed) = self.listed.take() {
                    self.replace(listed).await?;
                }
            }
            Event::Applied(pod) => self.apply(&pod, true).await?,
            Event::Deleted(pod) => self.apply(&pod, false).await?,
            Event::Failed(failure) => self.failed(failure).await?,
            Event::Listed | Event::Expired | Event::RolledBack => {}
        }
        Ok(())
    }

    async fn apply(&mut self, pod: &PodView, exists: bool) -> Result<(), Closed> {
        let Some(node) = pod.node() else {
            return Ok(());
        };
        let before = self.current(&node);
        self.cache.send_modify(|cache| {
            if exists {
                store(cache, pod, &self.stats);
            } else {
                cache.remove(pod);
            }
        });
        self.report(node, before.as_ref()).await
    }

    /// Replaces the cache, and reports each node whose pod changed.
    async fn replace(&mut self, cache: PodCache) -> Result<(), Closed> {
        let mut nodes: BTreeSet<_> = cache.nodes().cloned().collect();
        let old = self.cache.send_replace(cache);
        nodes.extend(old.nodes().cloned());
        for node in nodes {
            let before = reported(old.newest(&node));
            self.report(node, before.as_ref()).await?;
        }
        Ok(())
    }

    /// Hides or shows the pods of the nodes whose mode has changed.
    async fn apply_modes(&mut self) -> Result<(), Closed> {
        let nodes: Vec<_> = self.cache.borrow().nodes().cloned().collect();
        for node in nodes {
            let pod = self.current(&node);
            self.report(node, pod.as_ref()).await?;
        }
        Ok(())
    }

    fn current(&self, node: &NodeName) -> Option<Reported> {
        reported(self.cache.borrow().newest(node))
    }

    /// Reports the node's pod if the judge knows a different one. `before` was cached until now.
    async fn report(&mut self, node: NodeName, before: Option<&Reported>) -> Result<(), Closed> {
        let was_hidden = self.hidden.remove(&node);
        let mut current = self.current(&node);
        if current.take_if(|_| !self.gate.allows(&node)).is_some() {
            self.hidden.insert(node.clone());
        }
        if current.as_ref() == before.filter(|_| !was_hidden) {
            return Ok(());
        }
        let pod = current.map(|current| current.pod);
        self.context.send(Input::AgentPod { node, pod }).await
    }

    async fn failed(&mut self, failure: Failure) -> Result<(), Closed> {
        if failure.disconnected {
            self.context.send(Input::ApiServerLost).await?;
        }
        self.stats.watch_failures.fetch_add(1, Ordering::Relaxed);
        let Fault::Forbidden { message } = &failure.fault else {
            let (retry_in, fault) = (failure.retry_in, failure.fault);
            tracing::warn!(error = %fault, retry_s = retry_in.as_secs(), "cannot watch agent pods; retrying");
            return Ok(());
        };
        if !std::mem::replace(&mut self.is_forbidden, true) {
            tracing::warn!(
                "watching agent pods is forbidden, so the aggregator cannot ask kubelets for a \
                 heartbeat and detects some failures later; \
                 {DENIAL_CAUSES}: {message}"
            );
        }
        self.listed = None;
        self.replace(PodCache::default()).await
    }
}

fn reported(target: Option<&Target>) -> Option<Reported> {
    target.map(|Target { pod, runs, .. }| Reported {
        pod: pod.clone(),
        runs: *runs,
    })
}

fn store(cache: &mut PodCache, pod: &PodView, stats: &HeartbeatStats) {
    if cache.update(pod).is_err() && stats.pods_overflow.fetch_add(1, Ordering::Relaxed) == 0 {
        tracing::error!("too many agent pods; some nodes cannot be asked for a heartbeat");
    }
}
