//! Sends heartbeat requests as JSON patches. The judge decides on retries, except that a patch
//! which our own API failover aborts is repeated here.
//!
//! The judge learns of a stored request from the pod watch. Any request that is not known to be
//! stored is reported as failed.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Poll, ready};
use std::time::Duration;

use futures::{StreamExt, stream};
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use serde_json::Value;
use swimlet_judge::{ECHO_GAP_MAX, HeartbeatRequest, Input};
use swimlet_protocol::NodeName;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, timeout, timeout_at};

use super::backlog::Backlog;
use super::failure_log::FailureLog;
use super::gate::Gate;
use super::pod::{PodCache, PodView};
use super::{HeartbeatStats, QUEUED_MAX, REQUESTS_AT_ONCE};
use crate::FIELD_MANAGER;
use crate::connection::client::Aborted;
use crate::connection::fault::Fault;
use crate::tasks::context::Context;
use crate::watches::list_watch::Collection;

/// The time limit of a request, including its wait in the queue.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The time limit of a request that was repeated. It is shorter than the time for which the judge expects
/// a failure. It allows four repeats at most, because only a patch that is 1 s old is aborted.
const TIMEOUT_WITH_REPEATS: Duration = ECHO_GAP_MAX.saturating_sub(Duration::from_millis(500));

/// The API server's message when a `test` of a JSON patch fails. Admission uses 422 too, but names the
/// policy or webhook.
const TEST_FAILED: &str = "the server rejected our request due to an error in our request";

/// A request and when it was queued.
type Queued = (HeartbeatRequest, Instant);

/// The sending side of the request queue.
#[derive(Clone)]
pub(crate) struct RequestQueue {
    sender: mpsc::Sender<Queued>,
    gate: Gate,
    /// Signals that a request has entered or left the queue.
    pub(crate) changed: Arc<Notify>,
    pub(crate) stats: Arc<HeartbeatStats>,
}

impl RequestQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.sender.capacity() == QUEUED_MAX
    }

    /// Queues a request. Returns its node if the queue is full or requests to it are off.
    pub(crate) fn push(&self, request: HeartbeatRequest) -> Result<(), NodeName> {
        if !self.gate.allows(&request.node) {
            return Err(request.node);
        }
        let queued = self.sender.try_send((request, Instant::now()));
        self.changed.notify_one();
        queued.map_err(|error| {
            if matches!(error, TrySendError::Full(_)) {
                self.stats.queue_overflow.fetch_add(1, Ordering::Relaxed);
            }
            error.into_inner().0.node
        })
    }
}

/// The task that empties the queue.
pub(super) struct Requester {
    queue: mpsc::Receiver<Queued>,
    changed: Arc<Notify>,
    patcher: Patcher,
}

struct Patcher {
    context: Arc<Context>,
    pods: Collection,
    cache: watch::Receiver<PodCache>,
    gate: Gate,
}

/// The reason that a request could not be made.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("this aggregator is not the leader, marking is paused, or the node's mode has changed")]
    NoAuthority,
    #[error("the agent pod was replaced or has ended")]
    PodGone,
    #[error("the request expired in the queue; check the API server's latency")]
    Expired,
    #[error("{}", Aborted)]
    Aborted,
    #[error("the patch had no effect; exempt agent pods from admission that changes tolerations")]
    Undone,
    #[error("the agent pod has changed, and the pod watch has not delivered that yet")]
    StaleCache,
    #[error("{0}; check the API server, and the latency of admission webhooks for pods")]
    NoResponse(Fault),
    #[error("{0}; check the aggregator's Role, and admission webhooks and policies for pods")]
    Api(Fault),
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        match &fault {
            Fault::Refused { code: 422, message } if message.starts_with(TEST_FAILED) => {
                Self::StaleCache
            }
            Fault::NotFound => Self::PodGone,
            Fault::Timeout(_) | Fault::Transport(_) => Self::NoResponse(fault),
            _ => Self::Api(fault),
        }
    }
}

impl From<kube::Error> for Failure {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Service(cause) if cause.is::<Aborted>() => Self::Aborted,
            other => crate::fault_of(other).into(),
        }
    }
}

impl Requester {
    pub(super) fn new(
        context: Arc<Context>,
        pods: Collection,
        cache: watch::Receiver<PodCache>,
        gate: Gate,
        stats: Arc<HeartbeatStats>,
    ) -> (RequestQueue, Self) {
        let (sender, queue) = mpsc::channel(QUEUED_MAX);
        let patcher = Patcher {
            context,
            pods,
            cache,
            gate: gate.clone(),
        };
        let changed = Arc::<Notify>::default();
        let requests = RequestQueue {
            changed: Arc::clone(&changed),
            sender,
            gate,
            stats,
        };
        (
            requests,
            Self {
                queue,
                changed,
                patcher,
            },
        )
    }

    /// Runs until the judge's input channel closes.
    pub(super) async fn run(mut self) {
        let patcher = &self.patcher;
        let mut backlog = Backlog::default();
        let requests = stream::poll_fn(|context| {
            let next = ready!(self.queue.poll_recv(context));
            self.changed.notify_one();
            Poll::Ready(next.map(|(request, queued)| {
                (request, queued, backlog.sheds(queued, self.queue.len()))
            }))
        });
        let mut results = requests
            .map(|(request, queued, is_shed)| async move {
                let result = if is_shed {
                    Err(Failure::Expired)
                } else {
                    patcher.send(&request, queued).await
                };
                (request.node, result)
            })
            .buffer_unordered(REQUESTS_AT_ONCE);
        let mut log = FailureLog::new("the agent pod");
        while let Some((node, result)) = results.next().await {
            if let Err(failure) = result {
                let is_expected = matches!(failure, Failure::NoAuthority | Failure::PodGone);
                log.record(&node, &failure, is_expected);
                let failed = Input::RequestFailed(node);
                if patcher.context.send(failed).await.is_err() {
                    return;
                }
            }
        }
        // Dropping every handle does not stop the other tasks either.
        patcher.context.out.closed().await;
    }
}

impl Patcher {
    /// Succeeds only if the API server has stored the request. The patch tests the pod's generation,
    /// so at most one copy of it is applied.
    async fn send(&self, request: &HeartbeatRequest, queued: Instant) -> Result<(), Failure> {
        let mut result = self.patch(request, queued + TIMEOUT).await;
        let deadline = queued + TIMEOUT_WITH_REPEATS;
        while matches!(result, Err(Failure::Aborted)) && Instant::now() < deadline {
            tracing::debug!(node = %request.node, "repeating an aborted heartbeat request");
            result = self.patch(request, deadline).await;
            // Either an aborted copy was applied after all, or another client has changed the pod.
            if matches!(result, Err(Failure::StaleCache))
                && self.watch_shows(request, deadline).await
            {
                return Ok(());
            }
        }
        result
    }

    /// Returns whether the pod watch shows the request by `deadline`.
    async fn watch_shows(&self, request: &HeartbeatRequest, deadline: Instant) -> bool {
        let mut cache = self.cache.clone();
        let shown = cache.wait_for(|cache| {
            let target = cache.newest(&request.node);
            target.is_some_and(|target| target.carries(request))
        });
        matches!(timeout_at(deadline, shown).await, Ok(Ok(_)))
    }

    async fn patch(&self, request: &HeartbeatRequest, deadline: Instant) -> Result<(), Failure> {
        let target = self.cache.borrow().newest(&request.node).cloned();
        let target = target.filter(|target| target.pod.uid == request.pod);
        let target = target.ok_or(Failure::PodGone)?;
        let params = PatchParams::apply(FIELD_MANAGER);
        // kube's own JSON patch type needs another dependency; only the media type differs.
        let body = Patch::Merge(target.toleration.patch(&request.pod, request.generation));
        let patch = self.pods.requests.patch(&target.name, &params, &body);
        let mut patch = patch.map_err(kube::Error::BuildRequest)?;
        let media_type = HeaderValue::from_static("application/json-patch+json");
        patch.headers_mut().insert(CONTENT_TYPE, media_type);

        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(Failure::Expired);
        }
        if !self.context.authority.may_act() || !self.gate.allows(&request.node) {
            return Err(Failure::NoAuthority);
        }
        let response = timeout(left, self.pods.client.request(patch)).await;
        let patched: PodView = response.map_err(|_| Fault::Timeout(left))??;
        let (_, patched) = patched.target().ok_or(Failure::PodGone)?;
        if patched.carries(request) {
            Ok(())
        } else {
            Err(Failure::Undone)
        }
    }
}

/// Returns the JSON patch (RFC 6902) of the next heartbeat request to an agent pod, as for a dry
/// run. `None` if the pod cannot carry a request.
#[must_use]
pub fn request_patch(pod: &Pod) -> Option<Value> {
    let view: PodView = serde_json::from_value(serde_json::to_value(pod).ok()?).ok()?;
    let (_, target) = view.target()?;
    let pod = target.pod;
    Some(target.toleration.patch(&pod.uid, pod.generation))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_denial_is_blamed_on_admission() {
        let blames_admission = |message: &str| {
            let message = message.to_owned();
            let failure = Failure::from(Fault::Refused { code: 422, message });
            failure.to_string().contains("admission webhooks")
        };
        assert!(!blames_admission(
            "the server rejected our request due to an error in our request"
        ));
        assert!(blames_admission(
            "pods \"p\" is forbidden: ValidatingAdmissionPolicy 'x' with binding 'x' denied request"
        ));
    }
}
