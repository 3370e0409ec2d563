//! Sends and answers probes, and acts on what the prober finds.

use std::net::SocketAddr;

use swimlet_protocol::{
    Ack, Finding, Frame, MemberKey, MemberState, Moment, Probe, ProbeOutcome, ProbeReport,
    ProbeRequest, Role,
};

use super::Mesh;
use crate::api::Event;
use crate::constants::{CLAIM_BATCH, HOME_MISSES_MAX, PIGGYBACK_BYTES, REACHED_GRACE};
use crate::prober::{IndirectResult, Miss, Requester, Timeout};
use crate::timers::Timer;

impl Mesh {
    /// Probes a target, unless a probe is already open.
    pub(super) fn probe(&mut self, now: Moment, peer: MemberKey, indirect: bool) {
        let (links, rt) = (&mut self.links, &mut self.rt);
        if self
            .prober
            .begin_probe(now, peer, indirect, links, &self.table, rt)
        {
            self.send_probe(now, peer);
        }
    }

    pub(super) fn send_probe(&mut self, now: Moment, peer: MemberKey) {
        let Some((generation, _, state)) = self.table.version_and_state(peer) else {
            return;
        };
        let probe = Probe {
            seq: self.prober.on_probe_sent(now, peer, &mut self.rt),
            target: generation,
            held: state,
            digest: self.local.digest(&self.table),
            news: self.updates_for(peer, PIGGYBACK_BYTES),
        };
        self.rt.send(peer, Frame::Probe(probe));
    }

    pub(super) fn on_probe_timeout(&mut self, now: Moment, peer: MemberKey) {
        match self.prober.on_timeout(now, peer, &self.table, &mut self.rt) {
            Some(Timeout::Late { request_indirect }) => {
                self.send_probe(now, peer);
                if request_indirect {
                    self.request_indirect_probes(now, peer);
                }
                if self.is_aggregator(peer) {
                    self.probe_colocated_agent(now, peer);
                }
            }
            Some(Timeout::NeverAnswered { repeatedly: true }) => {
                self.home.on_failure(now, peer, &mut self.rt.timers);
            }
            Some(Timeout::Missed(miss)) => self.on_miss(now, peer, miss),
            Some(Timeout::NeverAnswered { repeatedly: false }) | None => {}
        }
    }

    /// Probes the agent on a silent aggregator's host, if it is a subject.
    ///
    /// In a small cluster that aggregator is one of the agent's few observers. Its turn is lost
    /// when the host fails, which would leave the agent unprobed for seconds.
    fn probe_colocated_agent(&mut self, now: Moment, aggregator: MemberKey) {
        let Some(host) = self.table.record(aggregator) else {
            return;
        };
        let is_on_host =
            |address: &SocketAddr| host.addresses.iter().any(|it| it.ip() == address.ip());
        let agent = self.prober.subjects().find(|&key| {
            let record = self.table.record(key);
            record.is_some_and(|it| it.role == Role::Agent && it.addresses.iter().any(is_on_host))
        });
        if let Some(agent) = agent {
            self.probe(now, agent, false);
        }
    }

    fn on_miss(&mut self, now: Moment, subject: MemberKey, miss: Miss) {
        if miss.in_row >= HOME_MISSES_MAX {
            self.home.on_failure(now, subject, &mut self.rt.timers);
            self.try_hint(now, subject);
        }
        if !miss.is_subject {
            return;
        }
        self.rt.event(Event::Missed {
            subject,
            silent: miss.silent,
            in_row: miss.in_row,
        });
        if miss.request_indirect {
            if self.prober.escalate(now, subject) {
                self.request_indirect_probes(now, subject);
            } else if self.prober.is_explained(subject) {
                return;
            }
        }
        if miss.others_reached {
            self.prober.worsen_health();
        }
        // An observer that reaches the subject replies within this time.
        self.rt.timers.set(
            Timer::Accuse(subject),
            now + REACHED_GRACE + self.rt.timers.delay().patience(),
        );
    }

    pub(super) fn on_probe(&mut self, now: Moment, from: MemberKey, probe: Probe) {
        let retry = self.recruiter.on_probe(now, from);
        if probe.target != self.local.generation() {
            self.reintroduce(from);
        }
        let turn = self
            .prober
            .take_turn(now, from, retry, &self.table, &mut self.rt.timers);
        let ack = Ack {
            seq: probe.seq,
            generation: self.local.generation(),
            incarnation: self.local.incarnation(),
            next_slot_ms: u16::try_from((turn - now).as_millis()).unwrap_or(u16::MAX),
            digest: self.local.digest(&self.table),
            news: self.updates_for(from, PIGGYBACK_BYTES),
        };
        self.rt.send(from, Frame::Ack(ack));

        if self.table.state(from) == Some(MemberState::Suspect) && !self.prober.is_target(from) {
            // Its ack ends the suspicion. A refutation would have to reach the whole mesh.
            self.recheck(now, from);
        }
        self.on_updates(now, from, probe.news);
        self.compare_digest(now, from, probe.digest);
    }

    /// Handles an answer, which proves that the peer is alive whatever others report.
    pub(super) fn on_ack(&mut self, now: Moment, from: MemberKey, ack: Ack) {
        if !self.prober.expects(from, ack.seq) {
            self.rt.stats.dropped_unasked += 1;
            return;
        }
        if !self.apply_own_generation(now, from, ack.generation, ack.incarnation) {
            return;
        }
        self.table.record_contact(from, now);
        self.home.on_answer(from);
        let mutual = self.neighbors.observers().contains(&from);
        if let Some(retract) =
            self.prober
                .on_ack(now, from, &ack, mutual, &self.table, &mut self.rt)
        {
            self.clear_suspicion(now, from);
            if retract {
                self.report(now, from, Finding::Answered, CLAIM_BATCH);
            }
        }
        self.on_updates(now, from, ack.news);
        self.compare_digest(now, from, ack.digest);
    }

    /// Handles [`Input::ProbeNow`](crate::Input::ProbeNow).
    pub(super) fn verify(&mut self, now: Moment, subject: MemberKey, token: u64) {
        let requester = Requester::Verifier { token };
        let (table, rt) = (&self.table, &mut self.rt);
        if table.contains(subject)
            && self
                .prober
                .enqueue(now, subject, requester, &self.links, table, rt)
        {
            self.probe(now, subject, true);
        } else {
            requester.reply(subject, ProbeOutcome::NoStatement, rt);
        }
    }

    pub(super) fn request_indirect_probes(&mut self, now: Moment, subject: MemberKey) {
        self.prober.request_indirect_probes(
            now,
            subject,
            &mut self.links,
            &self.table,
            &mut self.rt,
        );
    }

    pub(super) fn on_probe_request(
        &mut self,
        now: Moment,
        from: MemberKey,
        request: &ProbeRequest,
    ) {
        let subject = request.subject;
        let requester = Requester::Peer {
            to: from,
            seq: request.seq,
        };
        let (table, rt) = (&self.table, &mut self.rt);
        if subject == self.local.key() {
            requester.reply(subject, ProbeOutcome::Reached, rt);
        } else if !table.contains(subject) {
            rt.stats.dropped_unknown += 1;
            requester.reply(subject, ProbeOutcome::NoStatement, rt);
        } else if subject == from {
            self.neighbors.volunteer(now, from, rt);
        } else if self
            .prober
            .on_request(now, from, request, &self.links, table, rt)
        {
            self.probe(now, subject, true);
        } else if self.local.is_aggregator() && request.silent_ms == 0 {
            // The subject never answered this observer, and may have no path to any of them. With a
            // link, this aggregator can vouch for it when the observer asks again.
            let health = self.prober.health();
            self.links.dial_paced(now, subject, health, table, rt);
        }
    }

    pub(super) fn on_probe_report(&mut self, now: Moment, from: MemberKey, report: &ProbeReport) {
        let subject = report.subject;
        match self.prober.on_report(now, from, report, &mut self.rt) {
            Some(IndirectResult::NotCleared) => {
                if report.outcome == ProbeOutcome::NotReached {
                    self.suspect(now, from, subject);
                }
                self.accuse(now, subject);
            }
            Some(IndirectResult::Cleared) => {
                self.suspicions.retract_misses(subject);
                self.evaluate(now, subject);
            }
            None => {}
        }
    }
}
