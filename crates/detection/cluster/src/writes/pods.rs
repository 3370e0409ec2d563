//! The pod marker, which takes the pods of a failed Node out of their Services.
//!
//! The in-tree node lifecycle controller marks pods when its own pass turns a Node from ready to
//! not ready (`monitorNodeHealth` compares the condition before and after its own write). After
//! swimlet has marked a Node, that pass finds nothing to change and marks no pods. This module
//! therefore does what `MarkPodsNotReady` does: it sets every pod's Ready condition that is not
//! False to False with a transition time, keeps the reason and message, and records a Warning
//! `NodeNotReady`. After a brief outage, the leader restores the replicas that it marked itself.
//! The kubelet restores all others.
//!
//! The controller also marks no pods when it turns `Ready=False` into Unknown. So this module marks
//! pods under any writer's Unknown, if the judge finds the node unreachable.
//!
//! While the mark of a Node is delayed, only its [`replicas`] are marked. The other pods are left for the
//! pass that follows it.
//!
//! A leader that may not write, because of a pause, a hold or observe mode, only lists the pods and
//! reports the Node as pending. An operator can then finish it through [`manual`].
//!
//! In the external regime that controller also marks these pods. This module does not wait for it:
//! both writes have the same effect, and a conflict only causes another read.
//!
//! [`swimlet_client::PodMarks`] schedules what the judge orders. `mark.rs` makes the calls of one pass, and `restore.rs` those of one restore.

pub(crate) mod changes;
pub(crate) mod manual;
pub(crate) mod mark;
pub(crate) mod replicas;
mod restore;
pub(crate) mod shared;
pub(crate) mod waiting;
mod workloads;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use swimlet_judge::ApiHealth;
pub use swimlet_judge::{SPARED_FOR, WAITING_POD_DELAY};
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::mark::Pass;
use crate::connection::fault::Fault;
pub use crate::objects::node::WAIT_FOR_NODE_ANNOTATION;
pub use crate::objects::pod_selectors::{PodSelectors, waits_for_node};
use crate::tasks::clock::sleep_until;
use crate::writes::context::MarkContext;
pub use swimlet_client::NODES_AT_ONCE;
pub(crate) use swimlet_client::PODS_AT_ONCE;
use swimlet_client::{Outage, PassEnd};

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
    /// Pods restored.
    pub restored: AtomicU64,
    /// Pods that needed no change.
    pub unmarked: AtomicU64,
    /// Patches refused because the pod had changed.
    pub conflicts: AtomicU64,
    /// Node reads that were repeated because the previous one was too old.
    pub rechecked: AtomicU64,
    /// Passes over a Node that failed and are repeated.
    pub failed: AtomicU64,
}

/// Runs the passes and the restores that are due.
pub(crate) async fn run(
    context: Arc<MarkContext>,
    mut backlog: watch::Receiver<usize>,
    mut api: watch::Receiver<Option<ApiHealth>>,
    stats: Arc<PodStats>,
) {
    let mut authority = context.authority.clone();
    let mut modes = context.store.ever_enforced();
    let mut passes = JoinSet::new();
    loop {
        let nodes = *backlog.borrow_and_update();
        let leads = authority.leads();
        let health = *api.borrow_and_update();
        let ((due, wake), restores) = context.query_pod_marks(|marks, now| {
            if let Some(health) = health {
                marks.set_api_health(now.moment, health);
            }
            let passes = marks.due(now, leads, nodes);
            (passes, marks.restores_due(now, nodes))
        });
        for outage in due {
            passes.spawn(run_pass(Arc::clone(&context), Arc::clone(&stats), outage));
        }
        for restore in restores {
            passes.spawn(restore::run(
                Arc::clone(&context),
                Arc::clone(&stats),
                restore,
            ));
        }
        tokio::select! {
            () = context.pod_marks.changed.notified() => {}
            () = authority.changed() => {}
            Ok(()) = backlog.changed() => {}
            Ok(()) = api.changed() => {}
            Ok(()) = modes.changed() => {}
            () = sleep_until(wake.map(|wake| context.pod_marks.clock.instant(wake))) => {}
            // Passes are never aborted, so an error is a panic. Returning ends the process.
            Some(joined) = passes.join_next() => if let Err(error) = joined {
                tracing::error!(%error, "a task that marks or restores a node's pods crashed");
                return;
            },
        }
    }
}

/// Runs one pass, and reports its end to the machine, the endpoint marker, the counters and the log.
async fn run_pass(context: Arc<MarkContext>, stats: Arc<PodStats>, outage: Outage) {
    let is_recheck = || context.pod_marks.lock().is_recheck(&outage);
    let stats = if is_recheck() { Arc::default() } else { stats };
    let result = Pass::of_aggregator(&context, &outage, &stats).run().await;
    let failed = |fault: Fault| PassEnd::Failed(fault.retry_after());
    let end = result.clone().unwrap_or_else(failed);
    let retry_in = (context.pod_marks).update(|marks, now| marks.ended(now, &outage, end));
    let counter = match end {
        PassEnd::Blocked => return,
        PassEnd::Done(_) => &stats.nodes,
        PassEnd::Interrupted => &stats.overtaken,
        PassEnd::Failed(_) => &stats.failed,
    };
    // One pod that cannot be marked must not keep the others in their Services.
    if end != PassEnd::Interrupted && !is_recheck() {
        let queue = &context.pod_marks.endpoints;
        queue.after_pod_pass(&context.store, &outage);
    }
    counter.fetch_add(1, Ordering::Relaxed);
    let node = &outage.node;
    match (result, retry_in) {
        (Ok(PassEnd::Done(pods @ 1..)), _) => tracing::info!(%node, pods, "marked pods NotReady"),
        (Err(Fault::Forbidden { message }), Some(_)) => tracing::error!(
            %node,
            "marking pods is forbidden; grant the aggregator get and list on pods and patch on \
             pods/status: {message}",
        ),
        (Err(error), Some(delay)) => {
            tracing::warn!(%node, %error, retry_s = delay.as_secs(), "cannot mark all pods NotReady; retrying");
        }
        _ => {}
    }
}
