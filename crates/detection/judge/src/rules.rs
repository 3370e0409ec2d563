//! The rules that mark a node, with the names and in the order of docs/concepts/rules.md.
//!
//! They read nothing but [`Facts`]. A mark that is due must still pass the rules in [`holds`]. [`waits`] says
//! when a kubelet is silent.
//!
//! After an announced shutdown, repeated reboots do not lengthen the threshold, and a circuit breaker
//! imposes the breaker wait. The announcement ends when the kubelet withdraws it, reverts a mark, or
//! still runs 15 minutes later.

pub(crate) mod holds;
pub(crate) mod waits;

use self::waits::Silent;
use crate::constants::{AGENT_MISSING_AFTER, HANG_THRESHOLD, IN_TREE_GRACE, RENEWAL_SEEN_WITHIN};
use crate::evidence::state::CutOff;
use crate::evidence::suspicion::Extent;
use crate::facts::silence::Silence;
use crate::facts::{Facts, HangMark, MissingProof, PodRequest, Reachability};
use crate::interface::evidence::Weakness;
use crate::interface::switches::Off;
use crate::interface::table::{Agent, Port};
use crate::interface::verdict::{Rule, Verdict};
use crate::interface::wait::Wait;

/// The result of the rules for one node. Nothing changes it afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ruling {
    pub(crate) verdict: Verdict,
    pub(crate) rule: Rule,
    pub(crate) basis: Basis,
    /// The time that the evidence covers.
    pub(crate) silence: Silence,
    /// Whether the verdict's conditions are met. If not, it is the one that is being waited for.
    pub(crate) is_due: bool,
}

/// The evidence that a ruling rests on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Basis {
    Peers,
    Kubelet,
}

type MarkRule = fn(&Facts) -> Option<Ruling>;

/// The first rule that applies decides.
const RULES: [(Off, MarkRule); 6] = [
    (Off::Unreachable, unreachable),
    (Off::SilentHost, silent_host),
    (Off::NoProof, no_proof_of_life),
    (Off::NoWitness, no_witness),
    (Off::DeadPort, dead_kubelet_port),
    (Off::HeartbeatsExpired, heartbeats_expired),
];

/// Returns the first mark that is due, or else the node's state. `None` while it is too early to tell.
pub(crate) fn judge(facts: &Facts) -> Option<Ruling> {
    let mut rules = RULES.iter().filter(|(name, _)| facts.switches.is_on(*name));
    let mark = rules.find_map(|(_, rule)| rule(facts));
    let mark = mark.or_else(|| hung_host(facts));
    debug_assert!(mark.is_none_or(Ruling::is_mark));
    mark.or_else(|| without_mark(facts))
}

// ---- rules that mark -----------------------------------------------------------

/// Marks a host that has crashed, within seconds. A firewall or a partition looks the same to
/// witnesses, so weak evidence also needs a silent kubelet. Even strong evidence then waits for the
/// kubelet's [chance to object](holds::chance_to_object).
fn unreachable(facts: &Facts) -> Option<Ruling> {
    if facts.peers.reachability != Reachability::Silent || !has_reached_threshold(facts) {
        return None;
    }
    let kubelet = &facts.kubelet;
    let rule = if weak_evidence(facts).is_none() {
        Rule::NoPacketFromHost
    } else if kubelet.silent() < Silent::ByWitnessWait && !facts.is_unknown() {
        return None;
    } else if kubelet.has_open_request || kubelet.is_sample_unanswered() {
        Rule::NoPacketAndNoEcho
    } else {
        Rule::NoPacketAndHeartbeatsSilent
    };
    Some(by_peers(facts, Verdict::Unreachable, rule, true))
}

/// Marks a crashed host on weak evidence while requests do not work. Without Leases, its kubelet would
/// never count as silent: a dead node may itself have served the webhook that denies the requests.
///
/// A request through the Node goes first. If many nodes ignore theirs, the control plane may have stalled. So
/// the rule then waits for a healthy kubelet to answer one, unless those control requests are denied.
fn silent_host(facts: &Facts) -> Option<Ruling> {
    let awaits_control = facts.kubelet.node_try.is_some()
        && facts.extent == Extent::Many
        && !facts.node_controls_fail;
    let applies = facts.peers.reachability == Reachability::Silent
        && facts.peers.is_witnessed
        && facts.peers.silence.has_lasted(IN_TREE_GRACE)
        && facts.kubelet.request != PodRequest::Impossible
        && facts.kubelet.latest_try.has_lasted(Wait::Full.duration())
        && !facts.kubelet.awaits_node_echo()
        && !awaits_control
        && !facts.stalled_watches_are_likely;
    let rule = Rule::NoPacketAndNoRequest;
    applies.then(|| by_peers(facts, Verdict::Unreachable, rule, true))
}

/// Marks every failure that no peer notices, such as a kubelet that has lost the API server. Its pods may
/// still serve, so it gets Kubernetes' grace period. A failed check alone is not enough, because an
/// expired token fails it too: the kubelet must be silent.
fn no_proof_of_life(facts: &Facts) -> Option<Ruling> {
    let missing_proof = facts.missing_proof?;
    let (verdict, rule) = diagnose(facts, missing_proof)?;
    let (failure, is_silent) = (missing_proof.failure, facts.kubelet.is_silent());
    let applies = if facts.applied_mark == Some(verdict) {
        // The verdict stays, because a marked node's silence is no longer measured.
        true
    } else if missing_proof.host_answers {
        // Unless a check had already failed, the kubelet may have worked until its echo was due.
        let had_failed = missing_proof
            .failed_at
            .is_some_and(|at| at <= failure.began());
        let grace = IN_TREE_GRACE + facts.kubelet.echo_due_after * u32::from(!had_failed);
        // A kubelet that is not Ready may have stopped syncing pods, so its missing echo says little.
        let silence_counts = facts.is_ready() || missing_proof.failed_at.is_some();
        // Missing status reports say as little, because a kubelet without a Lease may report hourly.
        let is_silent = facts.kubelet.silent() == Silent::ByRequest
            || (is_silent && facts.kubelet.heartbeats_expire_after.is_some());
        failure.has_lasted(grace) && (facts.is_unknown() || (silence_counts && is_silent))
    } else {
        // Witnesses give a more precise verdict, so wait for them if verification has just begun.
        let awaits_witnesses = facts.peers.is_verification_new && !facts.peers.cannot_check();
        failure.has_lasted(IN_TREE_GRACE)
            && is_silent
            && neither_echoes_nor_renews(facts)
            && !awaits_witnesses
    };
    applies.then(|| by_kubelet((verdict, rule), failure, true))
}

/// Marks a host that sends no packet, and that too few peers can check, as in a cluster of two. With the
/// whole grace period, swimlet would be slower than Kubernetes there.
fn no_witness(facts: &Facts) -> Option<Ruling> {
    let missing_proof = facts.missing_proof?;
    let mark = diagnose(facts, missing_proof)?;
    let applies = !missing_proof.host_answers
        && facts.peers.cannot_check()
        && facts.is_ready()
        && missing_proof.failure.has_lasted(Wait::NoWitness.duration())
        && facts.kubelet.silent() >= Silent::ByNoWitnessWait
        && neither_echoes_nor_renews(facts);
    applies.then(|| by_kubelet(mark, missing_proof.failure, true))
}

/// Marks a dead or hung kubelet while requests do not work, so that it never counts as silent. Its own
/// agent must find it dead, or witnesses hung. A refused connection does not count, because a firewall
/// refuses too.
fn dead_kubelet_port(facts: &Facts) -> Option<Ruling> {
    let has_requests = facts.kubelet.request != PodRequest::Impossible;
    let (rule, dead, seen_for) = match (facts.kubelet.found_dead, facts.peers.hung_port) {
        (Some((dead, until)), _) => (Rule::AgentSaysKubeletFails, dead, until.since(dead.began())),
        (_, Some(hung)) if has_requests => (Rule::PortDeadAndHeartbeatsSilent, hung, hung.length()),
        _ => return None,
    };
    let applies = seen_for >= IN_TREE_GRACE
        && (!has_requests || facts.kubelet.first_try.has_lasted(Wait::Full.duration()))
        && facts
            .missing_proof
            .is_some_and(|missing_proof| missing_proof.host_answers);
    applies.then(|| by_kubelet((Verdict::KubeletDown, rule), dead, true))
}

/// Marks a node by its heartbeats alone, because Kubernetes' own detection may be slow or off (ADR 18).
fn heartbeats_expired(facts: &Facts) -> Option<Ruling> {
    let (verdict, silence) = heartbeat_fallback(facts).or_else(|| last_resort(facts))?;
    Some(by_kubelet((verdict, Rule::HeartbeatExpired), silence, true))
}

/// Stands in for Kubernetes' default grace period on a node that peers cannot check, such as one without
/// an agent.
fn heartbeat_fallback(facts: &Facts) -> Option<(Verdict, Silence)> {
    let (kubelet, verdict) = (&facts.kubelet, Verdict::HeartbeatSilent);
    let has_passed = |time| kubelet.no_heartbeat.has_lasted(time);
    let has_expired = kubelet.heartbeats_expire_after.is_some_and(has_passed)
        || facts.applied_mark == Some(verdict);
    let applies = facts.is_only_detector && facts.peers.cannot_check() && has_expired;
    // An Unknown node whose agent this process has never heard is down, not unmonitored.
    let never_returned = facts.peers.reachability == Reachability::NoAgent
        && kubelet.request != PodRequest::Impossible
        && facts.is_unknown();
    (applies || never_returned).then_some((verdict, kubelet.no_heartbeat))
}

/// Keeps any dead node from staying Ready for ever, whatever its agent reports and whatever the regime seems
/// to be. Silence alone is not enough, because a live kubelet may report hourly.
fn last_resort(facts: &Facts) -> Option<(Verdict, Silence)> {
    let expiry = facts.expiry?;
    let verdict = match facts.peers.reachability {
        Reachability::AgentAnswers | Reachability::AgentMissing | Reachability::AgentLeft => {
            Verdict::ApiCutOff
        }
        _ => Verdict::HeartbeatSilent,
    };
    let applies = if facts.is_unknown() || facts.applied_mark.is_some() {
        // The verdict stays, because a marked node's silence is no longer measured.
        facts.applied_mark == Some(verdict)
    } else {
        facts.kubelet.has_ignored(expiry) || expiry.missed_renewals
    };
    applies.then_some((verdict, expiry.silence))
}

/// Marks only the replicas of a host whose kernel answers while its programs are stuck (ADR 48). The Node waits
/// for one of the rules above.
fn hung_host(facts: &Facts) -> Option<Ruling> {
    let (hung, kubelet) = (facts.peers.hung_host?, &facts.kubelet);
    let ignores_request = kubelet.unanswered.trusted >= Wait::Witness.duration()
        && kubelet.silent() >= Silent::ByWitnessWait;
    let applies = facts.hang_mark != HangMark::RuledOut
        && facts.is_ready()
        && hung.has_lasted(facts.threshold.max(HANG_THRESHOLD))
        // Observe mode must not report less than enforce mode would mark with requests.
        && (ignores_request || facts.is_observed_without_requests);
    applies.then(|| by_kubelet((Verdict::KubeletDown, Rule::HostHangs), hung, true))
}

// ---- weak evidence -------------------------------------------------------------

/// Returns why the witnesses of a silent host may be wrong about a live node, if there is a reason.
pub(crate) fn weak_evidence(facts: &Facts) -> Option<Weakness> {
    let is_on = |rule| facts.switches.is_on(rule);
    let is_unasked_group = facts.extent >= Extent::Several && !facts.kubelet.can_be_asked_now;
    if facts.peers.reachability != Reachability::Silent || announced_shutdown(facts) {
        None
    } else if is_on(Off::OnePath) && !facts.peers.both_paths_failed {
        // A crashed agent, or one firewall rule, would explain the silence.
        Some(Weakness::OnePath)
    } else if is_on(Off::OthersLive) && (facts.others_live || facts.stalled_watches_are_likely) {
        // The network has failed for others, so probably for this node too.
        Some(Weakness::OthersLive)
    } else if is_on(Off::CameBack) && facts.has_just_reverted {
        // A node that loses most of its packets would be marked again and again.
        Some(Weakness::CameBack)
    } else if is_on(Off::ManyAtOnce) && is_unasked_group {
        // No echo could reveal a partition.
        Some(Weakness::ManyAtOnce)
    } else {
        None
    }
}

/// Whether the announcement of a shutdown replaces the silent kubelet. A kubelet cannot be asked once it
/// has ended the agent's pod, so each shutdown would take minutes. Its port must be silent, because the
/// kubelet outlives the agent.
pub(crate) fn announced_shutdown(facts: &Facts) -> bool {
    facts.switches.is_on(Off::Shutdown)
        && facts.is_shutting_down
        && facts.peers.port == Port::Silent
        && !facts.stalled_watches_are_likely
}

// ---- shared conditions ---------------------------------------------------------

/// Whether enough witnesses agree, and have for the failure threshold.
fn has_reached_threshold(facts: &Facts) -> bool {
    facts.peers.is_witnessed && facts.peers.silence.has_lasted(facts.threshold)
}

/// A kubelet with a stalled watch does not echo, but a renewal of a default Lease would show it.
fn neither_echoes_nor_renews(facts: &Facts) -> bool {
    facts.kubelet.has_open_request && facts.kubelet.no_heartbeat.has_lasted(RENEWAL_SEEN_WITHIN)
}

/// Names the failure of a node without proof of life; `None` if it is already marked as unreachable.
fn diagnose(facts: &Facts, missing_proof: MissingProof) -> Option<(Verdict, Rule)> {
    if !missing_proof.host_answers {
        let is_named = facts.marked_as == Some(Verdict::Unreachable);
        (!is_named).then_some((Verdict::HeartbeatSilent, Rule::NoEcho))
    } else if facts.kubelet.found_dead.is_some() {
        Some((Verdict::KubeletDown, Rule::AgentSaysKubeletFails))
    } else if facts.peers.reachability == Reachability::DeadPort {
        Some((Verdict::KubeletDown, Rule::PortDeadAndHeartbeatsSilent))
    } else if facts.kubelet.api_check_fails {
        Some((Verdict::ApiCutOff, Rule::AgentSaysApiFails))
    } else {
        Some((Verdict::ApiCutOff, Rule::HeartbeatsSilent))
    }
}

// ---- nodes that are not marked ---------------------------------------------------

/// Describes a node that no rule marks. A verdict that would mark it is never due here.
fn without_mark(facts: &Facts) -> Option<Ruling> {
    use {
        Rule::HeartbeatAfterEvidence as Heartbeat,
        Verdict::{AgentMissing, KubeletDown, MeshCutOff, Unreachable},
    };
    let peers = &facts.peers;
    if let Some(missing_proof) = facts.missing_proof
        && missing_proof.failed_at.is_some()
        && peers.suspected.is_none()
        && let Some(mark) = diagnose(facts, missing_proof)
    {
        return Some(by_kubelet(mark, missing_proof.failure, false));
    }
    // The agent of a hung host may run now and then, so only its kubelet ends the verdict.
    if facts.hang_mark == HangMark::AwaitsKubelet
        && peers.reachability == Reachability::AgentAnswers
    {
        let hang = (KubeletDown, Rule::HostHangs);
        return Some(by_kubelet(hang, facts.kubelet.latest_try, false));
    }
    let lasts = |suspicion: Silence| suspicion.has_lasted(AGENT_MISSING_AFTER);
    let is_missing = peers.suspected.is_some_and(lasts);
    let port_answers = peers.port == Port::AnswersTls;
    let (verdict, rule, is_due) = match peers.reachability {
        Reachability::TooEarly => return None,
        Reachability::NoAgent => (Verdict::Unmonitored, Rule::NoAgentEver, true),
        Reachability::AgentAnswers => (Verdict::Alive, Rule::AgentAnswers, true),
        Reachability::AgentLeft => (Verdict::Left, Rule::SaidGoodbye, true),
        Reachability::AgentMissing if port_answers => (AgentMissing, Rule::PortAnswers, is_missing),
        Reachability::AgentMissing => (AgentMissing, Heartbeat, is_missing),
        Reachability::SilentWithHeartbeat => (MeshCutOff, Heartbeat, has_reached_threshold(facts)),
        Reachability::Refuted(CutOff::Heartbeat) => (MeshCutOff, Heartbeat, true),
        Reachability::Refuted(CutOff::Revert) => (MeshCutOff, Rule::TakenBack, true),
        Reachability::Unverifiable => (Verdict::Unverifiable, Rule::TooFewVerifiers, true),
        Reachability::DeadPort => (KubeletDown, Rule::PortDeadAndHeartbeatsSilent, false),
        Reachability::Silent if has_one_path(facts) => {
            (Unreachable, Rule::NoPacketAndHeartbeatsSilent, false)
        }
        Reachability::Silent => (Unreachable, Rule::NoPacketFromHost, false),
    };
    Some(by_peers(facts, verdict, rule, is_due))
}

/// Whether verifiers can check either the agent or the kubelet port, but not both.
fn has_one_path(facts: &Facts) -> bool {
    let paths = (facts.peers.agent, facts.peers.port);
    paths == (Agent::Silent, Port::NeverReachable) || paths == (Agent::Left, Port::Silent)
}

const fn by_peers(facts: &Facts, verdict: Verdict, rule: Rule, is_due: bool) -> Ruling {
    Ruling {
        basis: Basis::Peers,
        ..by_kubelet((verdict, rule), facts.peers.silence, is_due)
    }
}

const fn by_kubelet((verdict, rule): (Verdict, Rule), silence: Silence, is_due: bool) -> Ruling {
    Ruling {
        verdict,
        rule,
        basis: Basis::Kubelet,
        silence,
        is_due,
    }
}

impl Ruling {
    /// Whether the node is to be marked, unless a rule holds that back.
    pub(crate) const fn is_mark(self) -> bool {
        self.is_due && self.verdict.reason().is_some()
    }

    /// Whether it allows only the first step.
    pub(crate) fn is_for_hang(self) -> bool {
        self.rule == Rule::HostHangs
    }

    /// Whether a mark needs a silent kubelet, so that its Lease must be watched.
    pub(crate) fn needs_silence(self, facts: &Facts) -> bool {
        match self.verdict {
            Verdict::Unreachable => weak_evidence(facts).is_some(),
            Verdict::Unverifiable => has_one_path(facts),
            Verdict::KubeletDown => self.rule != Rule::AgentSaysKubeletFails,
            Verdict::ApiCutOff | Verdict::HeartbeatSilent | Verdict::MeshCutOff => true,
            _ => false,
        }
    }

    /// The state of the agent. It is silent if its host is, even if no verifier has said so.
    pub(crate) const fn agent(self, facts: &Facts) -> Agent {
        match self.verdict {
            Verdict::HeartbeatSilent => Agent::Silent,
            _ => facts.peers.agent,
        }
    }
}

#[cfg(test)]
mod tests;
