//! The handle's methods for the API server.

use std::sync::atomic::Ordering;

use swimlet_protocol::NodeName;

use crate::KubeClientHandle;

impl KubeClientHandle {
    /// Leaves the API server that may have failed with this control-plane node. Watches resume and
    /// reads are repeated on new connections, and a write that gets no response fails early.
    pub fn leave_api_server(&self, host: &NodeName) {
        tracing::info!(node = %host, "a control-plane node is silent; replacing API connections");
        self.connections.server_lost();
        self.candidacy
            .send_modify(|candidacy| candidacy.servers_lost += 1);
    }

    /// Returns whether the API server's revision is lower than one that this process saw earlier, as
    /// after a restore of etcd without a revision bump.
    #[must_use]
    pub fn is_rolled_back(&self) -> bool {
        self.store.is_rolled_back.load(Ordering::Relaxed) || *self.election.is_rolled_back.borrow()
    }
}
