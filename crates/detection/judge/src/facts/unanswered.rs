//! For how long a kubelet has not answered, and what suggests that it saw no request.
//!
//! `rules/waits.rs` says how long is long enough.

use std::time::Duration;

use swimlet_protocol::Moment;

use crate::constants::{NOTICED_TOGETHER_WITHIN, RENEWAL_SEEN_WITHIN};
use crate::evidence::state::Node;
use crate::facts::silence::Silence;
use crate::facts::view::{Awaited, View};
use crate::time::Happened;

/// A kubelet's open requests. A time is zero without a request, and while an echo may just be slow.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Unanswered {
    pub(crate) signs: StallSigns,
    pub(crate) missed_two_periods: bool,
    /// The time since its request in which other kubelets have echoed, and none seemed to have a stalled watch.
    pub(crate) trusted: Duration,
    /// The same, or else that of its zone's sample if the rate limit postponed its own request.
    pub(crate) trusted_with_sample: Duration,
    /// The time since its pod's request, or its later proof of life, in which other kubelets have echoed.
    pub(crate) through_pod: Duration,
    pub(crate) through_node: Option<NodeRequest>,
    /// The request to its zone's sample, if the rate limit postponed the one through its own Node.
    pub(crate) through_sample_nodes: Option<NodeRequest>,
    /// It has echoed since peers lost its host.
    pub(crate) has_echoed_since_lost: bool,
    /// Its watch may be stalled, and it would soon show itself by renewing its Lease.
    pub(crate) awaits_renewal: bool,
    /// This aggregator has heard the node, or sees most others. One that started in a partition has
    /// had no packet from live nodes either.
    pub(crate) has_heard_node_or_majority: bool,
}

/// What suggests that a kubelet's watch is stalled, so that it sees no request.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StallSigns {
    /// Peers miss its host.
    pub(crate) is_missed: bool,
    /// An API server was lost in the last 50 s.
    pub(crate) api_server_was_lost: bool,
    /// In addition, an unreachable node has echoed.
    pub(crate) stalled_watches_are_likely: bool,
    /// An unreachable node has just echoed while this aggregator saw no majority.
    pub(crate) is_partitioned: bool,
    /// Peers lost it after an API server was lost, and its Lease does not yet show whether it runs.
    pub(crate) watch_may_be_stalled: bool,
}

/// An accepted request through a Node, without an echo.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeRequest {
    pub(crate) silence: Silence,
    /// The time that the slowest recent echo took by that route.
    pub(crate) slowest_echo: Duration,
    /// When the latest request through a Node was sent whose echo is at least one status loop (11 s) old.
    pub(crate) worked_at: Moment,
}

impl View<'_> {
    /// Measures for how long the kubelet has left heartbeat requests unanswered, through its pod and through its Node.
    /// The rules decide from this whether it is silent. A missing echo counts only as far as other kubelets' echoes
    /// show that requests worked, so that a slow or broken control plane marks no live node.
    pub(crate) fn unanswered(&self, node: &Node) -> Unanswered {
        let trusted_for = |since: Option<Moment>| {
            let since = since.filter(|at| self.echoes.outlasts_slow_echoes(self.now, *at));
            let silence = since.map(|at| self.silence(node, Awaited::Answer, at));
            silence.map_or(Duration::ZERO, |it| self.echoes.trusted_for(it.began()))
        };
        let own = node.unanswered_since();
        let missing_proof = node
            .pod_request_since()
            .and_then(|_| self.missing_proof(node));
        let through_node = |asked_at| Some(self.node_request(self.node_silence(node, asked_at)?));
        let sample = self.echoes.node_sample_unanswered(node).filter(|_| {
            self.may_ask_through_node(node) && node.node_requests.unproven_minor().is_none()
        });
        // Only an echo has a known time. A renewal that was read late may be older than the silence.
        let echoed = |since| node.echoed_since(since);
        Unanswered {
            signs: self.stall_signs(node),
            missed_two_periods: node.heartbeats.missed_two_periods(self.now),
            trusted: trusted_for(own),
            trusted_with_sample: trusted_for(own.or_else(|| self.echoes.sample_unanswered(node))),
            through_pod: missing_proof.map_or(Duration::ZERO, |it| {
                self.pod_request_age(node, it.silence.began())
            }),
            through_node: node.node_request_since().and_then(through_node),
            through_sample_nodes: sample.and_then(through_node),
            has_echoed_since_lost: node.suspected_at().is_some_and(echoed)
                && self.silence_began(node).is_some_and(echoed),
            awaits_renewal: self.awaits_renewal(node),
            has_heard_node_or_majority: self.census.seen.alive as usize * 2
                > self.world.nodes.len()
                || node.contact.heard_at().is_some(),
        }
    }

    /// Gathers the signs that the kubelet's watch may be stalled, as after the loss of an API server or in a partition.
    /// A live kubelet then sees no heartbeat request, so it gets a longer wait before it counts as silent.
    pub(crate) fn stall_signs(&self, node: &Node) -> StallSigns {
        StallSigns {
            is_missed: node.is_missed() || node.confirmed_at().is_some(),
            api_server_was_lost: self.echoes.api_server_was_lost(self.now),
            stalled_watches_are_likely: self.echoes.stalled_watches_are_likely(self.now),
            is_partitioned: self.echoes.is_partitioned(self.now),
            watch_may_be_stalled: self.watch_may_be_stalled(node),
        }
    }

    /// For how long, since `earliest`, the heartbeat request through the pod has been unanswered while other kubelets
    /// echoed theirs. The kubelet is silent once this reaches its wait. It is zero without a request, and while a slow
    /// API server could explain the missing echo.
    pub(super) fn pod_request_age(&self, node: &Node, earliest: Moment) -> Duration {
        let asked_at = node.pod_request_since();
        let since = asked_at.map(|at| {
            self.silence(node, Awaited::Answer, at.max(earliest))
                .began()
        });
        let since = since.filter(|at| self.echoes.outlasts_slow_echoes(self.now, *at));
        since.map_or(Duration::ZERO, |at| self.echoes.worked_for(at))
    }

    /// Combines the `silence` of an unanswered request through the Node with how slowly and how recently other kubelets
    /// have answered by that route. The rules need both, so that a slow or broken route makes no kubelet count as
    /// silent.
    pub(super) fn node_request(&self, silence: Silence) -> NodeRequest {
        NodeRequest {
            silence,
            slowest_echo: self.echoes.through_node.slowest(),
            worked_at: self.echoes.through_node.settled_at(),
        }
    }

    /// Whether an API server was lost recently, and peers lost this node too much later for both to have failed
    /// together. Its kubelet may then be alive with a stalled watch, so its missing echo is no reason for an early
    /// mark.
    fn outlived_api_server(&self, node: &Node) -> bool {
        let lost_at = self.echoes.api_server_lost_at();
        self.echoes.api_server_was_lost(self.now)
            && node.suspected_at() > lost_at.map(|at| at + NOTICED_TOGETHER_WITHIN)
    }

    /// Whether a lost API server may hide heartbeat requests from the kubelet, so that an unanswered one is not yet its
    /// chance to object. With a default Lease, that ends once a renewal is overdue. A control plane node uses its own
    /// server.
    fn watch_may_be_stalled(&self, node: &Node) -> bool {
        let renews_rarely = !node.heartbeats.renews_within(RENEWAL_SEEN_WITHIN);
        self.outlived_api_server(node)
            && (self.awaits_renewal(node) || (renews_rarely && !node.control_plane))
    }

    /// Whether the kubelet may have a stalled watch, and its next renewal of a default Lease is not overdue yet. Such a
    /// kubelet sees no heartbeat request but still renews, so a briefly missing echo must not make it count as silent.
    fn awaits_renewal(&self, node: &Node) -> bool {
        let renewed_after = |asked_at| node.heartbeats.last_renewal().is_after(asked_at);
        let may_be_stalled = node.requests.open_since().is_some_and(renewed_after)
            || (self.echoes.api_server_was_lost(self.now) && !node.control_plane);
        may_be_stalled
            && node.heartbeats.renews_within(RENEWAL_SEEN_WITHIN)
            && node.heartbeats.silent_for(self.now) < RENEWAL_SEEN_WITHIN
    }
}
