//! The endpoint marker, which takes a failed control-plane node's pods out of their EndpointSlices.
//!
//! That is the EndpointSlice controller's job, but it may have died with the node, and its successor
//! needs 15 to 60 s. So shortly after the pods' mark the leader clears `ready` and `serving` on the
//! endpoints that still have them. The next controller computes the same from the marked pods.
//!
//! Only the controller puts an endpoint back, and it always does. A new one syncs every Service. A
//! running one syncs a Service whose slice has a generation that it did not write
//! (`EndpointSliceTracker::ShouldSync`), even if it never saw the pod change. Without a controller
//! the endpoint stays out, so a Service's last one is never taken.
//!
//! It watches nothing, and makes no request for a worker's failure.

mod pass;
mod rules;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swimlet_judge::{NodeRef, NodeUid};
use swimlet_protocol::Backoff;
use tokio::sync::broadcast;
use tokio::time::Instant;

use self::pass::{Pass, PassResult, may_mark};
use crate::connection::access::Access;
use crate::connection::client::RETRY_AFTER_MAX;
use crate::connection::fault::Fault;
use crate::tasks::clock::sleep_until;
use crate::writes::context::MarkContext;

/// How long a running controller has to do the work itself. It needs about 0.1 s.
const CONTROLLER_GRACE: Duration = Duration::from_millis(500);
/// How long a Node's endpoints are tried: twice the longest controller manager Lease that is common,
/// MicroK8s' 60 s.
const TRIED_FOR: Duration = Duration::from_mins(2);
/// How often a Node that may not be written is checked again. The check makes no request.
const BLOCKED_POLL: Duration = Duration::from_millis(250);

/// Returns the permissions that marking endpoints needs. Everything else works without them.
#[must_use]
pub fn needed_permissions() -> Vec<Access> {
    vec![
        Access::in_group("list", "", "services"),
        Access::in_group("list", "discovery.k8s.io", "endpointslices"),
        Access::in_group("patch", "discovery.k8s.io", "endpointslices"),
    ]
}

/// The endpoint marker's task. It runs one pass at a time, so that two passes never each leave the
/// endpoint that the other takes.
struct EndpointMarker {
    context: Arc<MarkContext>,
    seed: u64,
    jobs: BTreeMap<NodeUid, Job>,
}

/// A failed Node whose endpoints may still be ready.
struct Job {
    node: NodeRef,
    due: Instant,
    expires: Instant,
    backoff: Backoff,
}

/// Returns the task.
pub(crate) fn task(context: &Arc<MarkContext>, seed: u64) -> impl Future<Output = ()> + use<> {
    let marker = EndpointMarker {
        context: Arc::clone(context),
        seed,
        jobs: BTreeMap::new(),
    };
    marker.run(context.pods.endpoints.pod_passes.subscribe())
}

impl EndpointMarker {
    async fn run(mut self, mut pod_passes: broadcast::Receiver<NodeRef>) {
        loop {
            let next = self.jobs.values().min_by_key(|job| job.due);
            let (uid, due) = next.map(|job| (job.node.uid.clone(), job.due)).unzip();
            tokio::select! {
                received = pod_passes.recv() => match received {
                    Ok(node) => self.add(node),
                    Err(broadcast::error::RecvError::Lagged(lost)) => {
                        let overflow = &self.context.pods.endpoints.overflow;
                        overflow.fetch_add(lost, std::sync::atomic::Ordering::Relaxed);
                    }
                    Err(broadcast::error::RecvError::Closed) => return,
                },
                () = sleep_until(due) => {
                    if let Some(job) = uid.and_then(|uid| self.jobs.remove(&uid)) {
                        self.work_on(job).await;
                    }
                }
            }
        }
    }

    fn add(&mut self, node: NodeRef) {
        let now = Instant::now();
        let (first, most) = (Duration::from_millis(100), Duration::from_secs(10));
        let job = Job {
            node,
            due: now + CONTROLLER_GRACE,
            expires: now + TRIED_FOR,
            backoff: Backoff::new(first, most, self.seed),
        };
        self.jobs.insert(job.node.uid.clone(), job);
    }

    /// Runs a pass if writes are allowed, and keeps the job unless it is finished or has expired.
    async fn work_on(&mut self, mut job: Job) {
        let delay = if may_mark(&self.context, &job.node) {
            self.pass(&mut job).await
        } else {
            Some(BLOCKED_POLL)
        };
        let due = delay.map(|delay| Instant::now() + delay);
        if let Some(due) = due.filter(|due| *due < job.expires) {
            job.due = due;
            self.jobs.insert(job.node.uid.clone(), job);
        }
    }

    /// Runs a pass, and returns the delay before the next one if one is needed.
    async fn pass(&self, job: &mut Job) -> Option<Duration> {
        let pass = Pass {
            context: &self.context,
            node: &job.node,
        };
        let node = &job.node;
        match pass.run().await {
            PassResult::Done => None,
            PassResult::Repeat => Some(job.backoff.next(None)),
            PassResult::Failed(Fault::Forbidden { message }) => {
                tracing::warn!(
                    %node,
                    "marking endpoints is forbidden, so they wait for the controller manager; \
                     check the ClusterRole swimlet-endpoints: {message}",
                );
                None
            }
            PassResult::Failed(fault) => {
                tracing::warn!(%node, error = %fault, "cannot mark all endpoints not ready");
                let retry_after = fault.retry_after().map(|delay| delay.min(RETRY_AFTER_MAX));
                Some(job.backoff.next(retry_after))
            }
        }
    }
}
