//! The pod marker, which takes the pods of a failed Node out of their Services.
//!
//! The in-tree node lifecycle controller marks pods when its own pass turns a Node from ready to
//! not ready (`monitorNodeHealth` compares the condition before and after its own write). After
//! swimlet has marked a Node, that pass finds nothing to change and marks no pods. This module
//! therefore does what `MarkPodsNotReady` does: it sets every pod's Ready condition that is not
//! False to False with a transition time, keeps the reason and message, and records a Warning
//! `NodeNotReady`. Only the kubelet sets it back.
//!
//! The controller also marks no pods when it turns `Ready=False` into Unknown. So this module marks
//! pods under any writer's Unknown, if the judge finds the node unreachable.
//!
//! While the mark of a Node is delayed, no Unknown guards these writes. Each then needs a decision
//! that the judge still confirms, and live reads of the Node and its Lease without a new heartbeat.
//! Pods that [wait](PodSelectors::waits) are left for the pass that follows the Node's mark.
//!
//! A leader that may not write, because of a pause, a hold or observe mode, only lists the pods and
//! reports the Node as pending. An operator can then finish it through [`manual`].
//!
//! In the external regime that controller also marks these pods. This module does not wait for it:
//! both writes have the same effect, and a conflict only causes another read.
//!
//! Nodes take priority: no pod is started while conditions wait to be written.

pub mod manual;
mod mark;
pub(crate) mod waiting;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use swimlet_verdict::NodeUid;
pub use swimlet_verdict::WAITING_POD_DELAY;
use tokio::task::JoinSet;
use tokio::time::Instant;

pub(crate) use self::mark::NODE_READ_AGE_MAX;
use self::mark::{Pass, PassResult, may_mark};
use crate::connection::client::RETRY_AFTER_MAX;
use crate::connection::fault::Fault;
pub use crate::limits::{NODES_AT_ONCE, PODS_AT_ONCE};
pub use crate::objects::node::WAIT_FOR_NODE_ANNOTATION;
pub use crate::objects::pod_selectors::{PodSelectors, SelectorError, waits_for_node};
use crate::tasks::clock::sleep_until;
use crate::tasks::context::Context;
pub use crate::watches::store::SPARED_FOR;
use crate::watches::store::{Outage, Pods};
use swimlet_protocol::Backoff;

/// The least delay between two lists of a blocked Node's pods, per unfinished Node. It limits these
/// lists to ten per second, however many Nodes a pause blocks.
const RELIST_SPACING: Duration = Duration::from_millis(100);

/// The former delay before pods were marked in the external regime.
#[deprecated(note = "pods are marked at once in every regime")]
pub const BACKSTOP_AFTER: Duration = Duration::from_secs(10);

/// Counters of the pod marker.
#[derive(Debug, Default)]
pub struct PodStats {
    /// Nodes whose pods were all handled.
    pub nodes: AtomicU64,
    /// Passes that ended early because the Node recovered or was deleted, or writes were no longer
    /// allowed.
    pub overtaken: AtomicU64,
    /// Pods marked.
    pub marked: AtomicU64,
    /// Pods that needed no change.
    pub unmarked: AtomicU64,
    /// Patches refused because the pod had changed.
    pub conflicts: AtomicU64,
    /// Node reads that were repeated because the previous one was too old.
    pub rechecked: AtomicU64,
    /// Passes over a Node that failed and are repeated.
    pub failed: AtomicU64,
}

/// The pod marker's task.
struct PodMarker {
    context: Arc<Context>,
    stats: Arc<PodStats>,
    /// The state of each failed Node that may still have Ready pods.
    progress: BTreeMap<NodeUid, Progress>,
    passes: JoinSet<(Outage, Result<PassResult, Fault>)>,
    /// No pass starts before this time, because of a Retry-After.
    backoff_until: Option<Instant>,
    seed: u64,
}

#[derive(Debug)]
struct Progress {
    outage: Outage,
    stage: Stage,
    backoff: Backoff,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Waiting(Instant),
    /// Writes were not allowed. The next pass starts once they are, and at this time at the latest.
    Blocked(Instant),
    Running,
}

/// Returns the task. For a Node in observe mode it only lists pods.
pub(crate) fn task(
    context: &Arc<Context>,
    stats: &Arc<PodStats>,
) -> impl Future<Output = ()> + use<> {
    let marker = PodMarker {
        context: Arc::clone(context),
        stats: Arc::clone(stats),
        progress: BTreeMap::new(),
        passes: JoinSet::new(),
        backoff_until: None,
        seed: context.seed(3),
    };
    marker.run()
}

/// Makes the live reads that precede a pod's patch. Returns when they began, if they allow it.
pub(crate) async fn still_failed(
    context: &Context,
    outage: &Outage,
) -> Result<Option<Instant>, Fault> {
    let pass = Pass {
        client: &context.clients.main,
        outage,
        stats: &PodStats::default(),
        aggregator: Some(context),
        node_read_age_max: NODE_READ_AGE_MAX,
    };
    pass.still_failed().await
}

impl PodMarker {
    async fn run(mut self) {
        let context = Arc::clone(&self.context);
        let mut backlog = context.backlog.subscribe();
        let mut authority = context.authority.clone();
        let mut has_changes = true;
        loop {
            let may_begin = *backlog.borrow_and_update() == 0 && context.authority.leads();
            let mut wake = None;
            if may_begin {
                // Thousands may fail within seconds. No pass starts meanwhile, so they are
                // read from the store together.
                if std::mem::take(&mut has_changes) {
                    self.sync(&context.store.unfinished());
                }
                wake = self.begin(&context);
            }
            tokio::select! {
                () = context.store.outages_changed() => has_changes = true,
                () = authority.changed() => {}
                Ok(()) = backlog.changed() => {}
                () = sleep_until(wake) => {}
                Some(joined) = self.passes.join_next() => match joined {
                    Ok((outage, result)) => self.finish(&outage, result),
                    // Passes are never aborted, so this one panicked. Returning ends the process.
                    Err(error) => {
                        tracing::error!(%error, "a task that sets a failed node's pods to NotReady crashed");
                        return;
                    }
                },
            }
        }
    }

    /// Adds the Nodes that have failed, and drops those that have recovered.
    fn sync(&mut self, all: &BTreeMap<NodeUid, Outage>) {
        for outage in all.values() {
            let known = self.progress.get(&outage.node.uid);
            if known.is_none_or(|progress| progress.outage != *outage) {
                self.seed = self.seed.wrapping_add(1);
                let (first, most) = (Duration::from_secs(1), Duration::from_secs(30));
                let progress = Progress {
                    outage: outage.clone(),
                    stage: Stage::Waiting(Instant::now()),
                    backoff: Backoff::new(first, most, self.seed),
                };
                self.progress.insert(outage.node.uid.clone(), progress);
            }
        }
        // A running pass ends by itself, because it checks that its Node is still failed.
        self.progress.retain(|uid, _| all.contains_key(uid));
    }

    /// Starts the passes that are due, and returns when the next one is.
    fn begin(&mut self, context: &Arc<Context>) -> Option<Instant> {
        let now = Instant::now();
        if let Some(until) = self.backoff_until.filter(|until| *until > now) {
            return Some(until);
        }
        let mut wake = None::<Instant>;
        for progress in self.progress.values_mut() {
            if self.passes.len() >= NODES_AT_ONCE {
                // The end of a pass wakes the task.
                return None;
            }
            let due = match progress.stage {
                Stage::Blocked(_) if may_mark(context, &progress.outage) => {
                    progress.backoff.reset();
                    now
                }
                Stage::Waiting(due) | Stage::Blocked(due) => due,
                Stage::Running => continue,
            };
            if due > now {
                wake = Some(wake.map_or(due, |wake| wake.min(due)));
            } else {
                progress.stage = Stage::Running;
                let (context, stats) = (Arc::clone(context), Arc::clone(&self.stats));
                let outage = progress.outage.clone();
                self.passes.spawn(async move {
                    let pass = Pass {
                        client: &context.clients.main,
                        outage: &outage,
                        stats: &stats,
                        aggregator: Some(&context),
                        node_read_age_max: NODE_READ_AGE_MAX,
                    };
                    let result = pass.run().await;
                    (outage, result)
                });
            }
        }
        wake
    }

    fn finish(&mut self, outage: &Outage, result: Result<PassResult, Fault>) {
        let stats = &self.stats;
        let unfinished = u32::try_from(self.progress.len()).unwrap_or(u32::MAX);
        let progress = self
            .progress
            .get_mut(&outage.node.uid)
            .filter(|progress| progress.outage == *outage);
        let node = &outage.node;
        // One pod that cannot be marked must not keep the others in their Services.
        if matches!(result, Ok(PassResult::All { .. }) | Err(_)) {
            let context = &self.context;
            context.endpoints.after_pod_pass(&context.store, outage);
        }
        match result {
            Ok(PassResult::All { pods }) => {
                self.context.store.set_pods(outage, Pods::Done);
                if progress.is_some() {
                    self.progress.remove(&node.uid);
                }
                stats.nodes.fetch_add(1, Ordering::Relaxed);
                if pods > 0 {
                    tracing::info!(%node, pods, "marked pods NotReady");
                }
            }
            Ok(PassResult::Blocked) => {
                if let Some(progress) = progress {
                    let delay = progress.backoff.next(None).max(RELIST_SPACING * unfinished);
                    let relist = Instant::now() + delay;
                    // Nothing announces the end of that wait.
                    let spared_until = self.context.store.spared_until(node);
                    progress.stage = Stage::Blocked(relist.min(spared_until.unwrap_or(relist)));
                }
            }
            Ok(PassResult::Interrupted) => {
                stats.overtaken.fetch_add(1, Ordering::Relaxed);
                // The watch may lag, or a pause or hold began: check again shortly.
                if let Some(progress) = progress {
                    let due = Instant::now() + progress.backoff.next(None);
                    progress.stage = Stage::Waiting(due);
                }
            }
            Err(fault) => {
                stats.failed.fetch_add(1, Ordering::Relaxed);
                let retry_after = fault.retry_after();
                if let Some(retry_after) = retry_after {
                    let until = Instant::now() + retry_after.min(RETRY_AFTER_MAX);
                    self.backoff_until = self.backoff_until.max(Some(until));
                }
                let Some(progress) = progress else { return };
                let pause = progress.backoff.next(retry_after);
                progress.stage = Stage::Waiting(Instant::now() + pause);
                if let Fault::Forbidden { message } = &fault {
                    tracing::error!(
                        %node,
                        "marking pods is forbidden; grant the aggregator get and list on pods and \
                         patch on pods/status: {message}",
                    );
                } else {
                    tracing::warn!(%node, error = %fault, retry_s = pause.as_secs(), "cannot mark all pods NotReady; retrying");
                }
            }
        }
    }
}
