//! Drives the [pod controller](swimlet_kube_logic::PodController), which takes the pods of a failed node out of their
//! Services, and restores them after a brief outage.
//!
//! A mark has the fields of the node lifecycle controller's `MarkPodsNotReady`. That controller marks pods only when
//! its own pass turns a Node from ready to not ready. So it marks none under swimlet's Unknown, and none when it turns
//! `Ready=False` into Unknown. In the external regime it marks them too, and a conflict only causes another pass.
//!
//! A leader that may not write, because of a pause, a hold or observe mode, only lists the pods of an Unknown Node
//! and reports it as pending. An operator can then finish it through [`manual`].

pub(crate) mod calls;
pub(crate) mod changes;
pub(crate) mod lists;
pub(crate) mod manual;
pub(crate) mod services;
pub(crate) mod shared;
pub(crate) mod survey;
pub(crate) mod waiting;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use k8s_openapi::api::core::v1::ObjectReference;
use swimlet_judge::{Input, NodeRef, PodOrder};
use swimlet_kube_logic::{CallId, PassEnd, PassOutcome, Pod, PodAction, PodAnswer, PodChange};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::services::Reads;
use crate::connection::fault::Fault;
use crate::tasks::clock::sleep_until;
use crate::tasks::context::Context;
use crate::writes::context::MarkContext;
use crate::writes::events::EventContent;

/// The counters of the pod controller.
#[derive(Debug, Default)]
pub struct PodStats {
    /// Pods marked.
    pub marked: AtomicU64,
    /// Pods restored.
    pub restored: AtomicU64,
    /// Passes that left every pod as it should be.
    pub done: AtomicU64,
    /// Passes that a new order, a live read or a pause has ended.
    pub interrupted: AtomicU64,
    /// Passes that failed, and are repeated.
    pub failed: AtomicU64,
}

struct Driver {
    context: Arc<Context>,
    marking: Arc<MarkContext>,
    stats: Arc<PodStats>,
    reads: Arc<Reads>,
    calls: JoinSet<(CallId, PodAnswer)>,
    /// What cancels each patch in flight.
    patches: BTreeMap<CallId, CancellationToken>,
}

/// Makes the controller's calls, and passes their results back.
pub(crate) async fn run(context: Arc<Context>, marking: Arc<MarkContext>, stats: Arc<PodStats>) {
    let (mut authority, mut modes) = (marking.authority.clone(), marking.store.ever_enforced());
    let mut driver = Driver {
        context,
        marking: Arc::clone(&marking),
        stats,
        reads: Arc::new(Reads::new(Arc::clone(&marking))),
        calls: JoinSet::new(),
        patches: BTreeMap::new(),
    };
    let shared = &marking.pods;
    loop {
        let (actions, wake) = marking.query_pods(|it, now| (it.poll(now), it.next_wake()));
        driver.carry_out(actions).await;
        if driver.calls.is_empty() {
            driver.reads.forget_old();
        }
        tokio::select! {
            () = shared.changed.notified() => {}
            () = authority.changed() => {}
            Ok(()) = modes.changed() => {}
            () = sleep_until(wake.map(|wake| shared.clock.instant(wake))) => {}
            Some(joined) = driver.calls.join_next() => match joined {
                Ok((id, answer)) => {
                    driver.patches.remove(&id);
                    shared.lock().answer(shared.clock.now(), id, answer);
                }
                // Calls are never aborted, so this one panicked. Returning ends the process.
                Err(error) => return tracing::error!(%error, "a call of the pod controller crashed"),
            },
        }
    }
}

impl Driver {
    /// Reports go last, because no patch may wait for the judge's queue after its live check.
    async fn carry_out(&mut self, actions: Vec<PodAction>) {
        let reports = Vec::from_iter(actions.into_iter().filter_map(|action| self.begin(action)));
        for report in reports {
            // The channel closes only at shutdown.
            let _ = self.context.send(report).await;
        }
    }

    /// Begins an action. Returns the input for the judge, if it is one.
    fn begin(&mut self, action: PodAction) -> Option<Input> {
        let (marking, reads) = (Arc::clone(&self.marking), Arc::clone(&self.reads));
        match action {
            PodAction::List {
                id,
                node,
                not_older_than,
            } => self.call(id, async move {
                let list = calls::list(&marking.client, &node, not_older_than, &marking.selectors);
                PodAnswer::Listed(list.await)
            }),
            PodAction::ReadContexts { id, pods } => self.call(id, async move {
                let (pods, fault) = reads.add_contexts(pods).await;
                PodAnswer::Contexts(pods, fault)
            }),
            PodAction::Check { id, node, also } => self.call(id, async move {
                PodAnswer::Checked(calls::check(&marking, &node, also).await)
            }),
            PodAction::Patch {
                id,
                node,
                pod,
                change,
            } => {
                let cancelled = self
                    .patches
                    .entry(id)
                    .or_default()
                    .clone()
                    .cancelled_owned();
                let (client, stats) = (self.context.clients.pods.clone(), Arc::clone(&self.stats));
                self.call(id, async move {
                    let stored = calls::patch(&client, &pod, change, cancelled).await;
                    PodAnswer::Patched(
                        stored.inspect(|_| record_patch(&marking, &stats, &node, *pod, change)),
                    )
                });
            }
            PodAction::Cancel(id) => self.patches.get(&id)?.cancel(),
            PodAction::Report(node, report) => return Some(Input::Pods { node, report }),
            PodAction::Refused(node, refusal) => {
                tracing::warn!(%node, pod = %refusal.pod, error = %refusal.fault, "cannot mark a pod NotReady; retrying");
                marking
                    .events
                    .node(&node, EventContent::pod_refused(&refusal));
            }
            PodAction::Ended(end) => self.record_pass(&end),
        }
        None
    }

    fn call(&mut self, id: CallId, call: impl Future<Output = PodAnswer> + Send + 'static) {
        self.calls.spawn(async move { (id, call.await) });
    }

    /// Reports the end of a pass to the endpoint marker, the counters and the log.
    fn record_pass(&self, end: &PassEnd) {
        let (marking, node, pods) = (&self.marking, &end.node, end.changed);
        let counter = match &end.outcome {
            PassOutcome::Done => &self.stats.done,
            PassOutcome::Failed(_) => &self.stats.failed,
            _ => &self.stats.interrupted,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        // One pod that cannot be marked must not keep the others in their Services.
        let has_ended = matches!(end.outcome, PassOutcome::Done | PassOutcome::Failed(_));
        if end.order.marks() && (pods > 0 || (has_ended && !end.is_repeat)) {
            marking.pods.endpoints.after_pod_pass(&marking.store, node);
        }
        if pods > 0 && end.order == PodOrder::Restore {
            tracing::info!(%node, pods, "restored pods to Ready after a brief outage");
            marking.events.node(node, EventContent::restored(pods));
        } else if pods > 0 {
            tracing::info!(%node, pods, "marked pods NotReady");
            if end.order == PodOrder::MarkReplicas {
                marking
                    .events
                    .node_info(node, EventContent::replicas_marked(pods));
            }
        } else if let Some(why) = why_unmarked(end) {
            tracing::info!(%node, why, "marked no pod");
        }
        match (&end.outcome, end.order) {
            (PassOutcome::Failed(Fault::Conflict), _) => {}
            (PassOutcome::Failed(error @ Fault::Forbidden { .. }), order) => tracing::error!(
                %node,
                %error,
                "cannot {} all pods; check the ClusterRoles swimlet-aggregator and swimlet-restore, and the \
                 admission policies on pods/status",
                if order.marks() { "mark" } else { "restore" },
            ),
            (PassOutcome::Failed(error), PodOrder::Restore) => {
                tracing::warn!(%node, %error, "cannot restore all pods; retrying");
            }
            (PassOutcome::Failed(error), _) => {
                tracing::warn!(%node, %error, "cannot mark all pods NotReady; retrying");
            }
            _ => {}
        }
    }
}

/// Says why the first pass for an order has marked no pod. A failed one logs its error instead.
const fn why_unmarked(end: &PassEnd) -> Option<&'static str> {
    if end.is_repeat || !matches!(end.order, PodOrder::MarkReplicas | PodOrder::MarkAll) {
        return None;
    }
    Some(match (&end.outcome, end.order) {
        (PassOutcome::Done, PodOrder::MarkReplicas) => "none of its Ready pods may leave early",
        (PassOutcome::Done, _) => "none is Ready",
        (PassOutcome::Interrupted, _) => "the node or its pods changed first",
        (PassOutcome::Blocked, _) => "this aggregator may not write now",
        (PassOutcome::Overtaken, _) => "a live read of the Node or its Lease forbade it",
        (PassOutcome::Failed(_), _) => return None,
    })
}

/// Counts a patch that was stored, and passes it to the record of incidents and to an Event.
fn record_patch(
    context: &MarkContext,
    stats: &PodStats,
    node: &NodeRef,
    pod: Pod,
    change: PodChange,
) {
    context.pods.changes.push(node, change);
    let PodChange::Mark(reason) = change else {
        stats.restored.fetch_add(1, Ordering::Relaxed);
        return;
    };
    stats.marked.fetch_add(1, Ordering::Relaxed);
    let reference = ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("Pod".to_owned()),
        name: Some(pod.name.name),
        namespace: Some(pod.name.namespace),
        uid: Some(pod.source.uid),
        ..ObjectReference::default()
    };
    (context.events).pod(reference, EventContent::pod_marked(node, reason));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_first_pass_that_marks_nothing_says_why_and_a_repeat_is_quiet() {
        for outcome in [
            PassOutcome::Done,
            PassOutcome::Interrupted,
            PassOutcome::Blocked,
            PassOutcome::Overtaken,
        ] {
            let is_logged = [false, true].map(|is_repeat| {
                let node = NodeRef {
                    name: "a".parse().unwrap(),
                    uid: "u".into(),
                };
                let (order, outcome) = (PodOrder::MarkReplicas, outcome.clone());
                why_unmarked(&PassEnd {
                    node,
                    order,
                    is_repeat,
                    changed: 0,
                    outcome,
                })
                .is_some()
            });
            assert_eq!(is_logged, [true, false], "{outcome:?}");
        }
    }
}
