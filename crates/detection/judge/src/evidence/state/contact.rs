//! What the mesh has received from a node's agent and its host.

use swimlet_protocol::Moment;

use crate::constants::{AGENT_MEMORY, HEARD_WITHIN, UNDER_WAY_MAX};
use crate::time::{Happened, latest};

/// When a node's agent and host were last heard, and whether the agent has left.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Contact {
    /// When any member last heard the agent, possibly before this process started.
    known_at: Option<Moment>,
    heard_at: Option<Moment>,
    heard_since: Option<Moment>,
    /// When the latest verification request was sent that the agent answered as a verifier.
    verified_at: Option<Moment>,
    left_at: Option<Moment>,
    packet_at: Option<Moment>,
    /// When the latest check of the kubelet's port was requested that got an answer.
    kubelet_verified_at: Option<Moment>,
}

impl Contact {
    /// Records that a member heard the agent at `at`. After a gap it also restarts `heard_since`, so that the agent's
    /// own failed probes from that gap are no evidence against other nodes.
    pub(crate) fn hear(&mut self, at: Moment) {
        if !self.heard_at.is_within(at, HEARD_WITHIN) {
            self.heard_since = Some(at);
        }
        self.heard_at = Some(self.heard_at.at_least(at));
        self.remember(Some(at));
    }

    /// Records when some member heard the agent, which may be second-hand from the mesh's member table. It shows that
    /// the node has an agent and is to be monitored, not that it lives.
    pub(crate) fn remember(&mut self, heard_at: Option<Moment>) {
        self.known_at = latest([self.known_at, heard_at]);
    }

    /// Records a packet of any kind from the host, even a reset. The host's silence can count only from the latest.
    pub(crate) fn record_packet(&mut self, at: Moment) {
        self.packet_at = Some(self.packet_at.at_least(at));
    }

    /// Records that the agent answered a request that this aggregator sent at `asked_at`, for the quorum check and the
    /// restore of replicas. The reply may have been queued, so it proves life only at that time.
    pub(crate) fn record_reply(&mut self, asked_at: Moment) {
        self.verified_at = Some(self.verified_at.at_least(asked_at));
    }

    /// Records that the kubelet answered a check of its port that was requested at `asked_at`. A hung host's replicas
    /// are restored only if its kubelet answers too.
    pub(crate) fn record_kubelet_reply(&mut self, asked_at: Moment) {
        self.kubelet_verified_at = Some(self.kubelet_verified_at.at_least(asked_at));
    }

    /// Records that the agent left gracefully, as in a rollout. Its silence is then no sign of a crash.
    pub(crate) fn leave(&mut self, at: Moment) {
        self.left_at = Some(at);
    }

    /// Ends a graceful leave, so that the agent is expected to answer again. Returns whether there was one.
    pub(crate) fn rejoin(&mut self) -> bool {
        self.left_at.take().is_some()
    }

    /// When the agent was last heard since this process started.
    pub(crate) const fn heard_at(&self) -> Option<Moment> {
        self.heard_at
    }

    /// Since when the agent has been heard without a gap longer than [`HEARD_WITHIN`]. Its probes from before that are
    /// no evidence against other nodes, because it may have been cut off itself.
    pub(crate) const fn heard_since(&self) -> Option<Moment> {
        self.heard_since
    }

    /// When the agent left gracefully, unless it has returned.
    pub(crate) const fn left_at(&self) -> Option<Moment> {
        self.left_at
    }

    pub(crate) const fn has_left(&self) -> bool {
        self.left_at.is_some()
    }

    /// When the host last sent a packet of any kind.
    pub(crate) const fn packet_at(&self) -> Option<Moment> {
        self.packet_at
    }

    /// Whether any member has ever heard the agent.
    pub(crate) const fn is_known(&self) -> bool {
        self.known_at.is_some()
    }

    /// Whether any member has heard the agent within [`AGENT_MEMORY`]. After that, the node counts as having no agent.
    pub(crate) fn is_remembered(&self, now: Moment) -> bool {
        self.known_at.is_within(now, AGENT_MEMORY)
    }

    /// When the latest request was sent that the agent itself has answered. Replicas are restored only if that was
    /// after the host's return, so that an old packet restores nothing.
    pub(crate) const fn verified_at(&self) -> Option<Moment> {
        self.verified_at
    }

    /// When the latest check of the kubelet's port was requested that got a TLS answer. It shows that a hung host's
    /// kubelet runs again, so that its replicas may be restored.
    pub(crate) const fn kubelet_verified_at(&self) -> Option<Moment> {
        self.kubelet_verified_at
    }

    /// The latest time at which the agent surely lived and could reach this aggregator, allowing for time in transit.
    /// The quorum check uses it, so that a packet from before a partition does not count as an answer after it.
    pub(crate) fn last_known_alive(&self) -> Option<Moment> {
        let sent_at = self.heard_at.map(|at| at.before(UNDER_WAY_MAX));
        latest([sent_at, self.verified_at])
    }
}
