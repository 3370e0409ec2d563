//! Reports failures to the aggregators, and handles such reports on an aggregator.

use std::time::Duration;

use swimlet_protocol::{Claim, Finding, MemberKey, MemberState, Moment, SelfReport};

use super::Mesh;
use crate::api::Event;
use crate::constants::{DIALS_TRIED_MIN, NEVER_REACHED_AFTER, VOUCH_GRACE};
use crate::dissemination::send_to;
use crate::reports::{Evidence, accept_self_report};
use crate::timers::millis;

impl Mesh {
    /// Reports and suspects a subject, if the prober has enough evidence against it.
    pub(super) fn accuse(&mut self, now: Moment, subject: MemberKey) {
        let (table, rt) = (&self.table, &mut self.rt);
        let Some(accuse) = self
            .prober
            .accuse(now, subject, &self.suspicions, table, rt)
        else {
            return;
        };
        if let Some((finding, delay)) = accuse.report {
            self.report(now, subject, finding, delay);
        }
        self.suspect(now, self.key(), subject);
    }

    /// Suspects subjects that have never answered this member, so that no dead member stays in the
    /// tables. The aggregators' tables learn of it, but their judges do not.
    pub(super) fn accuse_unreached(&mut self, now: Moment) {
        for unreached in self.prober.take_unreached(now) {
            let subject = unreached.subject;
            // A member that is short of CPU postpones its dials.
            let was_tried =
                self.links.is_up(subject) || self.links.failures(subject) >= DIALS_TRIED_MIN;
            if !was_tried {
                continue;
            }
            // A path that never worked proves nothing against a member that answers others.
            if !unreached.has_pending_requests {
                self.request_indirect_probes(now, subject);
            }
            if unreached.unvouched_for >= NEVER_REACHED_AFTER + VOUCH_GRACE
                && let Some(update) = self.state_update(subject, MemberState::Suspect, self.key())
            {
                send_to(
                    &self.links.aggregators(&self.table),
                    vec![update],
                    &mut self.rt,
                );
                self.suspect(now, self.key(), subject);
            }
        }
    }

    /// Sends a finding about a subject to the aggregators within `delay`.
    pub(super) fn report(
        &mut self,
        now: Moment,
        subject: MemberKey,
        finding: Finding,
        delay: Duration,
    ) {
        let Some((generation, ..)) = self.table.version_and_state(subject) else {
            return;
        };
        let claim = Claim {
            accuser: self.key(),
            subject,
            generation,
            finding,
            age_ms: 0,
            health: self.health(),
        };
        if self.local.is_aggregator() {
            self.rt.event(Event::Claim(claim.clone()));
        }
        self.reports
            .push_claim(now, claim, delay, &mut self.rt.timers);
    }

    pub(super) fn send_reports(&mut self, now: Moment) {
        let home = self.home.get();
        self.reports.send(
            now,
            home,
            &self.local,
            &self.links,
            &self.table,
            &mut self.rt,
        );
    }

    pub(super) fn send_self_report(&mut self, now: Moment, mut report: SelfReport) {
        report.node = self.key();
        report.generation = self.local.generation();
        if self.local.is_aggregator() {
            self.rt.event(Event::Report(report.clone()));
        }
        self.reports.push_self_report(now, report);
        self.send_reports(now);
        // An early keepalive shares this packet, and its answer shares QUIC's acknowledgement.
        if let Some(home) = self.home.get()
            && self.links.is_up(home)
            && self.prober.is_keepalive(home)
        {
            self.probe(now, home, false);
        }
    }

    /// Handles claims from their accuser, or relayed by an aggregator.
    pub(super) fn on_claims(&mut self, now: Moment, from: MemberKey, claims: Vec<Claim>) {
        let (relayed, queued_ms) = (self.is_aggregator(from), self.queued_ms(now));
        let mut already_down = Vec::new();
        for mut claim in claims {
            if !self.local.is_aggregator() || (claim.accuser != from && !relayed) {
                self.rt.stats.dropped_role += 1;
                continue;
            }
            claim.age_ms = claim.age_ms.saturating_add(queued_ms);
            match self
                .reports
                .accept_claim(now, &claim, &self.table, &mut self.rt)
            {
                Some(Evidence::Accusation(accusation)) => {
                    self.on_accusation(now, claim.accuser, claim.subject, accusation);
                    if !relayed && self.table.state(claim.subject) == Some(MemberState::Down) {
                        already_down.extend(self.state_update(
                            claim.subject,
                            MemberState::Down,
                            self.key(),
                        ));
                    }
                }
                Some(Evidence::Retraction) => {
                    self.suspicions.retract(claim.accuser, claim.subject);
                    self.evaluate(now, claim.subject);
                }
                Some(Evidence::RepeatedRetraction) => {}
                None => continue,
            }
            if !relayed {
                self.reports.relay_claim(now, claim, &mut self.rt.timers);
            }
        }
        // An observer goes on probing and reporting until it knows, and a broadcast may take a while.
        send_to(&[from], already_down, &mut self.rt);
    }

    /// Handles self-reports from their agent, or relayed by an aggregator.
    pub(super) fn on_self_reports(
        &mut self,
        now: Moment,
        from: MemberKey,
        reports: Vec<SelfReport>,
    ) {
        let (relayed, queued_ms) = (self.is_aggregator(from), self.queued_ms(now));
        for mut report in reports {
            if !self.local.is_aggregator() || (report.node != from && !relayed) {
                self.rt.stats.dropped_role += 1;
                continue;
            }
            report.age_ms = report.age_ms.saturating_add(queued_ms);
            if accept_self_report(&report, &self.table, &mut self.rt) && !relayed {
                self.reports
                    .relay_self_report(now, report, &mut self.rt.timers);
            }
        }
    }

    /// Returns how long a frame may have waited in the socket during a process pause.
    fn queued_ms(&self, now: Moment) -> u32 {
        self.rt.timers.pause(now).map_or(0, millis)
    }
}
