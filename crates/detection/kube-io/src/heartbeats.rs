//! Heartbeat requests: the agent pod watch, and the patches of a pod or a Node that a live kubelet echoes
//! (ADR 39).
//!
//! The judge decides which node to ask and interprets the echo. This module only does the I/O.

mod backlog;
mod failure_log;
mod gate;
mod node;
mod pod;
mod requester;
mod status;
mod toleration;
mod watch;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use self::gate::Gate;
pub(crate) use self::node::Router;
pub use self::node::{NODE_FIELD_MANAGER, node_request_patch};
pub(crate) use self::requester::RequestQueue;
use self::requester::Requester;
pub use self::requester::request_patch;
use self::watch::PodWatch;
use crate::tasks::context::Context;
use crate::watches::list_watch::Collection;
pub use swimlet_kube_logic::REQUESTS_AT_ONCE;

/// The selector of the agent DaemonSet.
pub const AGENTS: &str = "app.kubernetes.io/name=swimlet,app.kubernetes.io/component=agent";
/// The key of the agent pod's toleration whose `tolerationSeconds` a request changes. Admission
/// may have removed it; [`request_patch`] handles that.
pub const HEARTBEAT_TOLERATION: &str = "swimlet.dev/heartbeat";
/// The maximum number of queued requests: the judge's burst of 100, with some headroom.
pub const QUEUED_MAX: usize = 128;

/// Counters of the agent pod watch and the request queue.
#[derive(Debug, Default)]
pub struct HeartbeatStats {
    /// Pod lists and watches that failed.
    pub watch_failures: AtomicU64,
    /// Agent pods ignored because the cache was full.
    pub pods_overflow: AtomicU64,
    /// Requests rejected because [`QUEUED_MAX`] were already queued.
    pub queue_overflow: AtomicU64,
}

/// Returns the handles of both routes, and the task that watches the agent pods and sends the requests.
/// The task makes no API call until the settings allow requests to some node.
pub(crate) fn task(
    context: &Arc<Context>,
) -> (RequestQueue, Router, impl Future<Output = ()> + use<>) {
    let namespace = &context.config.election.namespace;
    let path = format!("/api/v1/namespaces/{namespace}/pods");
    let pods = Collection::new(&context.clients.heartbeats, &path, Some(AGENTS));
    let store = Arc::clone(&context.store);
    let gate = Gate {
        when: context.config.heartbeat_requests,
        through_nodes: context.config.asks_through_nodes,
        store,
    };
    let stats = Arc::<HeartbeatStats>::default();
    let watch = PodWatch::new(Arc::clone(context), gate.clone(), Arc::clone(&stats));
    let (queue, requester) = Requester::new(
        Arc::clone(context),
        pods.clone(),
        watch.cache(),
        gate.clone(),
        stats,
    );
    let (router, through_nodes) = node::task(Arc::clone(context), watch.cache(), gate.clone());
    let task = async move {
        gate.opened().await;
        tokio::select! {
            _ = watch.run(pods) => {}
            () = requester.run() => {}
            () = through_nodes => {}
        }
    };
    (queue, router, task)
}
