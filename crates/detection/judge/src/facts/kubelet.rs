//! What a kubelet has done with its Lease and with heartbeat requests.

use std::time::Duration;

use swimlet_protocol::Moment;

use super::Unanswered;
use crate::constants::{ECHO_FLOOR, IN_TREE_GRACE, STATUS_LOOP};
use crate::evidence::state::Node;
use crate::facts::silence::Silence;
use crate::facts::view::{Awaited, View};
use crate::time::{Happened, latest};

/// The facts about a node's kubelet.
#[derive(Clone, Debug)]
pub(crate) struct Kubelet {
    pub(crate) unanswered: Unanswered,
    /// The time in which this aggregator has led with a working API server. It sent no request before that.
    pub(crate) could_be_asked: Silence,
    pub(crate) request: PodRequest,
    /// The API server has accepted a request whose silence counts, and no echo has come.
    pub(crate) has_open_request: bool,
    pub(crate) echo: PodEcho,
    /// The rate limit postponed the request through its pod, and a sample of its zone left theirs unanswered.
    pub(crate) is_pod_sample_unanswered: bool,
    /// It would be bound to echo a request through its pod, and other kubelets are echoing.
    pub(crate) can_be_asked_now: bool,
    /// How long it may have worked after a request without its echo arriving: 1.5 s, or up to 11 s while echoes are slow.
    pub(crate) echo_due_after: Duration,
    /// The time since the accepted request without an echo, or else since requests began to fail.
    pub(crate) latest_try: Silence,
    /// The time since the first request without an echo, whether it was accepted or not.
    pub(crate) first_try: Silence,
    /// The time in which its Node has brought no echo; `None` unless the requests must and can go that way.
    pub(crate) node_try: Option<Silence>,
    /// It can be asked through its Node, and has not had the time to answer there.
    pub(crate) may_answer_through_node: bool,

    /// The time in which reads of its Lease have shown no heartbeat.
    pub(crate) no_heartbeat: Silence,
    /// The time without a heartbeat after which Kubernetes' default grace period has surely ended.
    /// `None` if it uses no Lease and can be asked instead, because it may report at any rate.
    pub(crate) heartbeats_expire_after: Option<Duration>,
    /// A renewal was due and did not come: 11.4 s with default Leases. Without a Lease, 451 s without a status report.
    pub(crate) missed_renewal: bool,

    /// The time in which its agent has found it dead, without a heartbeat, and when the agent last said so.
    pub(crate) found_dead: Option<(Silence, Moment)>,
    /// Its agent's check of the API server, or its proof check, fails.
    pub(crate) api_check_fails: bool,
    /// Its agent has failed to reach the API server within the grace period.
    pub(crate) has_host_lost_api: bool,
}

/// The answer to the latest request through its pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PodEcho {
    /// No request is open, its silence does not count, or another heartbeat has come.
    NotAwaited,
    /// The request has not failed, and its echo could not have arrived yet.
    InTransit,
    /// The request was accepted, and its echo should have arrived.
    Overdue,
}

/// The request through its pod that follows the peers' loss of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PodRequest {
    /// The node has no agent pod, its kubelet is older than 1.34, or requests are off.
    Impossible,
    /// It is still to be sent, or is younger than 1.5 s.
    Pending,
    /// It was denied or timed out, so the kubelet may not have seen it.
    Failed,
    Sent,
}

impl View<'_> {
    /// Gathers the kubelet's heartbeats, its heartbeat requests and its agent's checks, for a node that peers lost at
    /// `lost_at`. From these the rules decide whether the kubelet is silent, and whether it has had its chance to
    /// object.
    pub(super) fn kubelet(&self, node: &Node, lost_at: Moment) -> Kubelet {
        let (now, requests, heartbeats) = (self.now, &node.requests, &node.heartbeats);
        let echo = match node.unanswered_since() {
            _ if self.echoes.is_in_transit(now, node) => PodEcho::InTransit,
            Some(_) => PodEcho::Overdue,
            None => PodEcho::NotAwaited,
        };
        let silent_since = |at| self.silence(node, Awaited::Heartbeat, at);
        let found_dead = node
            .checks
            .kubelet_fails_since()
            .zip(node.checks.reported_at());
        // The kubelet may have worked until its next heartbeat was due.
        let grace = heartbeats.period() + IN_TREE_GRACE;
        Kubelet {
            unanswered: self.unanswered(node),
            could_be_asked: self.silence(node, Awaited::OwnRequest, Moment::ORIGIN),
            request: self.request_after(node, lost_at),
            has_open_request: node
                .pod_request_since()
                .or(node.node_request_since())
                .is_some(),
            echo,
            is_pod_sample_unanswered: self.echoes.sample_unanswered(node).is_some(),
            can_be_asked_now: self.can_ask(node),
            echo_due_after: self.echoes.slowest(now).clamp(ECHO_FLOOR, STATUS_LOOP),
            latest_try: silent_since(requests.tried_since().unwrap_or(now)),
            first_try: silent_since(requests.first_tried().unwrap_or(now)),
            node_try: self.node_try(node),
            may_answer_through_node: self.may_answer_through_node(node),
            no_heartbeat: self.silence(
                node,
                Awaited::Answer,
                now.before(heartbeats.silent_for(now)),
            ),
            heartbeats_expire_after: (heartbeats.uses_lease() || node.seen.agentless)
                .then(|| grace.max(heartbeats.two_observed_periods())),
            missed_renewal: heartbeats.renewal_overdue_in(now).is_zero(),
            found_dead: found_dead.map(|(since, until)| (silent_since(since), until)),
            api_check_fails: node.checks.api_fails_since().is_some()
                || node.proof.failing_since().is_some(),
            has_host_lost_api: node.checks.api_failed_at().is_younger(now, IN_TREE_GRACE),
        }
    }

    /// The state of the heartbeat request through the agent pod, for a node that peers lost at `lost_at`. An unanswered
    /// sample of its zone replaces a request that the rate limit postponed.
    ///
    /// The mark waits while the request is pending, so that a live kubelet behind a firewall has [`ECHO_FLOOR`] to
    /// object.
    fn request_after(&self, node: &Node, lost_at: Moment) -> PodRequest {
        let sent_at = match node.requests.attempt_after(lost_at) {
            _ if !node.requests.is_askable() => return PodRequest::Impossible,
            Some((_, true)) => return PodRequest::Failed,
            attempt => latest([attempt.map(|(at, _)| at), node.requests.open_since()]),
        };
        match sent_at.or_else(|| self.echoes.sample_unanswered(node)) {
            Some(at) if self.now.since(at) >= ECHO_FLOOR => PodRequest::Sent,
            _ => PodRequest::Pending,
        }
    }

    /// Whether a heartbeat request through the agent pod would show now if the kubelet lives: it must echo, its latest
    /// request did not fail, and echoes are arriving. If not, the leader may ask through the Node, and evidence against
    /// a node that failed together with others is weak.
    pub(crate) fn can_ask(&self, node: &Node) -> bool {
        node.requests.must_echo() && node.requests.works() && self.echoes.worked_recently(self.now)
    }
}

#[cfg(test)]
mod tests;
