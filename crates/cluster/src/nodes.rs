//! The watch of Nodes.
//!
//! A loop of our own and not `kube::runtime::watcher`, because that one hides bookmarks and the
//! reopening of a watch, which are what tells a quiet cluster from a dead connection.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt;
use jiff::Timestamp;
use kube::api::{Api, ListParams, WatchEvent, WatchParams};
use swimlet_protocol::{ClusterId, NodeName};
use swimlet_verdict::{Input, NodeRef, NodeUid, WatchHealth};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::Backoff;
use crate::fallen::Fallen;
use crate::fault::{self, Fault};
use crate::hold::Holds;
use crate::node::NodeView;
use crate::regime::RegimeBoard;
use crate::roster::{Full, Roster};

/// How long the server is asked to keep a watch open. Its cache sends a bookmark once a minute
/// and 2 s before this timeout (`cacher.go`), so within it something always arrives.
pub(crate) const WATCH_TIMEOUT: Duration = Duration::from_secs(30);
/// The silence after which the Node cache is stale: the watch timeout plus 5 s to reopen it.
pub const STALE_AFTER: Duration = Duration::from_secs(35);
/// Nodes a page of the list: about 5 MB of JSON in a cluster with many images.
const PAGE_NODES: u32 = 500;
/// The maximum number of Nodes tracked, equal to the judge's limit. Further Nodes are counted but
/// not monitored.
pub const NODES_MAX: usize = swimlet_verdict::constants::NODES_MAX;
/// Longest wait for a page of the list.
pub(crate) const LIST_TIMEOUT: Duration = Duration::from_secs(30);
/// Longest pause that a server may ask for between two tries, before jitter: with that the
/// picture is old for seconds and not for as long as a proxy likes, and one request in 20 s
/// overloads nobody. Errors inside a watch reach us past the client's own limit.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(20);
/// Pause before the Nodes are listed anew because of an event that cannot be read. The picture is fresh for longer.
const UNREADABLE_PAUSE: Duration = Duration::from_secs(10);
/// Longest wait for a watch's head.
pub(crate) const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// Counters of the watch.
#[derive(Debug, Default)]
pub struct WatchStats {
    /// Lists read to their end.
    pub lists: AtomicU64,
    /// Lists that a 410 made necessary.
    pub expired: AtomicU64,
    /// Events, bookmarks not included.
    pub events: AtomicU64,
    /// Lists and watches that failed.
    pub failures: AtomicU64,
    /// Objects that were no usable Node.
    pub unusable: AtomicU64,
    /// Nodes ignored because [`NODES_MAX`] were already tracked.
    pub overflow: AtomicU64,
    /// Times the Node cache became stale.
    pub stale: AtomicU64,
}

/// What the watch knows about the existence of the Node with a given UID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The Node exists.
    There,
    /// The Node was deleted: the watch reported it, or a list shows another Node with its name.
    Deleted,
    /// The Node is no longer listed. It may be deleted, or the list may be from another cluster.
    OutOfSight,
}

/// A callback for each Node that is seen or disappears. It must not block.
pub type FateTeller = Arc<dyn Fn(&NodeUid, Fate) + Send + Sync>;

/// The watch's task.
pub(crate) struct NodeWatch {
    api: Api<NodeView>,
    cluster: ClusterId,
    out: mpsc::Sender<Input>,
    fallen: Arc<Fallen>,
    /// When something was last heard; `None` before the first list is complete.
    heard: watch::Sender<Option<Instant>>,
    roster: Arc<Roster>,
    regime: Arc<RegimeBoard>,
    holds: Arc<Holds>,
    fates: Option<FateTeller>,
    backoff: Backoff,
    stats: Arc<WatchStats>,
}

/// What the watch keeps for others.
pub(crate) struct Boards {
    pub(crate) fallen: Arc<Fallen>,
    pub(crate) roster: Arc<Roster>,
    pub(crate) holds: Arc<Holds>,
    pub(crate) regime: Arc<RegimeBoard>,
}

/// Why a watch came to its end.
enum End {
    /// Its time was over, or the connection broke: go on from the last version.
    Over,
    /// The version is too old: list anew.
    Expired,
    /// The server has yet to reach the version, as after a restore of its storage: list anew.
    Ahead,
    /// Nobody takes our events any more.
    Closed,
}

/// The receiver of events is gone; the process is on its way out.
struct Closed;

impl NodeWatch {
    pub(crate) fn new(
        client: kube::Client,
        cluster: ClusterId,
        out: mpsc::Sender<Input>,
        boards: Boards,
        stats: Arc<WatchStats>,
        seed: u64,
    ) -> Self {
        let Boards {
            fallen,
            roster,
            holds,
            regime,
        } = boards;
        Self {
            api: Api::all(client),
            cluster,
            out,
            fallen,
            heard: watch::Sender::new(None),
            roster,
            regime,
            holds,
            fates: None,
            backoff: Backoff::new(Duration::from_millis(500), Duration::from_secs(10), seed),
            stats,
        }
    }

    /// Has somebody told of each Node's fate.
    pub(crate) fn tell_fates(&mut self, teller: FateTeller) {
        self.fates = Some(teller);
    }

    /// When something was last heard from the server.
    pub(crate) fn heard(&self) -> watch::Receiver<Option<Instant>> {
        self.heard.subscribe()
    }

    /// Watches until `stop`.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let _ = stop.run_until_cancelled(self.watch_for_ever()).await;
    }

    async fn watch_for_ever(&mut self) {
        loop {
            let mut version = match self.list().await {
                Ok(Ok(version)) => version,
                Ok(Err(Closed)) => return,
                Err(fault) => {
                    self.back_off("list", &fault).await;
                    continue;
                }
            };
            loop {
                let opened = Instant::now();
                match self.watch(&mut version).await {
                    Ok(End::Over) if opened.elapsed() >= Duration::from_secs(1) => {}
                    // A server that closes watches at once is not asked in a busy loop.
                    Ok(End::Over) => tokio::time::sleep(self.backoff.next(None)).await,
                    Ok(End::Expired) => {
                        self.stats.expired.fetch_add(1, Ordering::Relaxed);
                        break;
                    }
                    Ok(End::Ahead) => {
                        tracing::warn!(
                            "the API server returned older data than before; listing Nodes again"
                        );
                        break;
                    }
                    Ok(End::Closed) => return,
                    // From this version on the same event would come again and again.
                    Err(fault @ Fault::Unusable(_)) => {
                        self.back_off("watch", &fault).await;
                        break;
                    }
                    Err(Fault::Expired) => {
                        self.stats.expired.fetch_add(1, Ordering::Relaxed);
                        break;
                    }
                    Err(fault) => self.back_off("watch", &fault).await,
                }
            }
        }
    }

    /// Reads every Node, drops what vanished, and returns the version to watch from.
    async fn list(&mut self) -> Result<Result<String, Closed>, Fault> {
        let before = self.roster.all();
        let mut listed = BTreeMap::new();
        let mut next = None;
        let version = loop {
            let mut params = ListParams::default().limit(PAGE_NODES);
            params.continue_token = next;
            let page = fault::timed(LIST_TIMEOUT, self.api.list(&params)).await?;
            for node in page.items {
                if self.apply(&node).await.is_err() {
                    return Ok(Err(Closed));
                }
                if let Ok(node) = node.node_ref() {
                    listed.insert(node.name, node.uid);
                }
            }
            next = page.metadata.continue_.filter(|token| !token.is_empty());
            if next.is_none() {
                break page.metadata.resource_version.unwrap_or_default();
            }
        };
        let mut vanished = self.roster.all();
        vanished.retain(|node| listed.get(&node.name) != Some(&node.uid));
        for node in vanished {
            self.tell(&node.uid, Fate::OutOfSight);
            if self.gone(&node).await.is_err() {
                return Ok(Err(Closed));
            }
        }
        for node in replaced(&before, &listed) {
            self.tell(&node.uid, Fate::Deleted);
        }
        self.stats.lists.fetch_add(1, Ordering::Relaxed);
        self.backoff.reset();
        let listed = self.out.send(Input::NodesListed).await;
        self.hear();
        Ok(listed.map(|()| version).map_err(|_| Closed))
    }

    async fn watch(&mut self, version: &mut String) -> Result<End, Fault> {
        let began = Instant::now();
        let mut is_mute = true;
        let seconds = u32::try_from(WATCH_TIMEOUT.as_secs()).unwrap_or(u32::MAX);
        let params = WatchParams::default().timeout(seconds);
        let opened = fault::timed(OPEN_TIMEOUT, self.api.watch(&params, version)).await?;
        let mut events = std::pin::pin!(opened);
        self.hear();
        loop {
            // A black-holed connection says nothing, not even that it is broken.
            let next = tokio::time::timeout(STALE_AFTER, events.next());
            let event = tokio::select! {
                event = next => event.map_err(|_| Fault::Timeout(STALE_AFTER))?,
                () = hold_ends(&self.holds) => {
                    if self.tell_ended_holds().await.is_err() {
                        return Ok(End::Closed);
                    }
                    continue;
                }
            };
            let event = match event {
                // Most often nothing has changed.
                None if is_mute && began.elapsed() >= WATCH_TIMEOUT => {
                    let is_ahead = self.is_ahead(version).await?;
                    return Ok(if is_ahead { End::Ahead } else { End::Over });
                }
                None => return Ok(End::Over),
                Some(event) => event.map_err(broken)?,
            };
            is_mute = false;
            self.backoff.reset();
            let done = match event {
                WatchEvent::Bookmark(bookmark) => {
                    *version = bookmark.metadata.resource_version;
                    Ok(())
                }
                WatchEvent::Added(node) | WatchEvent::Modified(node) => {
                    self.stats.events.fetch_add(1, Ordering::Relaxed);
                    node.version().clone_into(version);
                    self.apply(&node).await
                }
                WatchEvent::Deleted(node) => {
                    self.stats.events.fetch_add(1, Ordering::Relaxed);
                    node.version().clone_into(version);
                    match node.node_ref() {
                        Ok(node) => {
                            self.tell(&node.uid, Fate::Deleted);
                            self.gone(&node).await
                        }
                        Err(error) => {
                            self.unusable(&error.to_string());
                            Ok(())
                        }
                    }
                }
                WatchEvent::Error(status) => match Fault::from(*status) {
                    Fault::Expired => return Ok(End::Expired),
                    fault => return Err(fault),
                },
            };
            if done.is_err() {
                return Ok(End::Closed);
            }
            self.hear();
        }
    }

    /// Whether the server has yet to reach that version. It accepts a watch from it, and says nothing on it.
    async fn is_ahead(&self, version: &str) -> Result<bool, Fault> {
        let one = ListParams::default().limit(1);
        let newest = fault::timed(LIST_TIMEOUT, self.api.list(&one)).await?;
        let newest = newest.metadata.resource_version.unwrap_or_default();
        // A version that is no number says nothing.
        let versions = newest.parse::<u64>().ok().zip(version.parse::<u64>().ok());
        Ok(versions.is_some_and(|(newest, version)| newest < version))
    }

    /// Passes a Node on; a re-created one only after the old one's end.
    async fn apply(&mut self, view: &NodeView) -> Result<(), Closed> {
        let seen = match view.seen(&self.cluster) {
            Ok(seen) => seen,
            Err(error) => {
                self.unusable(&error.to_string());
                return Ok(());
            }
        };
        match self.roster.see(&seen) {
            Ok(None) => {}
            Ok(Some(old)) => {
                self.tell(&old.uid, Fate::OutOfSight);
                self.gone(&old).await?;
            }
            Err(Full) => {
                self.stats.overflow.fetch_add(1, Ordering::Relaxed);
                tracing::error!(
                    node = %seen.node.name,
                    "the cluster has more than {NODES_MAX} Nodes; this one is not monitored",
                );
                return Ok(());
            }
        }
        self.tell(&seen.node.uid, Fate::There);
        self.fallen.see(&seen);
        self.regime.see(&seen, view.is_control_plane());
        self.holds.see(&seen.node.name, view);
        let control_plane = view.is_control_plane().then(|| seen.node.clone());
        self.out.send(Input::Node(seen)).await.map_err(|_| Closed)?;
        if let Some(node) = control_plane {
            let input = Input::ControlPlaneNode(node);
            self.out.send(input).await.map_err(|_| Closed)?;
        }
        Ok(())
    }

    async fn gone(&mut self, node: &NodeRef) -> Result<(), Closed> {
        self.roster.forget(node);
        self.holds.forget(&node.name);
        self.fallen.forget(&node.uid);
        self.regime.forget(node);
        self.out
            .send(Input::NodeGone(node.clone()))
            .await
            .map_err(|_| Closed)
    }

    /// The end of a hold changes nothing on its Node: whoever waited for it is told here.
    async fn tell_ended_holds(&mut self) -> Result<(), Closed> {
        for view in self.holds.take_ended(Timestamp::now()) {
            self.apply(&view).await?;
        }
        Ok(())
    }

    fn tell(&self, node: &NodeUid, fate: Fate) {
        if let Some(teller) = &self.fates {
            teller(node, fate);
        }
    }

    fn hear(&self) {
        self.heard.send_replace(Some(Instant::now()));
    }

    fn unusable(&self, error: &str) {
        self.stats.unusable.fetch_add(1, Ordering::Relaxed);
        tracing::warn!("{error}");
    }

    async fn back_off(&mut self, what: &str, fault: &Fault) {
        self.stats.failures.fetch_add(1, Ordering::Relaxed);
        let pause = self.backoff.next(asked_pause(fault));
        if let Fault::Forbidden { message } = fault {
            tracing::error!(
                "the aggregator is forbidden to {what} Nodes; grant the permission: {message}"
            );
        } else {
            tracing::warn!("cannot {what} Nodes, retrying in {pause:.1?}: {fault}");
        }
        tokio::time::sleep(pause).await;
    }
}

/// Nodes in whose place a list shows another one of the same name. None if that is so for most: then
/// it is the list of another cluster, to which a proxy or a name leads by mistake.
fn replaced<'a>(before: &'a [NodeRef], listed: &BTreeMap<NodeName, NodeUid>) -> Vec<&'a NodeRef> {
    let shown = before.iter().filter(|node| listed.contains_key(&node.name));
    let (same, others): (Vec<_>, Vec<_>) =
        shown.partition(|node| listed.get(&node.name) == Some(&node.uid));
    if others.len() < same.len() {
        others
    } else {
        Vec::new()
    }
}

/// What is wrong with a watch that brought no event. An event that cannot be read, kube takes for a Status, which
/// then has no code.
fn broken(error: kube::Error) -> Fault {
    match error {
        kube::Error::SerdeError(error) => Fault::Unusable(error.to_string()),
        kube::Error::Api(status) if status.code == 0 => {
            Fault::Unusable("cannot decode a watch event".to_owned())
        }
        error => Fault::from(error),
    }
}

/// How long the server is to be left alone: as it asks, as far as we heed it.
pub(crate) fn asked_pause(fault: &Fault) -> Option<Duration> {
    match fault {
        Fault::Unusable(_) => Some(UNREADABLE_PAUSE),
        fault => fault.retry_after().map(|asked| asked.min(RETRY_AFTER_MAX)),
    }
}

/// Says when the picture becomes stale and when it is fresh again. The one task that does, so
/// that the two cannot overtake each other.
pub(crate) async fn tell_health(
    mut heard: watch::Receiver<Option<Instant>>,
    out: mpsc::Sender<Input>,
    health: watch::Sender<WatchHealth>,
    stats: Arc<WatchStats>,
    stop: CancellationToken,
) {
    loop {
        let last = *heard.borrow_and_update();
        let now = if last.is_some_and(|last| last.elapsed() < STALE_AFTER) {
            WatchHealth::Fresh
        } else {
            WatchHealth::Stale
        };
        if health.send_replace(now) != now {
            if now == WatchHealth::Stale {
                stats.stale.fetch_add(1, Ordering::Relaxed);
                tracing::warn!(
                    "no updates from the Node watch for {STALE_AFTER:?}; no node is marked until \
                     it recovers"
                );
            }
            if out.send(Input::NodeWatch(now)).await.is_err() {
                return;
            }
        }
        let stale_at = last
            .filter(|_| now == WatchHealth::Fresh)
            .map(|last| last + STALE_AFTER);
        tokio::select! {
            changed = heard.changed() => if changed.is_err() { return },
            () = sleep_until(stale_at) => {}
            () = stop.cancelled() => return,
        }
    }
}

/// Returns when a hold has ended, by the wall clock, which may be set meanwhile: so it is looked at
/// once a minute at least.
async fn hold_ends(holds: &Holds) {
    const LOOK: Duration = Duration::from_secs(60);
    while let Some(end) = holds.next_end() {
        let left = end.duration_since(Timestamp::now());
        if !left.is_positive() {
            return;
        }
        tokio::time::sleep(left.unsigned_abs().min(LOOK)).await;
    }
    std::future::pending().await
}

/// Sleeps until then; for ever, if there is no such moment.
async fn sleep_until(moment: Option<Instant>) {
    match moment {
        Some(moment) => tokio::time::sleep_until(moment).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Guards a whole mesh from a proxy that leads to another cluster, whose Nodes have the same names.
    #[test]
    fn a_list_shows_that_a_node_was_replaced_only_if_most_others_were_not() {
        let node = |name: &str, uid: &str| NodeRef {
            name: name.parse().unwrap(),
            uid: uid.into(),
        };
        let before = ["a", "b", "c"].map(|name| node(name, name));
        let replaced = |listed: &[(&str, &str)]| {
            let listed = listed.iter().map(|(name, uid)| node(name, uid));
            let listed = listed.map(|node| (node.name, node.uid)).collect();
            let names = replaced(&before, &listed).into_iter();
            names.map(|node| node.name.to_string()).collect::<Vec<_>>()
        };
        assert_eq!(replaced(&[("a", "a"), ("b", "new"), ("c", "c")]), ["b"]);
        // What is not shown was not seen to go.
        assert!(replaced(&[("a", "a")]).is_empty() && replaced(&[]).is_empty());
        assert!(replaced(&[("a", "x"), ("b", "y"), ("c", "c")]).is_empty());
    }

    /// Scenario 24: a server, or a proxy before it, that asks for an hour must not blind the
    /// judge for one.
    #[test]
    fn no_server_closes_the_watch_for_long() {
        let fault = |asked: u32| Fault::Busy {
            code: 429,
            message: String::new(),
            after: Some(Duration::from_secs(asked.into())),
        };
        assert_eq!(asked_pause(&fault(3)), Some(Duration::from_secs(3)));
        assert_eq!(asked_pause(&fault(3_600)), Some(RETRY_AFTER_MAX));
        let mut backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(10), 1);
        let pause = backoff.next(asked_pause(&fault(u32::MAX)));
        assert!(pause < STALE_AFTER, "{pause:?}");
    }
}
