//! What an aggregator's role wants of its edge: reads of Leases, and writes.

use std::time::Duration;

use swimlet_cluster::Mode;
use swimlet_cluster::fault::Fault;
use swimlet_cluster::leases::{LEASE_READS_MAX, READS_AT_ONCE};
use swimlet_cluster::writer::machine::{End, Now, Step, Stored, Unknown};
use swimlet_cluster::writer::schedule::{Begun, Ended};
use swimlet_roles::aggregator::{Input, Output};
use swimlet_verdict::{
    Decision, Input as News, LeaseRead, NodeRef, NodeSeen, ReadyStatus, WriteOutcome,
};

use super::{Ask, CALL_TIMEOUT, Call, Reply};
use crate::process::Life;
use crate::record::{MemberId, What};
use crate::world::World;

/// A write attempt that waits for the response to a call.
#[derive(Clone, Debug)]
pub(super) struct Attempt {
    begun: Begun,
    step: Step<u64>,
}

// What the role wants.
impl World {
    pub(crate) fn of_aggregator(&mut self, member: MemberId, output: Output) {
        match output {
            Output::Member(input) => self.feed(member, input),
            Output::Decide(decision) => self.decide(member, *decision),
            Output::ReadLease(node) => self.ask_lease(member, node),
            Output::StepDown(reason) => {
                self.tell(What::StepsDown { member, reason });
                if let Some((now, edge)) = self.edge(member) {
                    edge.election.step_down(now);
                }
                self.edge_later(member, Duration::ZERO);
            }
            Output::Stand(stands) => {
                if let Some((now, edge)) = self.edge(member) {
                    edge.election.stand(now, stands);
                }
            }
            Output::Suspects(aggregators) => {
                if let Some((now, edge)) = self.edge(member) {
                    edge.election.suspect(now, aggregators);
                }
                self.edge_later(member, Duration::ZERO);
            }
            Output::RequestHeartbeat(request) => self.request_heartbeat(member, request),
            Output::Round { .. } => {}
            Output::Notice(notice) => self.tell(What::Noticed { by: member, notice }),
        }
    }

    fn ask_lease(&mut self, member: MemberId, node: NodeRef) {
        let Some((_, edge)) = self.edge(member) else {
            return;
        };
        if edge.reads.len() + edge.reading >= LEASE_READS_MAX {
            let read = LeaseRead::Failed;
            self.inform(member, Input::Edge(News::Lease { node, read }));
            return;
        }
        edge.reads.push_back(node);
        self.step_reads(member);
    }

    pub(super) fn step_reads(&mut self, member: MemberId) {
        loop {
            let Some((_, edge)) = self.edge(member) else {
                return;
            };
            if edge.reading >= READS_AT_ONCE {
                return;
            }
            let Some(node) = edge.reads.pop_front() else {
                return;
            };
            edge.reading += 1;
            self.call(member, Call::Lease(node.clone()), Ask::Lease(node));
        }
    }

    pub(super) fn lease_read(&mut self, member: MemberId, node: NodeRef, reply: Option<Reply>) {
        if let Some((_, edge)) = self.edge(member) {
            edge.reading -= 1;
        }
        let read = match reply {
            Some(Reply::Lease(read)) => read,
            _ => LeaseRead::Failed,
        };
        self.inform(member, Input::Edge(News::Lease { node, read }));
    }
}

// The writer: the product's schedule and write attempt, with simulated API calls.
impl World {
    fn decide(&mut self, member: MemberId, decision: Decision) {
        if let Some(node) = self.node_named(&decision.node.name) {
            self.trace.text(decision.verdict.as_str());
            self.tell(What::Decided {
                by: member,
                node,
                decision: Box::new(decision.clone()),
            });
        }
        let Some((now, edge)) = self.edge(member) else {
            return;
        };
        match edge.writer.put(now, decision) {
            Ok(()) => self.step_writer(member),
            Err(refused) => self.report(member, &refused, WriteOutcome::Failed),
        }
    }

    pub(super) fn step_writer(&mut self, member: MemberId) {
        let Some((now, edge)) = self.edge(member) else {
            return;
        };
        let may_act = edge.may_act(now);
        let due = edge.writer.due(now, may_act);
        let rests = edge.writer.rests_until();
        for begun in due.begin {
            let step = Step::start(&begun.decision, may_act);
            self.write_step(member, Attempt { begun, step });
        }
        for (decision, outcome) in due.back {
            self.report(member, &decision, outcome);
        }
        if let Some(until) = rests {
            self.edge_later(member, until.since(now));
        }
    }

    /// Passes the result of a call to the attempt. A missing reply is a timeout.
    pub(super) fn write_answered(
        &mut self,
        member: MemberId,
        attempt: Attempt,
        reply: Option<Reply>,
    ) {
        let Some((moment, edge)) = self.edge(member) else {
            return;
        };
        let now = Now {
            moment,
            // The simulated API server sets the transition time itself.
            wall_us: 0,
            may_act: edge.may_act(moment),
            mode: Mode::Enforce,
        };
        let Attempt { begun, step } = attempt;
        let timeout = Fault::Timeout(CALL_TIMEOUT);
        let step = match step {
            Step::ReadNode(step) => {
                let read = match reply {
                    Some(Reply::Get(Some((seen, version)))) => Ok((*seen, Some(version))),
                    Some(Reply::Get(None)) => Err(Fault::NotFound),
                    _ => Err(timeout),
                };
                step.answer(&begun, now, read)
            }
            Step::ReadLease(step) => match reply {
                Some(Reply::Lease(read)) => step.answer(&begun, now, Ok(read)),
                _ => step.answer(&begun, now, Err(timeout)),
            },
            Step::Patch(step) => step.answer(match reply {
                Some(Reply::Patch(WriteOutcome::Written)) => Ok(()),
                Some(Reply::Patch(WriteOutcome::Gone)) => Err(Fault::NotFound),
                Some(Reply::Patch(_)) => Err(Fault::Conflict),
                _ => Err(timeout),
            }),
            Step::ReadBack(step) => {
                let sent = step.condition.clone();
                let found = match &reply {
                    Some(Reply::Get(Some((seen, _)))) => stored(seen, &sent),
                    _ => None,
                };
                step.answer(&begun, found)
            }
            done @ Step::Done(_) => done,
        };
        self.write_step(member, Attempt { begun, step });
    }

    /// Makes the call that the attempt asks for, or reports its end.
    fn write_step(&mut self, member: MemberId, attempt: Attempt) {
        let decision = &attempt.begun.decision;
        let ask = match &attempt.step {
            Step::ReadNode(_) | Step::ReadBack(_) => Ask::Get(decision.node.clone()),
            Step::ReadLease(_) => Ask::Lease(decision.node.clone()),
            Step::Patch(patch) => {
                let evidence_began = |life: &mut Life| life.global(decision.evidence.began);
                let Some(began) = self.life_mut(member).map(evidence_began) else {
                    return;
                };
                Ask::Patch(Box::new(decision.clone()), patch.version, began)
            }
            Step::Done(end) => return self.write_ended(member, attempt.begun.decision, end),
        };
        self.call(member, Call::Write(Box::new(attempt)), ask);
    }

    fn write_ended(&mut self, member: MemberId, decision: Decision, end: &End) {
        let Some((now, edge)) = self.edge(member) else {
            return;
        };
        if let Ended::Tell(decision, outcome) = edge.writer.ended(now, decision, end.outcome()) {
            self.report(member, &decision, outcome);
        }
    }

    fn report(&mut self, member: MemberId, decision: &Decision, outcome: WriteOutcome) {
        if outcome != WriteOutcome::Written
            && let Some(node) = self.node_named(&decision.node.name)
        {
            self.tell(What::NotWritten {
                by: member,
                node,
                outcome,
            });
        }
        let written = News::Written {
            node: decision.node.clone(),
            episode: decision.episode,
            outcome,
        };
        self.inform(member, Input::Edge(written));
    }
}

/// Returns the Node's Ready condition. The simulated API server stores neither the message nor the
/// transition time of a patch, so both are taken from the patch that was `sent`.
fn stored<'a>(seen: &'a NodeSeen, sent: &'a Unknown) -> Option<Stored<'a>> {
    let ready = seen.ready.as_ref()?;
    Some(Stored {
        uid: seen.node.uid.as_str(),
        is_unknown: ready.status == ReadyStatus::Unknown,
        reason: &ready.reason,
        message: if ready.ours { &sent.message } else { "" },
        transition_us: Some(sent.transition_us),
    })
}
