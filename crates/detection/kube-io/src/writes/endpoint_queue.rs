//! The queue from the pod controller to the endpoint marker.

use std::sync::atomic::AtomicU64;

use swimlet_judge::NodeRef;
use tokio::sync::broadcast;

use crate::watches::store::NodeStore;

/// The finished pod passes that can wait during one endpoint pass. That is several for each node of
/// the largest control plane. The controller handles those that overflow.
const QUEUED_MAX: usize = 64;

/// The finished pod passes, and the endpoint marker's counters.
#[derive(Debug)]
pub(crate) struct EndpointQueue {
    /// It has no receiver while the endpoint marker is off.
    pub(crate) pod_passes: broadcast::Sender<NodeRef>,
    /// Endpoints marked.
    pub(crate) marked: AtomicU64,
    /// Pod passes that did not fit into the queue.
    pub(crate) overflow: AtomicU64,
}

impl Default for EndpointQueue {
    fn default() -> Self {
        Self {
            pod_passes: broadcast::Sender::new(QUEUED_MAX),
            marked: AtomicU64::default(),
            overflow: AtomicU64::default(),
        }
    }
}

impl EndpointQueue {
    /// Reports that a pass over the Node's pods has ended, and may have marked some.
    pub(crate) fn after_pod_pass(&self, store: &NodeStore, node: &NodeRef) {
        if store.has_control_plane_label(node) {
            // An error means that the endpoint marker is off.
            let _ = self.pod_passes.send(node.clone());
        }
    }
}
