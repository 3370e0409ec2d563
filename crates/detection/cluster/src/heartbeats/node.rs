//! Sends heartbeat requests through a Node's status, where its agent pod cannot carry them.
//!
//! The request is a value of the deprecated `nodeInfo.kubeProxyVersion`, on which nothing in Kubernetes
//! acts. The kubelet resets it in an ordinary status report. Like a mark, the patch follows a live read
//! and has the Node's UID and resourceVersion as preconditions.

use std::sync::{Arc, Mutex};

use futures::{StreamExt, stream};
use kube::api::{Api, Patch, PatchParams};
use serde_json::{Value, json};
use swimlet_protocol::{NodeName, lock};
use swimlet_verdict::{NodeRef, NodeRoute, NodeSeen, ReadyStatus, Routes};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};

use super::REQUESTS_AT_ONCE;
use super::failure_log::FailureLog;
use super::gate::Gate;
use super::pod::PodCache;
use crate::connection::fault::{self, Fault};
use crate::objects::node::{NodeView, REQUEST_BUILD};
use crate::tasks::context::Context;
use crate::watches::list_watch::Watched;
use crate::writes::writer::deadlines::CALL_TIMEOUT;

/// It distinguishes these patches from marks, in managed fields and in the audit log.
pub const NODE_FIELD_MANAGER: &str = "swimlet-heartbeat";

/// A request, with its permit, one of the [`REQUESTS_AT_ONCE`]. One that failed keeps its permit until the
/// judge has taken the failure, which bounds both queues.
type Request = (NodeRef, OwnedSemaphorePermit);

/// The judge's side of the routes, and of the requests through Nodes.
#[derive(Clone)]
pub struct Router {
    sender: mpsc::Sender<Request>,
    permits: Arc<Semaphore>,
    failed: Arc<Mutex<Vec<Request>>>,
    pods: watch::Receiver<PodCache>,
    gate: Gate,
}

/// The reason that a request could not be made.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("this aggregator may not write, or the Node was replaced, held or marked")]
    Overtaken,
    #[error("the patch had no effect; exempt Nodes from admission that changes their status")]
    Undone,
    #[error(
        "{0}; check the API server, and apply the admission policy swimlet-nodes of this version"
    )]
    Api(#[from] Fault),
}

impl Router {
    /// Returns the value for [`swimlet_verdict::Judge::set_routes`].
    #[must_use]
    pub fn routes(&self, node: &NodeName) -> Routes {
        let agent_runs = self.pods.borrow().newest(node).is_some_and(|pod| pod.runs);
        let through_node = if !self.gate.allows_through_node(node) {
            NodeRoute::Off
        } else if self.gate.store.has_request(node) {
            NodeRoute::Requested
        } else {
            NodeRoute::Idle
        };
        let mut routes = Routes::new(agent_runs, through_node);
        routes.kubelet_minor = self.gate.store.kubelet_minor(node);
        routes
    }

    /// Sends a request through each Node that `next` returns, while fewer than [`REQUESTS_AT_ONCE`] are
    /// in flight. The others wait in the judge, so a slow API server makes none of them fail.
    pub fn send_from(&self, mut next: impl FnMut() -> Option<NodeRef>) {
        while let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned()
            && let Some(node) = next()
        {
            if let Err(stopped) = self.sender.try_send((node, permit)) {
                lock(&self.failed).push(stopped.into_inner());
            }
        }
    }

    /// Returns the Nodes whose request has failed since the last call.
    #[must_use]
    pub fn take_failed(&self) -> Vec<NodeRef> {
        lock(&self.failed).drain(..).map(|(node, _)| node).collect()
    }
}

impl std::fmt::Debug for Router {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Router").finish_non_exhaustive()
    }
}

/// Returns the router, and the task that sends its requests.
pub(super) fn task(
    context: Arc<Context>,
    pods: watch::Receiver<PodCache>,
    gate: Gate,
) -> (Router, impl Future<Output = ()>) {
    let (sender, mut queue) = mpsc::channel(REQUESTS_AT_ONCE);
    let router = Router {
        sender,
        permits: Arc::new(Semaphore::new(REQUESTS_AT_ONCE)),
        failed: Arc::default(),
        pods,
        gate,
    };
    // This copy keeps the queue open, because dropping every handle stops no task.
    let own = router.clone();
    let task = async move {
        let (context, gate) = (&*context, &own.gate);
        let mut results = stream::poll_fn(|waker| queue.poll_recv(waker))
            .map(|request: Request| async move { (send(context, gate, &request.0).await, request) })
            .buffer_unordered(REQUESTS_AT_ONCE);
        let mut log = FailureLog::new("the Node's status");
        while let Some((result, request)) = results.next().await {
            if let Err(failure) = result {
                let is_expected =
                    matches!(failure, Failure::Overtaken | Failure::Api(Fault::Conflict));
                log.record(&request.0.name, &failure, is_expected);
                lock(&own.failed).push(request);
            }
        }
    };
    (router, task)
}

/// Succeeds only if the Node has a request.
async fn send(context: &Context, gate: &Gate, node: &NodeRef) -> Result<(), Failure> {
    let nodes: Api<NodeView> = Api::all(context.clients.main.clone());
    let name = node.name.as_str();
    let view = fault::timed(CALL_TIMEOUT, nodes.get(name)).await?;
    let seen = view.seen(&context.config.cluster);
    let version = view.resource_version();
    let mode = context.store.resolve(view.labels());
    let is_current = seen.is_ok_and(|seen| may_request(&seen, node)) && !version.is_empty();
    let is_on = gate.allows_through_node(&node.name)
        && gate.allows_in(context.store.mode_of(mode.as_ref()));
    if !is_current || !is_on || !context.authority.may_act() {
        return Err(Failure::Overtaken);
    }
    // The kubelet resets the field whenever it differs, so a value that is still there is an open request.
    if view.has_request() {
        return Ok(());
    }
    let mut patch = node_request_patch(view.kubelet_version());
    patch["metadata"] = json!({ "uid": node.uid.as_str(), "resourceVersion": version });
    let params = PatchParams::apply(NODE_FIELD_MANAGER);
    let patch = Patch::Merge(patch);
    let patched = fault::timed(CALL_TIMEOUT, nodes.patch_status(name, &params, &patch)).await?;
    patched.has_request().then_some(()).ok_or(Failure::Undone)
}

/// Returns whether a live read of a Node still allows the request that the judge made for `node`.
#[must_use]
pub fn may_request(live: &NodeSeen, node: &NodeRef) -> bool {
    let status = live.ready.as_ref().map(|ready| ready.status);
    live.node == *node
        && !(live.hold || live.agentless)
        && matches!(status, Some(ReadyStatus::True | ReadyStatus::False))
}

/// Returns the merge patch of a request through a Node's status, without its preconditions. Tools parse
/// the field, so its value is the kubelet's version with further build metadata.
#[must_use]
pub fn node_request_patch(kubelet_version: &str) -> Value {
    let separator = if kubelet_version.contains('+') {
        '.'
    } else {
        '+'
    };
    let version = format!("{kubelet_version}{separator}{REQUEST_BUILD}");
    json!({ "status": { "nodeInfo": { "kubeProxyVersion": version } } })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_the_kubelets_version_with_build_metadata() {
        for (kubelet, request) in [
            ("v1.30.3", "v1.30.3+swimlet"),
            ("v1.33.1-eks-5e0fdde", "v1.33.1-eks-5e0fdde+swimlet"),
            ("v1.34.3+k3s1", "v1.34.3+k3s1.swimlet"),
        ] {
            let has_request = |node| {
                serde_json::from_value::<NodeView>(node)
                    .unwrap()
                    .has_request()
            };
            let mut node = node_request_patch(kubelet);
            assert_eq!(node["status"]["nodeInfo"]["kubeProxyVersion"], request);
            node["status"]["nodeInfo"]["kubeletVersion"] = json!(kubelet);
            assert!(has_request(node.clone()));
            for reset in [kubelet, ""] {
                node["status"]["nodeInfo"]["kubeProxyVersion"] = json!(reset);
                assert!(!has_request(node.clone()));
            }
        }
    }
}
