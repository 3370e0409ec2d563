//! Failure reports and self-reports, from agents to the aggregators.

mod outbox;

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_protocol::{Claim, Finding, MemberKey, MemberState, Moment, SelfReport};

use self::outbox::{Order, Outbox, Received};
use crate::api::Event;
use crate::constants::{
    CLAIM_AGE_MAX, CLAIM_BATCH, CLAIM_ORDER_SLACK, CLAIM_RETRY, RELAY_MAX, REPORT_BATCH,
};
use crate::links::Links;
use crate::local::Local;
use crate::runtime::Runtime;
use crate::stats::Stats;
use crate::suspicion::Accusation;
use crate::table::Table;
use crate::timers::{Timer, Timers};

/// Queues outgoing reports and, on aggregators, filters incoming ones.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    outbox: Outbox,
    /// The latest claim by subject and accuser. At most [`RELAY_MAX`].
    received: BTreeMap<(MemberKey, MemberKey), Received>,
    /// When each member last raised its incarnation, kept for the lifetime of a claim.
    refuted: BTreeMap<MemberKey, Moment>,
}

/// What an incoming claim means for the suspicion of its subject.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Evidence {
    /// The accuser reports a failed probe.
    Accusation(Accusation),
    /// The accuser reports that the subject answered.
    Retraction,
    /// A retraction that was received before. It is relayed again, in case the first was lost.
    RepeatedRetraction,
}

impl Reports {
    /// Fills in this part's gauges and counters.
    pub(crate) fn add_stats(&self, stats: &mut Stats) {
        stats.claims_queue = self.outbox.claims() as u64;
        stats.claims_dropped = self.outbox.claims_dropped();
        stats.reports_dropped = self.outbox.reports_dropped();
    }

    /// Queues a claim of this member's, to be sent within `delay`.
    pub(crate) fn push_claim(
        &mut self,
        now: Moment,
        claim: Claim,
        delay: Duration,
        timers: &mut Timers,
    ) {
        timers.set_at_latest(Timer::Reports, now + delay);
        self.outbox.claim(now, claim);
    }

    /// Queues this member's self-report. The caller then [sends](Self::send) it.
    pub(crate) fn push_self_report(&mut self, now: Moment, report: SelfReport) {
        self.outbox.report(now, report);
    }

    /// Queues an agent's claim for the other aggregators.
    pub(crate) fn relay_claim(&mut self, now: Moment, claim: Claim, timers: &mut Timers) {
        timers.set_at_latest(Timer::Reports, now + CLAIM_BATCH);
        self.outbox.relay(now, claim);
    }

    /// Queues an agent's self-report for the other aggregators.
    pub(crate) fn relay_self_report(
        &mut self,
        now: Moment,
        report: SelfReport,
        timers: &mut Timers,
    ) {
        self.outbox.relay_report(now, report);
        timers.set_at_latest(Timer::Reports, now + REPORT_BATCH);
    }

    /// Schedules the reports that were waiting for a link to an aggregator.
    pub(crate) fn on_aggregator_linked(&self, now: Moment, timers: &mut Timers) {
        if !self.outbox.is_empty() {
            timers.set_at_latest(Timer::Reports, now + CLAIM_BATCH);
        }
    }

    /// Sends the queued reports. An agent sends its claims to every linked aggregator, and its
    /// self-report only to its `home`. An aggregator sends both to all other aggregators.
    pub(crate) fn send(
        &mut self,
        now: Moment,
        home: Option<MemberKey>,
        local: &Local,
        links: &Links,
        table: &Table,
        rt: &mut Runtime,
    ) {
        self.outbox.expire(now);
        self.outbox.repeat(now);
        if let Some(next) = self.outbox.next_repeat() {
            rt.timers.set_at_latest(Timer::Reports, next);
        }
        if self.outbox.is_empty() {
            return;
        }
        let targets = links.aggregators(table);
        let home = home.filter(|home| targets.contains(home));
        let Some(first) = home.or_else(|| targets.first().copied()) else {
            rt.timers.set_at_latest(Timer::Reports, now + CLAIM_RETRY);
            return;
        };
        let (claims, count) = self.outbox.take_claims(now);
        let reports = self.outbox.take_reports(now);
        rt.stats.claims_sent += (count * targets.len()) as u64;
        let report_targets = if local.is_aggregator() {
            &targets[..]
        } else {
            &[first]
        };
        for (peers, frames) in [(&targets[..], claims), (report_targets, reports)] {
            for &to in peers {
                for frame in &frames {
                    rt.send(to, frame.clone());
                }
            }
        }
    }

    /// Checks an incoming claim, and passes a new one to the judge. Returns `None` if it is
    /// dropped.
    pub(crate) fn accept_claim(
        &mut self,
        now: Moment,
        claim: &Claim,
        table: &Table,
        rt: &mut Runtime,
    ) -> Option<Evidence> {
        let member = table.member_in_generation(claim.subject, claim.generation, &mut rt.stats)?;
        let received = Received::new(now, claim);
        let key = (claim.subject, claim.accuser);
        let previous = self.received.get(&key);
        let order = previous.map_or(Order::New, |previous| previous.order(&received));
        let missed = claim.finding != Finding::Answered;
        let alive_at = member
            .last_contact
            .max(self.refuted.get(&claim.subject).copied());
        let refuted = alive_at.is_some_and(|at| received.observed_at() <= at + CLAIM_ORDER_SLACK);
        if is_expired(claim.age_ms) || order != Order::New || (missed && refuted) {
            rt.stats.dropped_stale += 1;
            return (order == Order::Repeated && !missed).then_some(Evidence::RepeatedRetraction);
        }
        if previous.is_none() && self.received.len() >= RELAY_MAX {
            rt.stats.dropped_busy += 1;
        } else {
            self.received.insert(key, received);
        }
        rt.event(Event::Claim(claim.clone()));
        Some(match claim.finding {
            Finding::Missed { .. } => Evidence::Accusation(Accusation {
                state: MemberState::Suspect,
                incarnation: member.incarnation,
                made_at: received.observed_at(),
            }),
            Finding::Answered => Evidence::Retraction,
        })
    }

    /// Records that a member's incarnation was raised. Claims name no incarnation, so only their
    /// age shows whether the refutation overrides them.
    pub(crate) fn on_refutation(&mut self, now: Moment, subject: MemberKey, local: &Local) {
        if local.is_aggregator() {
            self.refuted.insert(subject, now);
        }
    }

    pub(crate) fn expire(&mut self, now: Moment) {
        self.outbox.expire(now);
        let fresh = |at: Moment| now.since(at) <= CLAIM_AGE_MAX + CLAIM_ORDER_SLACK;
        self.received.retain(|_, claim| fresh(claim.observed_at()));
        self.refuted.retain(|_, &mut at| fresh(at));
    }
}

/// Checks an incoming self-report, and passes a valid one to the judge. Returns whether it did.
pub(crate) fn accept_self_report(report: &SelfReport, table: &Table, rt: &mut Runtime) -> bool {
    if !table.check_generation(report.node, report.generation, &mut rt.stats) {
        return false;
    }
    if is_expired(report.age_ms) {
        rt.stats.dropped_stale += 1;
        return false;
    }
    rt.event(Event::Report(report.clone()));
    true
}

fn is_expired(age_ms: u32) -> bool {
    Duration::from_millis(age_ms.into()) > CLAIM_AGE_MAX
}
