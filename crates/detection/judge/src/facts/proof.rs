//! Proof of life: whether anything recent shows that a kubelet works and reaches the API server.
//!
//! A node has two proofs, its latest heartbeat and its latest passed check. Each lasts until it expires,
//! or until the first bad sign after it. The node lacks proof once both have ended.

use std::time::Duration;

use swimlet_protocol::Moment;

use crate::constants::{
    ASK_AFTER, ASK_AGAIN_AFTER, ASK_UNHEARD_AFTER, ASKED_WITHIN, ECHO_WITHIN, HEARD_WITHIN,
    PROOF_VALID, REPORT_DELAY_MAX, STATUS_LOOP,
};
use crate::evidence::state::Node;
use crate::evidence::suspicion::Suspicion;
use crate::facts::silence::Silence;
use crate::facts::view::{Awaited, View};
use crate::time::{Happened, latest};

/// A node's lack of proof of life. The leader asks such a node's kubelet for a heartbeat at once.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MissingProof {
    /// The time since the last proof ended.
    pub(crate) silence: Silence,
    /// When a check of the kubelet or its API server first failed after the last proof.
    pub(crate) failed_at: Option<Moment>,
    /// The time in which the kubelet is known not to have worked. The grace period applies to it.
    pub(crate) failure: Silence,
    /// The host has sent a packet recently, and since the proof ended, or it runs this aggregator.
    pub(crate) host_answers: bool,
}

impl View<'_> {
    /// Whether the node must keep showing proof of life, and may be marked without it. That applies if it has an agent
    /// or an agent pod, and has not opted out. A pod that has not started counts only with slow Leases or none, because
    /// Kubernetes otherwise notices a failure within a minute.
    pub(crate) fn needs_proof(&self, node: &Node) -> bool {
        let is_starting = node.requests.pod_since().is_some() && !self.api.leases_suffice();
        !node.seen.agentless
            && (node.had_agent(self.now) || node.requests.must_echo() || is_starting)
    }

    /// Since when and why the node has lacked proof of life; `None` if it has proof or needs none. Its latest heartbeat
    /// and its latest passed check must both have expired, or been followed by a sign of failure.
    ///
    /// The leader then asks the kubelet for a heartbeat, and may mark the node. That catches failures that no peer
    /// notices, such as a kubelet that has lost the API server.
    pub(crate) fn missing_proof(&self, node: &Node) -> Option<MissingProof> {
        if !self.needs_proof(node) {
            return None;
        }
        let (checked_at, check_expires) = self.latest_passed_check(node);
        if let Some(due_at) = node.heartbeats.lease_overdue_since(self.now)
            && node.proof.passed_at().is_none()
            && checked_at.is_some_and(|at| at >= due_at)
        {
            // Self-checks go on passing beside a kubelet that has stopped renewing its Lease.
            return Some(self.missing_proof_since(node, due_at, Some(due_at)));
        }
        let (failures, absences) = (self.failed_checks(node), self.absences(node));
        let end_of = |proven_at, expires: Moment| {
            let bad_sign = first_after(proven_at, failures.iter().chain(&absences));
            bad_sign.map_or(expires, |at| at.min(expires))
        };
        let heartbeat_at = node.heartbeats.last_heartbeat();
        let heartbeat_ends = heartbeat_at.map(|at| end_of(heartbeat_at, at + ASK_AGAIN_AFTER));
        let both_end = heartbeat_ends.at_least(end_of(checked_at, check_expires));
        if both_end > self.now {
            return None;
        }
        let failed_at = first_after(latest([heartbeat_at, checked_at]), &failures);
        Some(self.missing_proof_since(node, both_end, failed_at))
    }

    /// Describes a node whose proof of life ran out at `ended`, and whose check first failed at `failed_at`, if one
    /// did. It finds whether the host still answers, and since when the kubelet has surely not worked. The 50 s grace
    /// period counts from then, so that a node whose pods may still serve is not marked too early.
    fn missing_proof_since(
        &self,
        node: &Node,
        ended: Moment,
        failed_at: Option<Moment>,
    ) -> MissingProof {
        let silence = self.silence(node, Awaited::Proof, ended);
        let since = silence.began();
        debug_assert!(since <= self.now, "the proof has not ended");
        let recently = (since + ECHO_WITHIN).max(self.now.before(HEARD_WITHIN));
        let host_answers = node.contact.packet_at().is_after(recently) || self.runs_on(node);
        // A check can fail for other reasons, so the unanswered request dates the kubelet's failure.
        let through_pod = node.pod_request_since();
        let asked_at = through_pod
            .or(node.node_request_since())
            .map(|at| at.max(since));
        // Asked through its Node, the kubelet may have worked until its status loop was due. The proof
        // check cannot show that it failed sooner, because a rejected token fails that too.
        let (lag, known_failed_at) = if through_pod.is_none() && host_answers {
            let [_proof, others @ ..] = self.failed_checks(node);
            let since_proof = others
                .into_iter()
                .flatten()
                .filter(|at| failed_at.is_some_and(|first| *at >= first));
            (STATUS_LOOP, since_proof.min())
        } else {
            (Duration::ZERO, failed_at)
        };
        let worked_until = |asked_at| self.now.min(asked_at + lag);
        let failing_since = match (asked_at, known_failed_at) {
            // A late report of the failed check must not postpone the mark.
            (Some(asked_at), Some(failed_at)) if asked_at.since(failed_at) <= REPORT_DELAY_MAX => {
                worked_until(asked_at).min(asked_at.clamp(failed_at, failed_at + ASKED_WITHIN))
            }
            (Some(asked_at), _) => worked_until(asked_at),
            (None, _) => failed_at.unwrap_or(since),
        };
        MissingProof {
            silence,
            failed_at,
            failure: self.silence(node, Awaited::Heartbeat, failing_since),
            host_answers,
        }
    }

    /// When a check last showed that the kubelet works, and when that proof of life expires, after which the leader
    /// asks the kubelet for a heartbeat. A new node, or any node after this process has started or stalled, first gets
    /// the time to deliver a proof.
    fn latest_passed_check(&self, node: &Node) -> (Option<Moment>, Moment) {
        let (passed_at, valid_for) = match (node.proof.passed_at(), self.self_checked_at(node)) {
            (Some(at), _) if !self.tls_proof_at(node).is_after(at) => (Some(at), PROOF_VALID),
            (None, None) if node.contact.heard_at().is_none() => (None, ASK_UNHEARD_AFTER),
            (_, at) => (at, HEARD_WITHIN + ECHO_WITHIN),
        };
        let expires = passed_at.at_least(self.counts_from(node, Awaited::Proof)) + valid_for;
        (passed_at, expires)
    }

    /// When a weaker check than the proof check last passed: the agent's self-checks, or a TLS answer from the kubelet
    /// port. With default Leases, hearing the agent is enough. These give proof of life where the proof check does not
    /// run or has never passed, so that such a healthy node is not sent heartbeat requests all the time.
    fn self_checked_at(&self, node: &Node) -> Option<Moment> {
        let mut passed_at = node.checks.passed_at();
        // Self-check reports get lost, and where Leases suffice that is not worth a request.
        if self.api.leases_suffice() && !node.checks.is_failing() {
            passed_at = latest([passed_at, node.contact.heard_at()]);
        }
        latest([passed_at, self.tls_proof_at(node)])
    }

    /// When the kubelet's port last answered over TLS, if that counts as proof of life. It keeps a node whose agent is
    /// down from losing its proof. It does not show access to the API server, so with slow Leases or none it counts
    /// only for a kubelet that cannot be relied on to echo through its pod.
    pub(crate) fn tls_proof_at(&self, node: &Node) -> Option<Moment> {
        let answered_at = node.suspicion.as_ref().and_then(Suspicion::tls_answered_at);
        answered_at.filter(|_| self.api.leases_suffice() || !node.requests.must_echo())
    }

    /// Since when each check of the kubelet has failed; `None` for one that does not fail. A failure ends the node's
    /// proof of life early, so that the leader asks the kubelet at once. The proof check must stay first, because
    /// `missing_proof_since` skips it.
    fn failed_checks(&self, node: &Node) -> [Option<Moment>; 5] {
        [
            // A proof check that has never passed cannot work on this node.
            node.proof.passed_at().and(node.proof.failing_since()),
            node.checks.kubelet_fails_since(),
            node.checks.api_fails_since(),
            node.heartbeats.lease_overdue_since(self.now),
            node.suspicion.as_ref().and_then(Suspicion::dead_port_since),
        ]
    }

    /// Since when each sign has shown that the agent cannot report a failure: it is down or has left, peers miss its
    /// host, it is in a crash loop, or the node already lacked proof. Each ends the proof of life early, because the
    /// kubelet could now fail unreported.
    fn absences(&self, node: &Node) -> [Option<Moment>; 4] {
        let only_agent_gone = node.suspicion.as_ref().filter(|suspicion| {
            let lasts = self.now.since(suspicion.opened_at()) >= ASK_AFTER;
            lasts && (suspicion.host_answered() || node.contact.has_left())
        });
        [
            only_agent_gone.map(Suspicion::opened_at),
            self.missed_since(node),
            node.proof
                .expires_early(self.counts_from(node, Awaited::Packet)),
            // The signs above vanish when the agent returns, which must not revive an older proof.
            node.unproven_since(),
        ]
    }
}

/// The earliest sign of failure after a proof of life from `proven_at`, which is when that proof ends early. The proof
/// refutes older signs. Without a proof, every sign counts.
fn first_after<'a>(
    proven_at: Option<Moment>,
    signs: impl IntoIterator<Item = &'a Option<Moment>>,
) -> Option<Moment> {
    let is_later = |sign: &Moment| proven_at.is_none_or(|proven_at| *sign > proven_at);
    signs.into_iter().flatten().copied().filter(is_later).min()
}

#[cfg(test)]
mod tests;
