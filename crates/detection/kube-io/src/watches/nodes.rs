//! The Node watch, which keeps the Node store and reports each change to the judge.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt;
use jiff::Timestamp;
use swimlet_judge::{Input, NodeRef, NodeUid, WatchHealth};
use swimlet_protocol::NodeName;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::connection::fault::Fault;
use crate::objects::node::{NodeError, NodeView};
use crate::tasks::clock::sleep_until;
use crate::tasks::context::{Closed, Context};
use crate::watches::list_watch::{Collection, Event, Failure, ListWatch};
use crate::watches::policy_watch::SharedPolicies;
use crate::watches::store::Full;
pub use crate::watches::store::Presence;
pub(crate) use swimlet_kube_logic::NODES_MAX;
use swimlet_kube_logic::STALE_AFTER;

/// The longest sleep before the wall clock is read again, since it may be set meanwhile.
const WALL_CLOCK_POLL: Duration = Duration::from_secs(60);

/// The counters of the Node watch.
#[derive(Debug, Default)]
pub struct WatchStats {
    /// Completed lists.
    pub lists: AtomicU64,
    /// Lists that were repeated after a 410.
    pub expired: AtomicU64,
    /// Watch events, excluding bookmarks.
    pub events: AtomicU64,
    /// Lists and watches that failed.
    pub failures: AtomicU64,
    /// Nodes ignored because their name or UID is invalid.
    pub unusable: AtomicU64,
    /// Nodes ignored because [`NODES_MAX`] were already tracked.
    pub overflow: AtomicU64,
    /// Times the Node cache became stale.
    pub stale: AtomicU64,
}

/// A callback for each Node that is seen or disappears. It must not block.
pub type PresenceCallback = Arc<dyn Fn(&NodeUid, Presence) + Send + Sync>;

struct NodeWatch {
    context: Arc<Context>,
    policies: Arc<SharedPolicies>,
    stats: Arc<WatchStats>,
    /// When the store was last known to be current; `None` before the first list is complete.
    current_at: watch::Sender<Option<Instant>>,
    list: List,
    /// No hold expires before this time.
    hold_expiry: Option<Timestamp>,
}

/// A list in progress.
#[derive(Default)]
struct List {
    /// The Nodes that were stored when it began.
    before: Vec<NodeRef>,
    listed: BTreeMap<NodeName, NodeUid>,
}

/// Runs the watch, which publishes whether the store is current in `health`.
pub(crate) async fn run(
    context: Arc<Context>,
    policies: Arc<SharedPolicies>,
    health: watch::Sender<WatchHealth>,
    stats: Arc<WatchStats>,
) {
    let (current_at, updates) = watch::channel(None);
    let watch = NodeWatch {
        context: Arc::clone(&context),
        policies,
        stats: Arc::clone(&stats),
        current_at,
        list: List::default(),
        hold_expiry: None,
    };
    tokio::select! {
        _ = watch.run() => {}
        _ = report_health(&context, updates, health, &stats) => {}
    }
}

impl NodeWatch {
    async fn run(mut self) -> Result<(), Closed> {
        let nodes = Collection::nodes(&self.context.clients.main);
        let mut events = ListWatch::new(nodes, self.context.seed(1))
            .reporting_rollbacks(Arc::clone(&self.context.store.is_rolled_back))
            .events();
        loop {
            tokio::select! {
                Some(event) = events.next() => self.handle(event).await?,
                () = wall_clock_reaches(self.hold_expiry) => self.expire_holds().await?,
            }
        }
    }

    async fn handle(&mut self, event: Event<NodeView>) -> Result<(), Closed> {
        let proves_current = matches!(
            event,
            Event::Listed | Event::Alive | Event::Applied(_) | Event::Deleted(_)
        );
        match event {
            Event::ListStarted => {
                self.list = List {
                    before: self.context.store.all(),
                    listed: BTreeMap::new(),
                };
            }
            Event::Page(views) => {
                for view in views {
                    self.apply(&view).await?;
                    if let Ok(node) = view.node_ref() {
                        self.list.listed.insert(node.name, node.uid);
                    }
                }
            }
            Event::Listed => {
                self.finish_list().await?;
                // The cache is stale until this returns, so the judge decides nothing.
                self.policies.first_list().await;
            }
            Event::Alive => {}
            Event::Applied(view) => {
                count(&self.stats.events);
                self.apply(&view).await?;
            }
            Event::Deleted(view) => {
                count(&self.stats.events);
                match view.node_ref() {
                    Ok(node) => self.remove(node, Presence::Deleted).await?,
                    Err(error) => self.unusable(&error),
                }
            }
            Event::Expired => count(&self.stats.expired),
            Event::RolledBack => {
                tracing::warn!(
                    "the API server returned older data than before; listing Nodes again"
                );
            }
            Event::Failed(failure) => self.failed(&failure),
        }
        if proves_current {
            self.current_at.send_replace(Some(Instant::now()));
        }
        Ok(())
    }

    /// Removes the Nodes that the list did not contain.
    async fn finish_list(&mut self) -> Result<(), Closed> {
        let List { before, listed } = std::mem::take(&mut self.list);
        for node in self.context.store.all() {
            if listed.get(&node.name) != Some(&node.uid) {
                self.remove(node, Presence::OutOfSight).await?;
            }
        }
        for node in replaced(&before, &listed) {
            self.context.store.remove(node, Presence::Deleted);
        }
        count(&self.stats.lists);
        self.context.send(Input::NodesListed).await
    }

    /// Stores a Node and reports it. A re-created Node is reported after the old one's removal.
    async fn apply(&mut self, view: &NodeView) -> Result<(), Closed> {
        let context = &self.context;
        let seen = match view.seen(&context.config.cluster) {
            Ok(seen) => seen,
            Err(error) => {
                self.unusable(&error);
                return Ok(());
            }
        };
        match context.store.apply(&seen, view) {
            Ok(None) => {}
            Ok(Some(old)) => context.send(Input::NodeGone(old)).await?,
            Err(Full) => {
                count(&self.stats.overflow);
                tracing::error!(
                    node = %seen.node.name,
                    "the cluster has more than {NODES_MAX} Nodes; this one is not monitored",
                );
                return Ok(());
            }
        }
        let hold = context.store.hold(&seen.node.name);
        if let Some(until) = hold.and_then(|hold| hold.until) {
            self.hold_expiry = Some(self.hold_expiry.map_or(until, |next| next.min(until)));
        }
        let control_plane = view.is_control_plane().then(|| seen.node.clone());
        context.send(Input::Node(seen)).await?;
        if let Some(node) = control_plane {
            context.send(Input::ControlPlaneNode(node)).await?;
        }
        Ok(())
    }

    async fn remove(&self, node: NodeRef, presence: Presence) -> Result<(), Closed> {
        self.context.store.remove(&node, presence);
        self.context.send(Input::NodeGone(node)).await
    }

    async fn expire_holds(&mut self) -> Result<(), Closed> {
        for view in self.context.store.expired_holds(Timestamp::now()) {
            self.apply(&view).await?;
        }
        self.hold_expiry = self.context.store.next_hold_expiry();
        Ok(())
    }

    fn unusable(&self, error: &NodeError) {
        count(&self.stats.unusable);
        tracing::warn!("{error}");
    }

    fn failed(&self, failure: &Failure) {
        count(&self.stats.failures);
        let (verb, retry_in) = (failure.verb, failure.retry_in);
        match &failure.fault {
            Fault::Forbidden { message } => tracing::error!(
                "the aggregator is forbidden to {verb} Nodes; grant the permission: {message}"
            ),
            fault => {
                tracing::warn!(error = %fault, retry_s = retry_in.as_secs(), "cannot {verb} Nodes; retrying")
            }
        }
    }
}

/// Returns the Nodes that the list shows with a new UID. If that is half of them or more, it
/// returns none: a proxy or DNS name then probably points to another cluster.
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

/// Reports when the store becomes stale and when it is fresh again. Both come from here, so that
/// they cannot overtake each other.
async fn report_health(
    context: &Context,
    mut current_at: watch::Receiver<Option<Instant>>,
    health: watch::Sender<WatchHealth>,
    stats: &WatchStats,
) -> Result<(), Closed> {
    loop {
        let stale_at = current_at.borrow_and_update().map(|at| at + STALE_AFTER);
        let stale_at = stale_at.filter(|at| Instant::now() < *at);
        let now = stale_at.map_or(WatchHealth::Stale, |_| WatchHealth::Fresh);
        if health.send_replace(now) != now {
            if now == WatchHealth::Stale {
                count(&stats.stale);
                tracing::warn!(
                    "no updates from the Node watch for {STALE_AFTER:?}; no node is marked until \
                     it recovers"
                );
            }
            context.send(Input::NodeWatch(now)).await?;
        }
        tokio::select! {
            changed = current_at.changed() => changed.map_err(|_| Closed)?,
            () = sleep_until(stale_at) => {}
        }
    }
}

/// Returns once the wall clock shows `time`; never if there is none.
async fn wall_clock_reaches(time: Option<Timestamp>) {
    let Some(time) = time else {
        return std::future::pending().await;
    };
    while let Ok(left) = Duration::try_from(time.duration_since(Timestamp::now())) {
        tokio::time::sleep(left.min(WALL_CLOCK_POLL)).await;
    }
}

fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A misdirected proxy may list another cluster's Nodes under the same names.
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
        // A Node that is missing from the list is not known to be deleted.
        assert!(replaced(&[("a", "a")]).is_empty() && replaced(&[]).is_empty());
        assert!(replaced(&[("a", "x"), ("b", "y"), ("c", "c")]).is_empty());
    }
}
