//! The evidence about one node. Inputs change it only through the transitions of its parts.

mod contact;
mod marks;
mod objections;
mod requests;
mod restore;

use std::time::Duration;

use swimlet_protocol::{MemberKey, Moment, NodeName};

pub(crate) use self::contact::Contact;
pub(crate) use self::marks::{Marks, PodMark, Progress, Write, WriteState};
pub(crate) use self::objections::{CutOff, Objections};
pub(crate) use self::restore::Restore;
use crate::constants::{
    HEARD_WITHIN, HEARTBEAT_LOOK, MASS_FAILURE_WITHIN, RENEWAL_SEEN_WITHIN, REVERTS_WITHIN,
    SHUTDOWN_STALE_AFTER, SPARED_FOR,
};
use crate::evidence::echo::EchoTrack;
use crate::evidence::heartbeat::HeartbeatTrack;
use crate::evidence::node_echo::NodeEchoTrack;
use crate::evidence::self_checks::{ProofCheck, SelfChecks};
use crate::evidence::suspicion::Suspicion;
use crate::interface::account::Awaits;
use crate::interface::config::{Profile, Step};
use crate::interface::node::{Lifecycle, NodeSeen, Plan, ReadyCondition, ReadyStatus};
use crate::interface::pods::PodOrder;
use crate::interface::policy::{Policy, Pool};
use crate::interface::verdict::{Rule, Verdict};
use crate::interface::wait::Wait;
use crate::time::{Happened, latest};

/// The state of one Node object. A Node that is re-created with a new UID starts from scratch.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    // What the node is. None of this is evidence of a failure.
    pub(crate) seen: NodeSeen,
    /// The node's own policy; `None` if the installation's default applies.
    pub(crate) policy: Option<Box<Policy>>,
    /// Its profile, by that policy or the defaults.
    pub(crate) profile: Profile,
    /// Whether an API server may run on the node.
    pub(crate) control_plane: bool,
    pub(crate) observers: Observers,

    // Evidence from the mesh.
    pub(crate) contact: Contact,
    /// The open suspicion, if any.
    pub(crate) suspicion: Option<Suspicion>,
    pub(crate) checks: SelfChecks,
    pub(crate) proof: ProofCheck,

    // Evidence from the API server.
    pub(crate) heartbeats: HeartbeatTrack,
    pub(crate) requests: EchoTrack,
    pub(crate) node_requests: NodeEchoTrack,
    pub(crate) objections: Objections,
    /// When the watch last showed that another writer had just set the Node to Unknown.
    pub(crate) marked_by_another_at: Option<Moment>,
    first_seen_at: Moment,
    /// When the Node first showed the shutdown that it still announces, or did until it was marked.
    shutdown_announced_at: Option<Moment>,
    /// Since when the Node has been cordoned or marked for removal.
    draining_since: Option<Moment>,
    /// Since when an outage would have been planned.
    planned_since: Option<Moment>,
    /// When the agent's current process was first known.
    pub(crate) agent_known_since: Moment,
    /// When its kubelet may last have begun to revert marks: a pod was reverted, or its host returned.
    pub(crate) reverting_at: Option<Moment>,
    /// The end of the first long API outage after the Node was marked or its host returned. Until then, the kubelet
    /// could not revert the mark.
    pub(crate) outage_ended_at: Option<Moment>,
    /// When a device last proved that the machine was off.
    proven_off_at: Option<Moment>,
    /// When its evidence last restarted, because this process may have missed a sign of life.
    resumed_at: Option<Moment>,

    // The judge's earlier results.
    pub(crate) marks: Marks,
    pub(crate) restore: Restore,
    /// The order that was sent last.
    pub(crate) pod_order: PodOrder,
    /// What its mark waited for when it was last due. Only the account reads it.
    pub(crate) awaits: Awaits,
    /// When to tell operators that its agent is missing, if that may still be starting.
    pub(crate) agent_notice_at: Option<Moment>,
    /// When operators were told that its kubelet had reverted a mark.
    pub(crate) revert_reported_at: Option<Moment>,
    unproven_since: Option<Moment>,
    /// Whether it has counted towards a shared cause since then.
    pub(crate) has_shared_a_cause: bool,
    /// When peers last found both its agent and its kubelet gone.
    pub(crate) lost_agent_and_kubelet_at: Option<Moment>,
    /// When its agent was last silent, although it had not left and its kubelet had answered.
    pub(crate) lost_only_agent_at: Option<Moment>,
    /// When the latest suspicion was opened, unless the agent had left gracefully.
    pub(crate) agent_vanished_at: Option<Moment>,
    last: LastVerdict,
}

/// The members that probe a node, as the mesh last listed them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observers {
    pub(crate) members: Vec<MemberKey>,
    /// Whether a member has joined since.
    pub(crate) is_stale: bool,
}

/// The verdict that was reported last.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LastVerdict {
    pub(crate) verdict: Verdict,
    pub(crate) rule: Rule,
    pub(crate) since: Moment,
}

// Transitions.
impl Node {
    /// Starts to track a Node, with what the mesh already knows of its agent. No earlier evidence counts against it,
    /// and a mark that it already shows is adopted.
    pub(crate) fn new(now: Moment, seen: NodeSeen, contact: Contact, profile: Profile) -> Self {
        let (verdict, rule) = match contact.heard_at() {
            Some(_) => (Verdict::Alive, Rule::AgentAnswers),
            None => (Verdict::Unmonitored, Rule::NoAgentEver),
        };
        let mut node = Self {
            seen,
            policy: None,
            profile,
            control_plane: false,
            observers: Observers::default(),
            contact,
            suspicion: None,
            checks: SelfChecks::default(),
            proof: ProofCheck::default(),
            heartbeats: HeartbeatTrack::new(now),
            requests: EchoTrack::default(),
            node_requests: NodeEchoTrack::default(),
            objections: Objections::default(),
            marked_by_another_at: None,
            first_seen_at: now,
            shutdown_announced_at: None,
            draining_since: None,
            planned_since: None,
            agent_known_since: now,
            reverting_at: None,
            outage_ended_at: None,
            proven_off_at: None,
            resumed_at: None,
            marks: Marks::default(),
            restore: Restore::default(),
            pod_order: PodOrder::default(),
            awaits: Awaits::Evidence,
            agent_notice_at: None,
            revert_reported_at: None,
            unproven_since: None,
            has_shared_a_cause: false,
            lost_agent_and_kubelet_at: None,
            lost_only_agent_at: None,
            agent_vanished_at: None,
            last: LastVerdict {
                verdict,
                rule,
                since: now,
            },
        };
        node.objections.void_evidence(now);
        node.track_mark(now);
        node.track_shutdown(now);
        node.track_work(now);
        node
    }

    /// Notes that the Node shows swimlet's mark, if it does, so that a revert is noticed.
    pub(crate) fn track_mark(&mut self, now: Moment) {
        if let Some(mark) = shown_mark(&self.seen) {
            self.marks.show(now, &mark.reason);
        }
    }

    /// Notes whether the Node announces a graceful shutdown, which lets its host be marked sooner once it falls silent.
    /// A new announcement brings verification forward. Call it after each change of `seen`.
    pub(crate) fn track_shutdown(&mut self, now: Moment) {
        let shutdown = Lifecycle::GracefulNodeShutdownInProgress;
        if self.seen.lifecycle.contains(&shutdown) {
            if let (None, Some(suspicion)) = (self.shutdown_announced_at, &mut self.suspicion) {
                suspicion.verify_by(now);
            }
            self.shutdown_announced_at.get_or_insert(now);
        } else if !self.is_unknown() {
            self.shutdown_announced_at = None;
        }
    }

    /// Notes since when a drain or other planned work may be under way, to tell work that preceded a failure from a
    /// reaction to it. Call it after each change of `seen`.
    pub(crate) fn track_work(&mut self, now: Moment) {
        let is_draining = self.seen.cordoned || self.seen.deleting;
        self.draining_since = is_draining.then(|| self.draining_since.unwrap_or(now));
        self.planned_since = self.seen.plan().map(|_| self.planned_since.unwrap_or(now));
    }

    /// Records that the agent answered a member at `at`. That closes the suspicion, unless a member has missed it
    /// since. Returns the observers whose reports were false, so that one that is often wrong can be ignored.
    pub(crate) fn hear(&mut self, at: Moment) -> Vec<MemberKey> {
        self.contact.rejoin();
        self.contact.hear(at);
        self.contact.record_packet(at);
        let refuted = self
            .suspicion
            .as_mut()
            .map(|suspicion| suspicion.record_answer(at));
        if !self.suspicion.as_ref().is_some_and(Suspicion::is_accused) {
            self.suspicion = None;
            self.objections.trust_witnesses();
        }
        refuted.unwrap_or_default()
    }

    /// Records that a verifier last reached the agent at `at`, so that the silence counts only from then. Successful
    /// probes are not reported, so the judge learns this only once the verifier is asked.
    pub(crate) fn record_reached(&mut self, at: Moment) {
        if self.contact.packet_at().is_some_and(|known| known >= at) {
            return;
        }
        self.contact.record_packet(at);
        if self.contact.heard_at().is_some() {
            // An agent that was cut off before this process started still counts as unheard.
            self.contact.hear(at);
        }
        if let Some(suspicion) = &mut self.suspicion {
            suspicion.forget_full_rounds();
        }
    }

    /// Returns the node's suspicion, which is opened if there is none. A new one discards earlier Lease reads, so that
    /// a renewal from before the failure cannot refute it.
    pub(crate) fn open_suspicion(&mut self, now: Moment) -> &mut Suspicion {
        if self.suspicion.is_none() {
            self.heartbeats.reset_baseline();
            self.agent_vanished_at = (!self.contact.has_left()).then_some(now);
        }
        self.suspicion.get_or_insert_with(|| Suspicion::new(now))
    }

    /// Discards the suspicion's verification rounds, if any, and starts new ones, so that a mark needs fresh witnesses.
    pub(crate) fn restart_rounds(&mut self, now: Moment) {
        if let Some(suspicion) = &mut self.suspicion {
            suspicion.restart_rounds(now);
        }
    }

    /// Restarts the evidence against the node after this process may have missed a sign of life, as in a stall, so that
    /// the gap marks no live node. Timers such as the node mark delay only skip the `missed` time.
    pub(crate) fn resume(&mut self, now: Moment, missed: Duration) {
        self.resumed_at = Some(now);
        self.restore.void_answer();
        self.marks.skip_pause(now, missed);
        self.heartbeats.restart_silence(now, missed);
        if let Some(left_at) = self.contact.left_at() {
            self.contact.leave((left_at + missed).min(now));
        }
        if let Some(suspicion) = &mut self.suspicion {
            suspicion.resume(now, missed);
        }
    }

    /// Records since when the node has lacked proof of life; `None` if it has proof. The leader asks such a kubelet for
    /// heartbeats, and the stored time keeps a returning agent from reviving an older proof.
    pub(crate) fn record_missing_proof(&mut self, now: Moment, since: Option<Moment>) {
        let is_new = self.unproven_since.is_none() && since.is_some();
        self.unproven_since = since;
        self.has_shared_a_cause &= since.is_some();
        self.lost_agent_and_kubelet_at = since.and(self.lost_agent_and_kubelet_at);
        // A change since an old Lease read may predate the loss of proof.
        if is_new
            && self.suspicion.is_none()
            && !self.heartbeats.was_read_within(now, HEARTBEAT_LOOK)
        {
            self.heartbeats.reset_baseline();
        }
    }

    /// Records proof that the machine was off at `at`. That ends the node mark delay, and forbids restoring its
    /// replicas, which did not survive.
    pub(crate) fn prove_off(&mut self, at: Moment) {
        self.proven_off_at = Some(at);
        self.restore = Restore::Forbidden;
    }

    /// Stores the verdict that was reported last and since when it applies, so that only changes are reported.
    pub(crate) fn record_verdict(&mut self, now: Moment, verdict: Verdict, rule: Rule) {
        if self.last.verdict != verdict {
            (self.last.since, self.agent_notice_at) = (now, None);
        }
        (self.last.verdict, self.last.rule) = (verdict, rule);
    }
}

// Queries.
impl Node {
    pub(crate) const fn name(&self) -> &NodeName {
        &self.seen.node.name
    }

    /// When this object was first seen. No evidence about it is older.
    pub(crate) const fn first_seen_at(&self) -> Moment {
        self.first_seen_at
    }

    pub(crate) const fn resumed_at(&self) -> Option<Moment> {
        self.resumed_at
    }

    pub(crate) const fn last(&self) -> LastVerdict {
        self.last
    }

    /// Since when the node had lacked proof of life at the last tick.
    pub(crate) const fn unproven_since(&self) -> Option<Moment> {
        self.unproven_since
    }

    pub(crate) const fn lacks_proof(&self) -> bool {
        self.unproven_since.is_some()
    }

    /// When the open suspicion was opened.
    pub(crate) fn suspected_at(&self) -> Option<Moment> {
        self.suspicion.as_ref().map(Suspicion::opened_at)
    }

    /// When two hosts first found the node silent. It then counts as failed for the breakers, and is no witness itself.
    pub(crate) fn confirmed_at(&self) -> Option<Moment> {
        self.suspicion.as_ref()?.confirmed_at()
    }

    /// Since when verifiers have found the agent silent, and the kubelet's port at best accepting connections, for the
    /// hung-host rule and the hang limit. An agent that has left gracefully is no sign of a hang.
    pub(crate) fn hangs_since(&self) -> Option<Moment> {
        let since = self.suspicion.as_ref()?.accepts_only_since()?;
        (!self.contact.has_left()).then(|| self.contact.heard_at().at_least(since))
    }

    pub(crate) fn pools(&self) -> impl Iterator<Item = &Pool> {
        self.policy.iter().flat_map(|policy| &policy.pools)
    }

    /// Whether the node counts for the quorum and the size of a mass failure: it had an agent, and is not being
    /// removed.
    pub(crate) fn is_monitored(&self, now: Moment) -> bool {
        !self.seen.deleting && self.had_agent(now)
    }

    /// Whether an agent was heard within a day, and the node has not opted out. Only then is a silent agent evidence.
    pub(crate) fn had_agent(&self, now: Moment) -> bool {
        !self.seen.agentless && self.contact.is_remembered(now)
    }

    /// Whether the agent was heard recently and no member misses it, so that the node counts as live for the quorum.
    pub(crate) fn is_alive(&self, now: Moment) -> bool {
        let misses_agent =
            |suspicion: &Suspicion| suspicion.is_accused() || suspicion.host_answered();
        !self.contact.has_left()
            && !self.suspicion.as_ref().is_some_and(misses_agent)
            && self.contact.heard_at().is_within(now, HEARD_WITHIN)
    }

    /// Whether swimlet has marked it, or is about to. Such a node needs no more heartbeat requests or frequent checks.
    pub(crate) fn is_marked(&self) -> bool {
        shown_mark(&self.seen).is_some() || self.marks.standing().is_some()
    }

    /// Since when its verdict has said that its host or its kubelet is up. The pods of a marked Node are left alone
    /// from then, because its kubelet may be about to revert the mark.
    pub(crate) fn back_since(&self) -> Option<Moment> {
        let is_back = match self.last.verdict {
            // The verdict lags behind a new silence.
            Verdict::Alive => self.confirmed_at().is_none(),
            verdict => matches!(verdict, Verdict::AgentMissing | Verdict::MeshCutOff),
        };
        is_back.then_some(self.last.since)
    }

    /// Whether the Node has been cordoned or marked for removal since `time` or earlier. If a drain preceded the
    /// failure, the first step leaves most pods alone. A cordon that reacts to the failure must not have that effect.
    pub(crate) fn was_draining_at(&self, time: Moment) -> bool {
        self.draining_since.is_some_and(|since| since <= time)
    }

    /// The planned work that explains the node's outage to operators, if any. It must predate the outage, because a
    /// controller may cordon or remove a node that has failed. `began` is the start of the evidence, if known.
    pub(crate) fn plan(&self, began: Option<Moment>) -> Option<Plan> {
        let since = self.planned_since?;
        let is_problem = !matches!(self.last.verdict, Verdict::Alive | Verdict::Unmonitored);
        let verdict_since = is_problem.then_some(self.last.since);
        let began = began
            .or(self.confirmed_at())
            .or(self.suspected_at())
            .or(verdict_since);
        self.seen
            .plan()
            .filter(|_| began.is_none_or(|began| since <= began))
    }

    /// Whether its outage is planned or on hold. A breaker that only such nodes trip is reported as planned.
    pub(crate) fn is_excused(&self) -> bool {
        self.seen.hold || self.plan(None).is_some()
    }

    /// Whether to delay marking its pods, because its kubelet may be running and has had less than [`REVERTS_WITHIN`]
    /// to revert a mark.
    pub(crate) fn are_pods_spared(&self, now: Moment) -> bool {
        latest([self.reverting_at, self.outage_ended_at]).is_younger(now, REVERTS_WITHIN)
    }

    /// Whether its kubelet seems to run, but is late in reverting the Node's mark: its host is back, or only an earlier
    /// read of its Lease contradicts its agent's self-checks. The leader then reads its default Lease again, to see
    /// whether that kubelet runs at all or its remaining pods must be marked.
    pub(crate) fn owes_revert(&self, now: Moment) -> bool {
        let is_back = (self.back_since()).is_some_and(|since| now.since(since) >= SPARED_FOR / 2);
        let only_lease_fails = self.last.rule == Rule::HeartbeatsSilent
            && self.proof.passed_at().is_none()
            && self.heartbeats.lease_overdue_since(now).is_some();
        self.has_own_unknown()
            && self.heartbeats.renews_within(RENEWAL_SEEN_WITHIN)
            && (is_back || only_lease_fails)
    }

    /// Whether swimlet has set the Node to Unknown, even if the watch does not show that yet. Kubernetes marks no pods
    /// under that mark, so the leader must.
    pub(crate) fn has_own_unknown(&self) -> bool {
        let is_written = |write: Write| write.state == WriteState::Written;
        shown_mark(&self.seen).is_some() || self.marks.write().is_some_and(is_written)
    }

    /// Whether swimlet has marked it or only its pods, or is about to. Either counts towards its pool's limit.
    pub(crate) fn has_any_mark(&self) -> bool {
        self.is_marked() || self.marks.pods().is_some()
    }

    /// Whether the node has been marked at any time since `since`. A slow echo from it then shows the length of its
    /// outage and not a slow API server, so it must not lengthen other kubelets' waits.
    pub(crate) fn was_down_since(&self, since: Moment) -> bool {
        self.has_any_mark() || self.is_unknown() || self.objections.reverted_at().is_after(since)
    }

    /// Whether the machine was proven off after its last packet and heartbeat. Its Node then skips the node mark delay.
    pub(crate) fn is_proven_off(&self) -> bool {
        let alive_at = self.after_heartbeats(self.earliest_silence_start());
        self.proven_off_at.is_after(alive_at)
    }

    pub(crate) fn status(&self) -> Option<ReadyStatus> {
        self.seen.ready.as_ref().map(|ready| ready.status)
    }

    /// Whether the Node has a Ready condition that a mark would change. A Node without one is left
    /// to the in-tree controller's startup grace period.
    pub(crate) fn can_become_unknown(&self) -> bool {
        matches!(self.status(), Some(ReadyStatus::True | ReadyStatus::False))
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.status() == Some(ReadyStatus::True)
    }

    pub(crate) fn is_unknown(&self) -> bool {
        self.status() == Some(ReadyStatus::Unknown)
    }

    /// When a peer last reached the agent, or the kubelet's port during the open suspicion. The host was up then, so an
    /// unanswered heartbeat request counts only from that time.
    pub(crate) fn reached_at(&self) -> Option<Moment> {
        let tls_answered_at = self.suspicion.as_ref().and_then(Suspicion::tls_answered_at);
        latest([self.contact.heard_at(), tls_answered_at])
    }

    /// Whether the node has announced a shutdown, which lets its silent host be marked without a silent kubelet. The
    /// kubelet voids that by reporting Ready, by reverting a mark, or by running on for [`SHUTDOWN_STALE_AFTER`].
    pub(crate) fn is_shutting_down(&self) -> bool {
        self.shutdown_announced_at.is_some_and(|announced_at| {
            let ran_at = latest([self.reached_at(), self.heartbeats.last_heartbeat()]);
            let is_stale = ran_at.is_some_and(|at| at >= announced_at + SHUTDOWN_STALE_AFTER);
            !self.is_ready() && !self.objections.reverted_at().is_after(announced_at) && !is_stale
        })
    }

    /// Whether a member reports the agent silent, and the host has not answered on its kubelet port. The whole host may
    /// then be down, and not only its agent.
    pub(crate) fn is_missed(&self) -> bool {
        let suspicion = self.suspicion.as_ref();
        suspicion.is_some_and(|suspicion| suspicion.is_accused() && !suspicion.host_answered())
    }

    /// Whether this host may be a witness against `subject`. It may not against itself, or while it is silent itself,
    /// because the fault may then be in its own network.
    pub(crate) fn can_accuse(&self, subject: &Self) -> bool {
        self.seen.key != subject.seen.key && self.confirmed_at().is_none()
    }

    /// Whether peers miss the node, and it is neither marked nor shown alive by its kubelet. Such nodes are verified
    /// first, and their number sets the pace of verification.
    pub(crate) fn is_undecided(&self) -> bool {
        (self.is_missed() || self.confirmed_at().is_some())
            && !self.is_marked()
            && self.objections.cut_off().is_none()
    }

    /// Whether the node failed within the last minute, and so counts towards a mass failure. An unconfirmed failure
    /// counts too, so that the first node of a mass failure is not marked before the others are confirmed.
    pub(crate) fn failed_recently(&self, now: Moment) -> bool {
        self.confirmed_at().is_within(now, MASS_FAILURE_WITHIN)
            || (self.is_missed() && self.suspected_at().is_within(now, MASS_FAILURE_WITHIN))
    }

    /// Whether the node became unreachable within the last minute, and its kubelet has renewed its Lease or echoed
    /// since. That shows a network fault, which makes the evidence against other unreachable nodes weak.
    pub(crate) fn is_cut_off_from_peers(&self, now: Moment) -> bool {
        self.suspected_at().is_some_and(|since| {
            (self.heartbeats.last_renewal().is_after(since) || self.echoed_since(since))
                && self.confirmed_at().is_some()
                && now.since(since) <= MASS_FAILURE_WITHIN
        })
    }

    /// Whether the judge must apply the rules to the node on every tick, because it has an open suspicion, a failing
    /// self-check, an unfinished mark, or pods to mark or restore.
    pub(crate) fn needs_evaluation(&self) -> bool {
        self.suspicion.is_some()
            || self.checks.is_failing()
            || self.marks.is_in_progress()
            || self.pod_order != PodOrder::Leave
            || self.restore != Restore::NotNeeded
    }

    /// Whether the node is alive, unmarked and not late with heartbeats. The check of all nodes in each second then
    /// skips it to save CPU time, unless it [needs evaluation](Self::needs_evaluation).
    pub(crate) fn is_steady(&self, now: Moment) -> bool {
        self.last.verdict == Verdict::Alive
            && self.marks.write().is_none()
            && self.had_agent(now)
            && !self.heartbeats.in_flight()
            && !self.heartbeats.status_is_overdue(now)
            && !self.heartbeats.is_quiet(now)
    }

    /// Moves the start of evidence, `since`, past the Node's discovery and its kubelet's last heartbeat or revert,
    /// because those cancel all earlier evidence.
    pub(crate) fn after_heartbeats(&self, since: Moment) -> Moment {
        let since = since.max(self.objections.voided_at());
        self.heartbeats.last_heartbeat().at_least(since)
    }

    /// The earliest time from which the host can count as silent: its last packet, or the discovery, heartbeat or
    /// revert that cancelled earlier evidence. Older failed probes and rounds must not count towards a mark.
    pub(crate) fn earliest_silence_start(&self) -> Moment {
        let voided_at = self.objections.voided_at();
        self.contact.packet_at().at_least(voided_at)
    }

    /// How long the host must be silent before this step's mark. It grows for a node that keeps failing, so that it is
    /// not marked again and again, but never beyond 46 s. Announced shutdowns, as in repeated reboots, do not count as
    /// that.
    pub(crate) fn threshold(&self, step: Step, now: Moment) -> Duration {
        let threshold = self.profile.timing(step).threshold;
        if self.is_shutting_down() {
            return threshold;
        }
        (threshold * self.marks.damping(now)).min(Wait::Full.duration())
    }
}

/// The Node's Ready condition, if it is swimlet's mark.
fn shown_mark(seen: &NodeSeen) -> Option<&ReadyCondition> {
    let ready = seen.ready.as_ref();
    ready.filter(|ready| ready.ours && ready.status == ReadyStatus::Unknown)
}

#[cfg(test)]
mod tests;
