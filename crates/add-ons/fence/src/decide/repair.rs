//! Decides a repair: the fence of a node that matches an unhealthy condition although its host answers.
//!
//! These rules only decide when to cut the power. They never release anything: once the node is
//! silent, its fence continues like any other.

use super::{Action, Step, begin_episode, is_silent};
use crate::{Facts, Fence, Host, Peer, Phase, Policy, Ready, Reason, Symptom, Verdict};

/// How long after its repair, or its deletion, a node still blocks other repairs in its pool, in
/// seconds. A fault that a reboot does not fix may take minutes to show again.
pub const RECOVERY_S: i64 = 600;

/// Returns the symptom for which a repair begins, if any.
pub(super) fn symptom_to_repair<'a>(
    previous: Option<&Fence>,
    facts: &'a Facts,
) -> Option<&'a Symptom> {
    let is_wanted = !is_exempt(facts) && !is_unfenced(previous, facts);
    facts.health.symptoms.first().filter(|_| is_wanted)
}

/// Returns whether an operator has ended the repair of a symptom that the node still has.
pub(super) fn is_unfenced(previous: Option<&Fence>, facts: &Facts) -> bool {
    let unfenced = |symptom: &Symptom| {
        previous.is_some_and(|fence| {
            fence.reason == Reason::Unfenced && fence.heartbeat == symptom.onset
        })
    };
    facts.health.symptoms.iter().any(unfenced)
}

/// Returns whether the node's symptoms have a cause that a reboot must not interrupt or cannot fix.
pub(crate) fn is_exempt(facts: &Facts) -> bool {
    let host = facts.leader.map(|leader| leader.host);
    facts.health.joining_or_leaving || matches!(host, Some(Host::CutOffFromApi | Host::Leaving))
}

/// Returns whether another node of the pool is unhealthy, or has not recovered from its repair.
pub(super) fn has_unhealthy_peer(facts: &Facts) -> bool {
    let is_unhealthy = |peer: &Peer| {
        let recovering = |ended| !peer.ready || facts.now - ended < RECOVERY_S;
        let unrecovered = |fence: &Fence| {
            (fence.repair.is_some() && !fence.phase.has_ended())
                || fence.last_repair_time.is_some_and(recovering)
        };
        peer.matches || peer.fence.as_ref().is_some_and(unrecovered)
    };
    facts.health.peers.iter().any(is_unhealthy)
}

/// Returns whether the fault may be the pool's, such as a bad roll-out. A Node's fence is deleted
/// with it, so a recent deletion counts like a recent repair.
pub(crate) fn is_pool_unhealthy(facts: &Facts) -> bool {
    let last_deletion = facts.deletion.last.map(|deletion| deletion.time);
    has_unhealthy_peer(facts)
        || facts.leader.map(|leader| leader.host) == Some(Host::SharedCause)
        || last_deletion.is_some_and(|time| facts.now - time < RECOVERY_S)
}

impl Step<'_> {
    /// The phases `Pending`, `Admitted` and `PoweringOff`, until the node is silent.
    pub(super) fn repair(&self) -> Action {
        if self.fence.phase == Phase::PoweringOff {
            return self.await_silence();
        }
        if is_silent(self.facts) && self.facts.policy.is_ok() {
            return begin_episode(Some(self.fence), self.facts);
        }
        if let Some(reason) = self.reason_to_abort() {
            return self.enter(Phase::Aborted, reason);
        }
        let policy = self.check_symptoms().and_then(|()| self.check_blockers());
        let next = policy.and_then(|policy| self.admit(policy));
        next.unwrap_or_else(|reason| self.wait(reason))
    }

    /// The phase `PoweringOff`: cuts the power, and waits for the node to become silent.
    fn await_silence(&self) -> Action {
        let facts = self.facts;
        if is_silent(facts) {
            // From here on, any sign of life aborts the release.
            return self.save(|next| {
                next.reason = Reason::PoweringOff;
                next.heartbeat.clone_from(&facts.node.heartbeat);
                next.boot_id.clone_from(&facts.node.boot_id);
                if let Some(repair) = &mut next.repair {
                    repair.silent_time = Some(facts.now);
                }
            });
        }
        let abort_reason = self.reason_to_abort();
        let policy = abort_reason.map_or_else(|| self.check_blockers(), Err);
        let leader_sees_it_running =
            facts.leader.map(|leader| leader.verdict) == Some(Verdict::Running);
        match policy.and_then(|policy| self.power_off(policy)) {
            Ok(action) => action,
            // A node that keeps running does not keep a place in the budget that a dead one may need.
            Err(_)
                if (leader_sees_it_running || abort_reason.is_some())
                    && !self.is_command_in_flight() =>
            {
                self.enter(Phase::Aborted, abort_reason.unwrap_or(Reason::NodeAlive))
            }
            Err(reason) => self.wait(reason),
        }
    }

    /// Returns why the node no longer needs this repair, if so.
    fn reason_to_abort(&self) -> Option<Reason> {
        let facts = self.facts;
        if facts.health.symptoms.is_empty() || facts.node.boot_id != self.fence.boot_id {
            return Some(Reason::Recovered);
        }
        is_exempt(facts).then_some(Reason::Exempt)
    }

    /// Checks that the node is alone with its fault, and that a symptom has lasted for its duration.
    fn check_symptoms(&self) -> Result<(), Reason> {
        if is_pool_unhealthy(self.facts) {
            return Err(Reason::OthersUnhealthy);
        }
        let overdue = self.facts.health.overdue;
        overdue.map(drop).ok_or(Reason::Unhealthy)
    }

    /// Checks what each power-off command of a repair needs.
    pub(super) fn check_repair_power_off(&self, policy: &Policy) -> Result<(), Reason> {
        let (facts, health) = (self.facts, &self.facts.health);
        self.check_symptoms()?;
        if health.runs_this_fencer {
            return Err(Reason::FencerHost);
        }
        // `Unknown` looks the same for a dead kubelet and for one without the API server, whoever
        // wrote it. Only the leader can distinguish them.
        let expected_host = match facts.node.ready {
            Ready::True | Ready::False => Host::KubeletRuns,
            Ready::Marked | Ready::Unknown => Host::KubeletDown,
        };
        if facts.leader.map(|leader| leader.host) != Some(expected_host) {
            return Err(Reason::NotDiagnosed);
        }
        // The last node of a pool to recover gets the delay too.
        let delay = policy.power_off_delay;
        if health.overdue.is_none_or(|overdue| overdue < delay) || health.alone_for < delay {
            return Err(Reason::PowerOffDelay);
        }
        Ok(())
    }
}
