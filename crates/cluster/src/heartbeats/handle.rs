//! The handle's methods for heartbeat requests.

use swimlet_verdict::{HeartbeatRequest, Input};

use super::{HeartbeatStats, Router};
use crate::KubeClientHandle;

impl KubeClientHandle {
    /// Queues a heartbeat request. Success shows as an [`Input::AgentPod`]; a failure arrives as an
    /// [`Input::RequestFailed`] within 3 s.
    ///
    /// # Errors
    /// If requests to the node are off or [too many](crate::heartbeats::QUEUED_MAX) are queued; the error is
    /// the input to pass to the judge.
    pub fn request_heartbeat(&self, request: HeartbeatRequest) -> Result<(), Box<Input>> {
        let queued = self.requests.push(request);
        queued.map_err(|node| Box::new(Input::RequestFailed(node)))
    }

    /// Returns whether heartbeat requests wait for earlier ones to end.
    #[must_use]
    pub fn has_request_backlog(&self) -> bool {
        !self.requests.is_empty()
    }

    /// Returns the routes of heartbeat requests, and the sender of those through Nodes.
    #[must_use]
    pub const fn router(&self) -> &Router {
        &self.router
    }

    /// Returns the counters of the agent pod watch and the heartbeat request queue.
    #[must_use]
    pub fn heartbeat_stats(&self) -> &HeartbeatStats {
        &self.requests.stats
    }
}
