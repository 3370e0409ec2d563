//! Sends heartbeat requests through a Node's status, where its agent pod cannot carry them.
//!
//! The request is a value of the deprecated `nodeInfo.kubeProxyVersion`, on which nothing in Kubernetes
//! acts. The kubelet resets it in an ordinary status report. Like a mark, the patch follows a live read
//! and has the Node's UID and resourceVersion as preconditions.

use std::sync::Arc;

use futures::{StreamExt, stream};
use kube::api::{Api, Patch, PatchParams};
use serde_json::{Value, json};
use swimlet_judge::{Input, NODE_REQUESTS_AT_ONCE, NodeRef, NodeRoute, Routes};
use swimlet_kube_logic::{CALL_TIMEOUT, may_request};
use swimlet_protocol::NodeName;
use tokio::sync::{mpsc, watch};

use super::failure_log::FailureLog;
use super::gate::Gate;
use super::pod::PodCache;
use crate::connection::fault::{self, Fault};
use crate::objects::node::{NodeView, REQUEST_BUILD};
use crate::tasks::context::Context;
use crate::watches::list_watch::Watched;

/// It distinguishes these patches from marks, in managed fields and in the audit log.
pub const NODE_FIELD_MANAGER: &str = "swimlet-heartbeat";

/// The judge's side of the routes, and of the requests through Nodes.
#[derive(Clone)]
pub(crate) struct Router {
    sender: mpsc::Sender<NodeRef>,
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
    /// Queues a request. Returns its Node if the queue is full.
    pub(crate) fn send(&self, node: NodeRef) -> Result<(), NodeRef> {
        self.sender
            .try_send(node)
            .map_err(|error| error.into_inner())
    }

    /// Returns how a node's kubelet can be asked.
    pub(crate) fn routes(&self, node: &NodeName) -> Routes {
        let agent_runs = self.pods.borrow().newest(node).is_some_and(|pod| pod.runs);
        let through_node = if !self.gate.allows_through_node(node) {
            NodeRoute::Off
        } else if self.gate.store.has_request(node) {
            NodeRoute::Requested
        } else {
            NodeRoute::Idle
        };
        Routes {
            agent_runs,
            node: through_node,
            kubelet_minor: self.gate.store.kubelet_minor(node),
        }
    }
}

/// Returns the router, and the task that sends its requests.
pub(super) fn task(
    context: Arc<Context>,
    pods: watch::Receiver<PodCache>,
    gate: Gate,
) -> (Router, impl Future<Output = ()>) {
    let (sender, mut queue) = mpsc::channel(NODE_REQUESTS_AT_ONCE);
    let router = Router { sender, pods, gate };
    // This copy keeps the queue open, because dropping every handle stops no task.
    let own = router.clone();
    let task = async move {
        let (context, gate) = (&*context, &own.gate);
        let mut results = stream::poll_fn(|waker| queue.poll_recv(waker))
            .map(|node: NodeRef| async move { (send(context, gate, &node).await, node) })
            .buffer_unordered(NODE_REQUESTS_AT_ONCE);
        let mut log = FailureLog::new("the Node's status");
        while let Some((result, node)) = results.next().await {
            let is_stored = result.is_ok();
            if let Err(failure) = result {
                let is_expected =
                    matches!(failure, Failure::Overtaken | Failure::Api(Fault::Conflict));
                log.record(&node.name, &failure, is_expected);
            }
            if context
                .send(Input::NodeRequestEnded { node, is_stored })
                .await
                .is_err()
            {
                return;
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
