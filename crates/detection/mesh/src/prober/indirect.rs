//! Indirect probes, and the rule for when missed probes justify an accusation.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::seq::SliceRandom;
use swimlet_protocol::{
    Finding, Frame, MemberKey, Moment, ProbeOutcome, ProbeReport, ProbeRequest,
};

use super::Prober;
use super::target::{Requester, Target};
use crate::constants::{
    ASK_ALL_FROM, ASK_ALL_MISSES, ASK_GRACE, ASK_LINKS_MIN, CLAIM_AGAIN_BATCH, CLAIM_BATCH,
    ERRANDS_MAX, ESCALATION_INTERVAL_MAX, MISSING_INTERVAL, PROBE_TIMEOUT, REPORT_FRESH,
};
use crate::links::Links;
use crate::runtime::Runtime;
use crate::suspicion::Suspicions;
use crate::table::Table;
use crate::timers::{Timer, millis};

/// The effect of a peer's indirect probe on the case against a subject.
#[derive(Clone, Copy, Debug)]
pub(crate) enum IndirectResult {
    /// More peers failed to reach the subject than reached it.
    NotCleared,
    /// This report cleared the subject: the fault is in this member's own path.
    Cleared,
}

/// The decision to accuse a subject.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Accuse {
    /// The failure report and its batching delay, unless this miss was already reported.
    pub(crate) report: Option<(Finding, Duration)>,
}

impl Prober {
    /// Returns whether it is the subject's turn for indirect probes and a repeated failure report, and
    /// records that.
    ///
    /// Missing subjects take turns, so that many cost no more than one. Their direct probes go on, and an
    /// answer retracts a report at once.
    pub(crate) fn escalate(&mut self, now: Moment, subject: MemberKey) -> bool {
        let interval = (REPORT_FRESH * self.others_missing(subject)).min(ESCALATION_INTERVAL_MAX);
        let Some(target) = self.targets.get_mut(&subject) else {
            return false;
        };
        let is_due = target
            .escalated_at
            .is_none_or(|at| now.since(at) >= interval);
        if is_due {
            target.escalated_at = Some(now);
        }
        is_due
    }

    /// Returns whether the subject's silence has been reported, or another peer has reached it since.
    pub(crate) fn is_explained(&self, subject: MemberKey) -> bool {
        self.has(subject, |target| {
            target.reported || target.vouched_at > target.first_unanswered
        })
    }

    /// Returns the number of other subjects whose answer is late or missing.
    fn others_missing(&self, subject: MemberKey) -> u32 {
        let others = self.targets.iter().filter(|(key, _)| **key != subject);
        others
            .map(|(_, target)| {
                u32::from(target.is_subject && (target.is_missing() || target.is_late()))
            })
            .sum()
    }

    /// Requests indirect probes from the subject's other observers and from aggregators. An ack
    /// that is only late causes no dials, because a handshake costs as much as a hundred probes.
    pub(crate) fn request_indirect_probes(
        &mut self,
        now: Moment,
        subject: MemberKey,
        links: &mut Links,
        table: &Table,
        rt: &mut Runtime,
    ) {
        let is_only_late = self.has(subject, Target::is_late);
        let mut others = table.live_observers_of(subject, self.me);
        for &aggregator in table.aggregators() {
            // Most aggregators would have to dial the subject.
            if !is_only_late && links.is_up(aggregator) && !others.contains(&aggregator) {
                others.push(aggregator);
            }
        }
        others
            .retain(|&key| key != self.me && key != subject && !self.has(key, Target::is_missing));
        let (mut linked, mut unlinked): (Vec<_>, Vec<_>) =
            others.into_iter().partition(|&key| links.is_up(key));
        unlinked.shuffle(&mut rt.rng);

        let dials = if is_only_late {
            0
        } else {
            ASK_LINKS_MIN.saturating_sub(linked.len())
        };
        // If it never answered, a policy may block most paths, and any one peer can vouch for it.
        let uses_all_helpers = |target: &Target| {
            !target.has_answered || (ASK_ALL_FROM..=ASK_ALL_MISSES).contains(&target.misses)
        };
        if let Some(target) = self
            .targets
            .get(&subject)
            .filter(|target| !uses_all_helpers(target))
        {
            linked.shuffle(&mut rt.rng);
            linked.sort_by_key(|&peer| !target.was_reached_by(peer));
            linked.truncate(ASK_LINKS_MIN);
            linked.retain(|&peer| !target.is_missed_by(peer, now));
        }
        for peer in unlinked.into_iter().take(dials) {
            if links.dial_paced(now, peer, self.health, table, rt) {
                self.deferred_requests
                    .entry(peer)
                    .or_default()
                    .insert(subject);
            }
        }
        let mut silent = Duration::ZERO;
        if let Some(target) = self.targets.get_mut(&subject) {
            silent = target.silent(now);
            target.pending_helpers = linked.iter().copied().collect();
            target.request_count = linked.len();
            target.reply_count = 0;
        }
        let wait = self.health.scale(PROBE_TIMEOUT) + ASK_GRACE + rt.timers.delay().patience();
        rt.timers.set(Timer::IndirectTimeout(subject), now + wait);
        for peer in linked {
            self.send_request(peer, subject, silent, rt);
        }
    }

    /// Sends the requests that waited for the link to this peer.
    pub(crate) fn send_deferred_requests(
        &mut self,
        now: Moment,
        peer: MemberKey,
        rt: &mut Runtime,
    ) {
        for subject in self.deferred_requests.remove(&peer).into_iter().flatten() {
            if let Some(target) = self.targets.get_mut(&subject)
                && (target.is_late() || target.is_missing())
            {
                target.pending_helpers.insert(peer);
                target.request_count += 1;
                let silent = target.silent(now);
                self.send_request(peer, subject, silent, rt);
            }
        }
    }

    /// Asks a peer to become an observer of this member.
    pub(crate) fn request_observer(&mut self, peer: MemberKey, rt: &mut Runtime) {
        self.seq = self.seq.wrapping_add(1);
        let request = ProbeRequest {
            seq: self.seq,
            subject: self.me,
            silent_ms: 0,
        };
        rt.send(peer, Frame::ProbeRequest(request));
    }

    /// Returns the peers that recently got an indirect probe request for an unresponsive subject.
    /// Their links are in use.
    pub(crate) fn helpers(&self) -> BTreeSet<MemberKey> {
        self.targets.values().flat_map(Target::helpers).collect()
    }

    /// Handles a peer's request for an indirect probe. Returns whether it waits for a probe;
    /// otherwise it has been answered.
    pub(crate) fn on_request(
        &mut self,
        now: Moment,
        from: MemberKey,
        request: &ProbeRequest,
        links: &Links,
        table: &Table,
        rt: &mut Runtime,
    ) -> bool {
        let subject = request.subject;
        let requester = Requester::Peer {
            to: from,
            seq: request.seq,
        };
        let isolated = self.is_isolated(now, table);
        if let Some(target) = self.targets.get_mut(&subject)
            && target.is_known_missing(now)
            && Duration::from_millis(request.silent_ms.into()) > MISSING_INTERVAL
        {
            // Both have missed the subject for a while, so another probe would add nothing.
            target.on_report(from, false, now);
            if !isolated {
                requester.reply(subject, ProbeOutcome::NotReached, rt);
                return false;
            }
        }
        let queued = !isolated
            && links.is_path_proven(subject, table)
            && self.enqueue(now, subject, requester, links, table, rt);
        if !queued {
            requester.reply(subject, ProbeOutcome::NoStatement, rt);
        }
        rt.stats.indirect_made += u64::from(queued);
        // The peer's miss corroborates a miss here, but only the peer can make it an accusation.
        if let Some(target) = self.targets.get_mut(&subject)
            && request.silent_ms > 0
        {
            target.requested_at = Some(now);
        }
        queued
    }

    /// Queues a requester for the outcome of the subject's next probe. Returns `false` at a limit.
    pub(crate) fn enqueue(
        &mut self,
        now: Moment,
        subject: MemberKey,
        requester: Requester,
        links: &Links,
        table: &Table,
        rt: &mut Runtime,
    ) -> bool {
        let room = self.is_target(subject) || self.targets.len() < ERRANDS_MAX;
        let queued = room
            && self
                .target_or_insert(now, subject, links, table)
                .enqueue(requester);
        rt.stats.dropped_busy += u64::from(!queued);
        queued
    }

    /// Handles the result of an indirect probe. Returns `None` if it changes nothing.
    pub(crate) fn on_report(
        &mut self,
        now: Moment,
        from: MemberKey,
        report: &ProbeReport,
        rt: &mut Runtime,
    ) -> Option<IndirectResult> {
        let target = self.targets.get_mut(&report.subject);
        let Some(target) = target.filter(|target| target.pending_helpers.contains(&from)) else {
            rt.stats.dropped_unasked += 1;
            return None;
        };
        target.pending_helpers.remove(&from);
        target.reply_count += 1;
        let was_cleared = target.is_cleared(now);
        match report.outcome {
            ProbeOutcome::NoStatement => return None,
            ProbeOutcome::Reached => {
                target.vouched_at = Some(now);
                target.on_report(from, true, now);
            }
            ProbeOutcome::NotReached => target.on_report(from, false, now),
        }
        if !target.is_cleared(now) {
            return Some(IndirectResult::NotCleared);
        }
        if was_cleared {
            return None;
        }
        if target.is_missing() {
            // Others reached the subject that this member missed.
            self.worsen_health();
        }
        Some(IndirectResult::Cleared)
    }

    /// Handles [`Timer::IndirectTimeout`]. If no peer replied, this member is probably hard to
    /// reach (Lifeguard's missed nacks).
    pub(crate) fn on_indirect_timeout(&mut self, subject: MemberKey) {
        let Some(target) = self.targets.get_mut(&subject) else {
            return;
        };
        target.pending_helpers.clear();
        if target.request_count > 1 && target.reply_count == 0 {
            self.worsen_health();
        }
    }

    /// Decides whether to accuse a subject.
    ///
    /// One miss is not enough: another observer must miss the subject too, or this member must miss
    /// it two to six times in a row, depending on its health. An observer that reached the subject
    /// clears it. A member that may itself be cut off accuses no one.
    pub(crate) fn accuse(
        &mut self,
        now: Moment,
        subject: MemberKey,
        suspicions: &Suspicions,
        table: &Table,
        rt: &mut Runtime,
    ) -> Option<Accuse> {
        let target = self.targets.get(&subject)?;
        let missing = target.is_subject && target.has_answered && target.is_missing();
        let first = target.first_unanswered.filter(|_| missing)?;
        let misses_needed = 2 + u32::from(self.health.score() / 2);
        let supported = target.is_corroborated(now) || target.misses >= misses_needed;
        if self.switches.indirect_probes && (!supported || target.is_cleared(now)) {
            return None;
        }
        // In a mesh of two, no other peer could have sent a packet.
        let can_detect_isolation = self.switches.local_health && table.mesh_size() > 2;
        let cut_off = self.received_at <= first + PROBE_TIMEOUT;
        if can_detect_isolation && (cut_off || self.misses_most_alone(now, suspicions)) {
            rt.stats.misses_withheld += 1;
            return None;
        }
        let target = self.targets.get_mut(&subject)?;
        // Until a peer last reached the subject, only this member's path had failed.
        let silent_since = target.vouched_at.map_or(first, |at| at.max(first));
        let finding = Finding::Missed {
            silent_ms: millis(now.since(silent_since)),
            indirect: target.missed_indirect,
        };
        let delay = if target.reported {
            CLAIM_AGAIN_BATCH
        } else {
            CLAIM_BATCH
        };
        // Each miss is reported once, however many observers confirm it.
        let is_new = !target.reported || target.reported_misses != target.misses;
        (target.reported, target.reported_misses) = (true, target.misses);
        Some(Accuse {
            report: is_new.then_some((finding, delay)),
        })
    }

    /// Returns the accused subjects, and lets their current misses be reported again.
    pub(crate) fn reset_reported(&mut self) -> Vec<MemberKey> {
        let accused = self
            .targets
            .iter_mut()
            .filter(|(_, target)| target.reported);
        accused
            .map(|(&subject, target)| {
                target.reported_misses = 0;
                subject
            })
            .collect()
    }

    fn send_request(
        &self,
        peer: MemberKey,
        subject: MemberKey,
        silent: Duration,
        rt: &mut Runtime,
    ) {
        rt.stats.indirect_asked += 1;
        let request = ProbeRequest {
            seq: self.seq,
            subject,
            silent_ms: millis(silent),
        };
        rt.send(peer, Frame::ProbeRequest(request));
    }

    /// Returns whether this member alone misses more than half of its subjects. Subjects that
    /// another observer misses too do not count, so a rack failure does not suppress its own
    /// reports.
    fn misses_most_alone(&self, now: Moment, suspicions: &Suspicions) -> bool {
        let targets = self.targets.iter();
        let proven = targets.filter(|(_, target)| target.is_subject && target.has_answered);
        let (mut subjects, mut alone) = (0, 0);
        for (&subject, target) in proven {
            subjects += 1;
            let shared = target.is_corroborated(now)
                || suspicions.has_other_accuser(subject, self.me, now, REPORT_FRESH);
            alone += usize::from(target.is_missing() && !shared);
        }
        alone * 2 > subjects
    }
}
