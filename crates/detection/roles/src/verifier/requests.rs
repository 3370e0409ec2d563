//! Verification requests in progress: their probes, port checks and partial results.

use swimlet_protocol::{
    AgentAnswer, Answer, Bounded, MemberKey, Moment, PortAnswer, ProbeOutcome, Verify,
    VerifySubject,
};

use super::{CHECKS_MAX, CheckKind, Output, PORT_TIMEOUT, Subject, Verifier, WAIT_MAX};
use crate::baseline;

/// A request that is not answered yet.
#[derive(Clone, Debug)]
pub(super) struct Request {
    by: MemberKey,
    round: u32,
    answers: Vec<Answer>,
    /// The number of outstanding results: initially a probe and a port check per subject.
    open: usize,
}

/// A port check that is queued because too many are in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waiting {
    pub(super) asked: Moment,
    request: u64,
    index: usize,
    subject: VerifySubject,
}

impl Verifier {
    /// Starts a probe and queues a port check for every subject of the request.
    pub(super) fn on_request(&mut self, now: Moment, by: MemberKey, request: Verify) {
        if self.requests.len() >= self.requests_max {
            self.stats.requests_refused += 1;
            return;
        }
        let round = request.round;
        let subjects = request.subjects.into_vec();
        let untried = |(index, subject): (usize, &VerifySubject)| Answer {
            // A request has fewer than 256 subjects.
            index: u8::try_from(index).unwrap_or(u8::MAX),
            subject: subject.subject,
            agent: AgentAnswer::Untried,
            agent_reached_ms: None,
            port: PortAnswer::Untried,
            port_baseline: self.baseline.holds(now, subject.kubelet),
        };
        let entry = Request {
            by,
            round,
            answers: subjects.iter().enumerate().map(untried).collect(),
            open: 2 * subjects.len(),
        };
        let request = self.next;
        self.next += 1;
        self.requests.insert(request, entry);
        for (index, subject) in subjects.into_iter().enumerate() {
            let token = self.register(now, CheckKind::Agent { request, index });
            self.push_output(Output::ProbeAgent {
                token,
                subject: subject.subject,
            });
            self.waiting.push_back(Waiting {
                asked: now,
                request,
                index,
                subject,
            });
        }
        self.start_queued_checks(now);
        self.answer_if_complete(request);
    }

    /// Starts queued port checks up to [`CHECKS_MAX`], and skips those queued for [`WAIT_MAX`].
    pub(super) fn start_queued_checks(&mut self, now: Moment) {
        while let Some(&first) = self.waiting.front() {
            let Waiting {
                asked,
                request,
                index,
                subject,
            } = first;
            let waited = now.since(asked);
            if waited >= WAIT_MAX {
                self.waiting.pop_front();
                self.stats.checks_untried += 1;
                self.record_result(request, |_| {});
            } else if self.checks < CHECKS_MAX {
                self.waiting.pop_front();
                self.checks += 1;
                let port = subject.kubelet;
                let kind = CheckKind::Port {
                    request,
                    index,
                    port,
                };
                let token = self.register(now, kind);
                self.push_output(Output::CheckPort {
                    token,
                    port,
                    of: Subject::Agent(subject.subject),
                    limit: PORT_TIMEOUT.saturating_sub(waited),
                });
            } else {
                return;
            }
        }
    }

    pub(super) fn on_probe_result(
        &mut self,
        now: Moment,
        token: u64,
        outcome: ProbeOutcome,
        contact_before: Option<Moment>,
    ) {
        let Some(&super::PendingCheck {
            kind: CheckKind::Agent { request, index },
            at: asked,
        }) = self.pending.get(&token)
        else {
            // The probe has already timed out.
            return;
        };
        self.pending.remove(&token);
        let recent_contact = contact_before.filter(|at| now.since(*at) <= baseline::WINDOW);
        // The baseline window in milliseconds fits in 32 bits.
        let age = |at| u32::try_from(asked.since(at).as_millis()).unwrap_or(u32::MAX);
        let (agent, agent_reached_ms) = match outcome {
            ProbeOutcome::Reached => (AgentAnswer::Answers, Some(0)),
            ProbeOutcome::NotReached => (AgentAnswer::Silent, recent_contact.map(age)),
            ProbeOutcome::NoStatement => (AgentAnswer::Untried, None),
        };
        self.record_result(request, |answers| {
            answers[index].agent = agent;
            answers[index].agent_reached_ms = agent_reached_ms;
        });
    }

    /// Applies the result of one probe or port check, and answers the request if it was the last.
    pub(super) fn record_result(&mut self, request: u64, update: impl FnOnce(&mut [Answer])) {
        if let Some(entry) = self.requests.get_mut(&request) {
            update(&mut entry.answers);
            entry.open = entry.open.saturating_sub(1);
            self.answer_if_complete(request);
        }
    }

    fn answer_if_complete(&mut self, request: u64) {
        if self.requests.get(&request).is_none_or(|it| it.open > 0) {
            return;
        }
        if let Some(done) = self.requests.remove(&request) {
            self.push_output(Output::Answer {
                to: done.by,
                round: done.round,
                answers: Bounded::fill(&mut done.answers.into_iter()),
            });
        }
    }
}
