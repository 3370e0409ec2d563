//! What a kubelet has done with its Lease and with heartbeat requests.
//!
//! A kubelet is *silent* once it has missed two heartbeat periods, or has left a request that it was
//! bound to echo unanswered for a [`Wait`] while other kubelets answered theirs.

use std::time::Duration;

use swimlet_protocol::Moment;

use crate::constants::{
    ECHO_FLOOR, IN_TREE_GRACE, NOTICED_TOGETHER_WITHIN, RENEWAL_SEEN_WITHIN, STATUS_LOOP,
};
use crate::silence::{Awaited, Silence};
use crate::state::Node;
use crate::time::{Happened, latest};
use crate::view::View;
use crate::wait::Wait;

/// The facts about a node's kubelet.
#[derive(Clone, Debug)]
pub(crate) struct Kubelet {
    pub(crate) silent: Silent,
    /// The time in which this aggregator has led with a working API server. It sent no request before that.
    pub(crate) could_be_asked: Silence,
    pub(crate) request: PodRequest,
    /// The API server has accepted a request whose silence counts, and no echo has come.
    pub(crate) has_open_request: bool,
    pub(crate) echo: PodEcho,
    /// It outlived an API server, so its watch may be stalled. It has not missed a default Lease's renewal.
    pub(crate) watch_may_be_stalled: bool,
    /// The rate limit postponed its request, and a sample of its zone left theirs unanswered.
    pub(crate) is_sample_unanswered: bool,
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

/// The longest wait by which a kubelet is silent. Each implies those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Silent {
    No,
    /// By the witness wait, 4 s, or the cut-off wait, 12 s.
    ByWitnessWait,
    /// By the breaker wait, 15 s.
    ByBreakerWait,
    /// By the no-witness wait, 35 s.
    ByNoWitnessWait,
    /// It has missed two heartbeat periods, which needs no other evidence.
    ByHeartbeats,
    /// It has left an accepted request unanswered for the full wait, 46 s, while other kubelets answered theirs.
    ByRequest,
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

impl Kubelet {
    /// Whether it is silent even without other evidence.
    pub(crate) fn is_silent(&self) -> bool {
        self.silent >= Silent::ByHeartbeats
    }

    /// Whether a request through its Node is due, and has not had the full wait yet.
    pub(crate) fn awaits_node_echo(&self) -> bool {
        self.node_try
            .is_some_and(|silence| !silence.has_lasted(Wait::Full.duration()))
    }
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
    /// Returns the facts about the kubelet of a node that peers lost at `lost_at`.
    pub(super) fn kubelet(&self, node: &Node, lost_at: Moment) -> Kubelet {
        let (now, requests, heartbeats) = (self.now, &node.requests, &node.heartbeats);
        let echo = match node.unanswered_since() {
            _ if self.echoes.is_in_transit(now, node) => PodEcho::InTransit,
            Some(_) => PodEcho::Overdue,
            None => PodEcho::NotAwaited,
        };
        let sample_is_silent = self.node_sample_is_silent(node);
        let silent_since = |at| self.silence(node, Awaited::Heartbeat, at);
        let found_dead = node
            .checks
            .kubelet_fails_since()
            .zip(node.checks.reported_at());
        // The kubelet may have worked until its next heartbeat was due.
        let grace = heartbeats.period() + IN_TREE_GRACE;
        Kubelet {
            silent: self.silent(node, sample_is_silent),
            could_be_asked: self.silence(node, Awaited::OwnRequest, Moment::ORIGIN),
            request: self.request_after(node, lost_at),
            has_open_request: node
                .pod_request_since()
                .or(node.node_request_since())
                .is_some(),
            echo,
            watch_may_be_stalled: self.watch_may_be_stalled(node),
            is_sample_unanswered: sample_is_silent || self.echoes.sample_unanswered(node).is_some(),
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

    fn silent(&self, node: &Node, sample_is_silent: bool) -> Silent {
        if self.ignores_requests(node) {
            Silent::ByRequest
        } else if node.heartbeats.missed_two_periods(self.now) {
            Silent::ByHeartbeats
        } else if !sample_is_silent && !self.short_wait_ended(node, Wait::Witness) {
            Silent::No
        } else if !self.short_wait_ended(node, Wait::Breaker) {
            Silent::ByWitnessWait
        } else if !self.short_wait_ended(node, Wait::NoWitness) {
            Silent::ByBreakerWait
        } else {
            Silent::ByNoWitnessWait
        }
    }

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

    /// Whether the kubelet would be bound to echo a request through its pod, and those are known to work.
    pub(crate) fn can_ask(&self, node: &Node) -> bool {
        node.requests.is_bound() && node.requests.works() && self.echoes.worked_recently(self.now)
    }

    /// Whether the kubelet is silent by its heartbeats, by `wait` or by the full wait.
    pub(crate) fn kubelet_is_silent(&self, node: &Node, wait: Wait) -> bool {
        node.heartbeats.missed_two_periods(self.now)
            || self.short_wait_ended(node, wait)
            || self.ignores_requests(node)
    }

    fn ignores_requests(&self, node: &Node) -> bool {
        self.full_wait_ended(node) || self.node_wait_ended(node)
    }

    /// The full wait outlasts a stalled watch. It counts from the request or the last proof of life.
    fn full_wait_ended(&self, node: &Node) -> bool {
        node.pod_request_since().is_some()
            && (self.missing_proof(node)).is_some_and(|missing_proof| {
                self.full_wait_ended_since(node, missing_proof.silence.began())
            })
    }

    /// Whether the pod's request has had the full wait since `earliest`.
    pub(super) fn full_wait_ended_since(&self, node: &Node, earliest: Moment) -> bool {
        node.pod_request_since().is_some_and(|asked_at| {
            let silence = self.silence(node, Awaited::Answer, asked_at.max(earliest));
            self.echoes.worked_for(silence) >= self.applicable_wait(node, Wait::Full).duration()
                && self.echoes.outlasts_slow_echoes(self.now, silence.began())
        })
    }

    /// The shorter waits count only while nothing suggests a stalled watch.
    fn short_wait_ended(&self, node: &Node, wait: Wait) -> bool {
        let has_ended = |since, wait: Wait| {
            let silence = self.silence(node, Awaited::Answer, since);
            self.applicable_wait(node, wait) == wait
                && self.echoes.trusted_for(silence) >= wait.duration()
                && self.echoes.outlasts_slow_echoes(self.now, since)
        };
        let since = node.unanswered_since();
        match wait {
            Wait::Witness | Wait::CutOff => {
                let since = since.or_else(|| self.echoes.sample_unanswered(node));
                since.is_some_and(|since| has_ended(since, self.wait_with_witnesses(node)))
                    && !self.awaits_renewal(node)
            }
            Wait::Breaker => since.is_some_and(|since| has_ended(since, wait)),
            Wait::NoWitness => {
                // A leader that started in a partition has had no packet from live nodes either.
                let sees_most = self.census.seen.alive as usize * 2 > self.world.nodes.len();
                let was_seen = sees_most || node.contact.heard_at().is_some();
                was_seen && since.is_some_and(|since| has_ended(since, wait))
            }
            Wait::Full | Wait::ApiLoss | Wait::DeafWatch => false,
        }
    }

    /// The `usual` wait, or the longer one that replaces it while the node's watch may be stalled.
    pub(crate) fn applicable_wait(&self, node: &Node, usual: Wait) -> Wait {
        let is_missed = node.is_missed() || node.confirmed_at().is_some();
        let lost = self.echoes.api_server_was_lost(self.now);
        match usual {
            _ if is_missed && self.echoes.stalled_watches_are_likely(self.now) => Wait::DeafWatch,
            Wait::Witness | Wait::CutOff if !self.watch_may_be_stalled(node) => usual,
            _ if is_missed && lost => Wait::ApiLoss,
            // After either of these, control requests would not reveal a single stalled watch.
            _ if lost || self.echoes.is_partitioned(self.now) => Wait::Full,
            _ => usual,
        }
    }

    /// How long the kubelet may take to echo while witnesses find its host silent.
    fn wait_with_witnesses(&self, node: &Node) -> Wait {
        // Only an echo has a known time. A renewal that was read late may be older than the silence.
        let echoed = |since| node.echoed_since(since);
        if node.suspected_at().is_some_and(echoed) && self.silence_began(node).is_some_and(echoed) {
            Wait::CutOff
        } else {
            Wait::Witness
        }
    }

    /// Whether peers lost the node after an API server, and too late for both to have failed together.
    fn outlived_api_server(&self, node: &Node) -> bool {
        let lost_at = self.echoes.api_server_lost_at();
        self.echoes.api_server_was_lost(self.now)
            && node.suspected_at() > lost_at.map(|at| at + NOTICED_TOGETHER_WITHIN)
    }

    /// Whether a lost API server may hide requests from the kubelet. With a default Lease, that ends
    /// once a renewal is overdue. A control plane node uses its own server.
    fn watch_may_be_stalled(&self, node: &Node) -> bool {
        let renews_rarely = !node.heartbeats.renews_within(RENEWAL_SEEN_WITHIN);
        self.outlived_api_server(node)
            && (self.awaits_renewal(node) || (renews_rarely && !node.control_plane))
    }

    /// Whether the kubelet may have a stalled watch, and would soon show itself by renewing its Lease.
    fn awaits_renewal(&self, node: &Node) -> bool {
        let renewed_after = |asked_at| node.heartbeats.last_renewal().is_after(asked_at);
        let may_be_stalled = node.requests.open_since().is_some_and(renewed_after)
            || (self.echoes.api_server_was_lost(self.now) && !node.control_plane);
        may_be_stalled
            && node.heartbeats.renews_within(RENEWAL_SEEN_WITHIN)
            && node.heartbeats.silent_for(self.now) < RENEWAL_SEEN_WITHIN
    }
}

#[cfg(test)]
mod tests;
