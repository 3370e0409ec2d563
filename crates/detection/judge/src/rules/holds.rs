//! The rules that hold back a mark that is due, with the names and in the order of
//! docs/concepts/rules.md. `judge/gate.rs` applies them.

use std::time::Duration;

use super::waits::Silent;
use super::{Basis, Ruling, announced_shutdown, dead_kubelet_port, no_proof_of_life, silent_host};
use crate::constants::{IN_TREE_GRACE, PROBE_PERIOD, SHARED_CAUSE_HOLD_MAX};
use crate::evidence::suspicion::Extent;
use crate::facts::silence::Silence;
use crate::facts::{
    Disruptions, Expiry, Facts, HangMark, Limits, MissingProof, PodEcho, PodRequest,
};
use crate::interface::switches::Off;
use crate::interface::verdict::{Rule, Verdict};
use crate::interface::wait::Wait;

/// Whether a kubelet could have refuted its node's witnesses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChanceToObject {
    Given,
    /// A request is about to be sent, or its echo may still arrive.
    AwaitsEcho,
    /// No request is known to have reached it, so only a Lease renewal can show that it lives.
    AwaitsRenewal,
}

/// Protects a live node behind a firewall, which looks crashed to witnesses. Its kubelet must have left an
/// *accepted* request unanswered or missed a renewal: a request that failed never reached it. With
/// neither, it gets Kubernetes' grace period, and the full wait for a request through its Node. A stalled
/// watch hides a request too, so a kubelet that outlived an API server may first recover or renew its Lease.
///
/// It also protects a kubelet that the API server throttles. Its proof check and its pod's echo then fail,
/// but its Node's status has the priority of its Lease. So a host that answers is asked there too, unless it
/// hangs: a throttled kubelet still answers on its port.
pub(crate) fn chance_to_object(facts: &Facts, mark: Ruling) -> ChanceToObject {
    let kubelet = &facts.kubelet;
    let host_answers = matches!(mark.verdict, Verdict::KubeletDown | Verdict::ApiCutOff);
    if host_answers && kubelet.may_answer_through_node && !mark.is_for_hang() {
        return ChanceToObject::AwaitsEcho;
    }
    if mark.verdict != Verdict::Unreachable || kubelet.is_silent() {
        return ChanceToObject::Given;
    }
    // Only the time in which this aggregator could send requests counts. It may have verified as a follower.
    let time_to_object = |silence: Silence| silence.intersection(kubelet.could_be_asked).length();
    // A stalled pod watch must not hold the mark for ever. The kubelet may have failed before its host.
    let failure = facts.missing_proof.map_or(mark.silence, |missing_proof| {
        missing_proof.silence.union(mark.silence)
    });
    let may_still_echo = kubelet.echo == PodEcho::InTransit
        && kubelet.request != PodRequest::Impossible
        && time_to_object(failure) < Wait::Full.duration();
    // A hold, a pause or observe mode may have delayed the request through the Node.
    let node_wait_is_over = !kubelet.awaits_node_echo();
    let is_unanswered = kubelet.echo == PodEcho::Overdue || kubelet.is_sample_unanswered();
    if may_still_echo || kubelet.request == PodRequest::Pending {
        ChanceToObject::AwaitsEcho
    } else if (is_unanswered && !kubelet.unanswered.signs.watch_may_be_stalled)
        || kubelet.missed_renewal
        || (time_to_object(mark.silence) >= IN_TREE_GRACE && node_wait_is_over)
        || announced_shutdown(facts)
        // Observe mode must not report less than enforce mode would mark with requests.
        || facts.is_observed_without_requests
    {
        ChanceToObject::Given
    } else {
        ChanceToObject::AwaitsRenewal
    }
}

/// Returns the first rule that suppresses the mark, of which operators are then notified.
///
/// `zones_confirm` says whether every other zone has a witness. That fact takes a judgement of other
/// nodes, so it is gathered only if it matters.
pub(crate) fn suppressed_by(
    facts: &Facts,
    limits: &Limits,
    mark: Ruling,
    zones_confirm: impl FnOnce() -> bool,
) -> Option<Rule> {
    let is_on = |rule| facts.switches.is_on(rule);
    if let Some(rule) = hold_or_pause(limits)
        && is_on(Off::Operator)
    {
        Some(rule)
    } else if is_on(Off::SharedCause) && shared_cause(facts, limits, mark) {
        Some(Rule::SharedCause)
    } else if hang_limit(facts, limits, mark) {
        Some(Rule::HangLimit)
    } else if quorum(facts, limits, mark) == Quorum::Lost {
        Some(Rule::BrakeMinority)
    } else if lifts_breakers(facts, limits, mark) {
        None
    } else if is_on(Off::PoolLimit) && pool_limit(facts, limits, mark) {
        Some(Rule::PoolLimit)
    } else if is_on(Off::ZoneConfirmation) && zone_confirmation(facts, limits, mark) {
        (!zones_confirm()).then_some(Rule::BrakeGraded)
    } else {
        None
    }
}

/// Lets an operator stop marks that they know to be wrong, for one node or for all.
fn hold_or_pause(limits: &Limits) -> Option<Rule> {
    let hold = limits.is_on_hold.then_some(Rule::Hold);
    hold.or(limits.is_paused.then_some(Rule::Paused))
}

/// Keeps a leader from marking on what it missed: each step waits its settling time after a stall, an
/// election, an API outage or a loss of quorum. A silent kubelet, or a mark that needs no quorum, skips
/// the last of these waits, so that a flapping quorum cannot postpone it for ever.
pub(crate) fn stale_view(facts: &Facts, recent: Disruptions, ruling: Option<Ruling>) -> bool {
    let rests_on_quorum =
        ruling.is_none_or(needs_quorum) && facts.kubelet.silent() < Silent::ByBreakerWait;
    recent.stall
        || (recent.election_or_outage && !recent.node_explains_it)
        || (recent.lost_quorum && rests_on_quorum)
}

/// Keeps a brief outage from doing what cannot be undone: the Node waits until the failure is `delay` old,
/// and only its replicas do not. Returns the time that remains, if any.
///
/// A host may fall silent long after its kubelet failed. The slower rules then date the failure, so
/// that the delay does not make them slower.
///
/// Peers whose own paths are broken date a silence from the host's last packet, which may be 10 s too early.
/// So it counts from at most one probe before its suspicion was opened, after which verifiers would have ended it.
pub(crate) fn node_mark_delay(facts: &Facts, mark: Ruling, delay: Duration) -> Option<Duration> {
    let left = |mark: Ruling| {
        let suspicion = facts.peers.suspected.filter(|_| mark.basis == Basis::Peers);
        let at_most =
            suspicion.map_or(Duration::MAX, |suspicion| suspicion.length() + PROBE_PERIOD);
        delay.saturating_sub(mark.silence.length().min(at_most))
    };
    let found_dead =
        dead_kubelet_port(facts).filter(|dead| dead.rule == Rule::AgentSaysKubeletFails);
    let marks = [Some(mark), no_proof_of_life(facts), found_dead];
    let has_ended = marks.into_iter().flatten().any(|mark| left(mark).is_zero());
    (!has_ended).then(|| left(mark))
}

/// Keeps a fault of the control plane from emptying every Service: many nodes lack proof of life
/// together, so the fault is probably not theirs, and their pods may still serve.
///
/// It delays the mark of a dead or hung kubelet only while its agent answers, and either its host has lost the
/// API server or most kubelets have failed. It never delays that of a host that is silent to peers and to an
/// accepted request. For a kubelet that ignores requests, the delay ends after ten minutes.
fn shared_cause(facts: &Facts, limits: &Limits, mark: Ruling) -> bool {
    let may_serve = match mark.verdict {
        Verdict::ApiCutOff => true,
        Verdict::KubeletDown => {
            !facts.has_recently_lost_agent_and_kubelet
                && (facts.kubelet.has_host_lost_api || limits.have_most_kubelets_failed)
        }
        _ => mark.rule == Rule::NoPacketAndNoRequest,
    };
    let is_old =
        |missing_proof: MissingProof| missing_proof.silence.has_lasted(SHARED_CAUSE_HOLD_MAX);
    let is_ignoring = |expiry: Expiry| facts.kubelet.has_ignored(expiry);
    let has_expired = (facts.kubelet.silent() == Silent::ByRequest
        && facts.missing_proof.is_some_and(is_old))
        || facts.expiry.is_some_and(is_ignoring);
    limits.has_shared_cause && may_serve && !has_expired
}

/// Keeps a storage stall from emptying a zone whose pods still serve, and the load of one hung host from
/// taking out the next. Earlier marks stay.
fn hang_limit(facts: &Facts, limits: &Limits, mark: Ruling) -> bool {
    mark.is_for_hang() && limits.do_too_many_hang && facts.hang_mark == HangMark::Possible
}

/// Whether the leader sees enough of the cluster to mark a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Quorum {
    /// It does, or the mark does not depend on that.
    Suffices,
    /// It seems to, but the quorum check has not confirmed that.
    Unconfirmed,
    /// It sees half of the nodes or fewer.
    Lost,
}

/// Keeps a leader on the small side of a partition from marking the large side. Witnesses also need a
/// confirmed quorum, because the first moments of a partition look like failures, and those in which
/// it heals look like a majority.
pub(crate) fn quorum(facts: &Facts, limits: &Limits, mark: Ruling) -> Quorum {
    let applies = facts.switches.is_on(Off::Quorum) && needs_quorum(mark);
    let has_no_mesh = limits.seen.of == 0 && mark.rule == Rule::HeartbeatExpired;
    if !applies || has_no_mesh || lifts_breakers(facts, limits, mark) {
        Quorum::Suffices
    } else if !limits.seen.is_majority() {
        Quorum::Lost
    } else if mark.verdict == Verdict::Unreachable && !limits.is_quorum_confirmed {
        Quorum::Unconfirmed
    } else {
        Quorum::Suffices
    }
}

/// Whether a partition could explain the evidence. It cannot make an agent find its own kubelet dead.
fn needs_quorum(mark: Ruling) -> bool {
    mark.rule != Rule::AgentSaysKubeletFails
}

/// Bounds the damage of wrong witnesses to a pool's `maxMarked`. It must not block what Kubernetes alone
/// would mark. While requests do not work, a kubelet without a Lease never counts as silent, so the two
/// rules for that case pass the limit too.
fn pool_limit(facts: &Facts, limits: &Limits, mark: Ruling) -> bool {
    limits.is_pool_full
        && mark.verdict != Verdict::HeartbeatSilent
        && silent_host(facts).is_none()
        && dead_kubelet_port(facts).is_none()
}

/// Keeps a broken link between two zones from marking one of them: when many nodes fail at once, every
/// other zone must have a witness.
fn zone_confirmation(facts: &Facts, limits: &Limits, mark: Ruling) -> bool {
    mark.verdict == Verdict::Unreachable && facts.extent == Extent::Many && limits.has_several_zones
}

/// Keeps the three circuit breakers from hiding a real mass failure. A kubelet's silence does not depend on
/// this aggregator's view of the mesh. Nor does an announced shutdown, after the same wait, unless the
/// leader knows of a partition. Expired heartbeats alone do not override a circuit breaker.
fn lifts_breakers(facts: &Facts, limits: &Limits, mark: Ruling) -> bool {
    let has_shut_down = mark.verdict == Verdict::Unreachable
        && announced_shutdown(facts)
        && mark.silence.has_lasted(Wait::Breaker.duration())
        && !limits.is_partitioned;
    has_shut_down
        || (facts.kubelet.silent() >= Silent::ByBreakerWait && mark.rule != Rule::HeartbeatExpired)
}

#[cfg(test)]
mod tests;
