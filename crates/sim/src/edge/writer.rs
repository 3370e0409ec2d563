//! What an aggregator's role wants of its edge: reads of Leases, and writes.

use std::time::Duration;

use swimlet_cluster::fault::Fault;
use swimlet_cluster::leases::{LEASE_READS_MAX, READS_AT_ONCE};
use swimlet_cluster::writer::schedule::{Begun, Ended};
use swimlet_cluster::writer::{overtaken, renewed};
use swimlet_roles::aggregator::{Input, Output};
use swimlet_verdict::{
    Decision, Input as News, LeaseRead, NodeRef, NodeSeen, ReadyCondition, WriteOutcome,
};

use super::{Ask, CALL_TIMEOUT, Call, Reply, Step};
use crate::process::Life;
use crate::record::{MemberId, What};
use crate::world::World;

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

// The writer: the product's schedule and rules, with the calls between them modelled.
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
        let due = edge.writer.due(now, edge.may_act(now));
        let rests = edge.writer.rests_until();
        for begun in due.begin {
            let node = begun.decision.node.clone();
            self.call(
                member,
                Call::Write(Box::new(begun), Step::Node),
                Ask::Get(node),
            );
        }
        for (decision, outcome) in due.back {
            self.report(member, &decision, outcome);
        }
        if let Some(until) = rests {
            self.edge_later(member, until.since(now));
        }
    }

    /// An attempt goes on with the answer that it waited for, or without one: the order of the
    /// product's.
    pub(super) fn write_on(
        &mut self,
        member: MemberId,
        begun: Box<Begun>,
        step: Step,
        reply: Option<Reply>,
    ) {
        let decision = &begun.decision;
        let node = decision.node.clone();
        let result = match (step, reply) {
            (Step::Node, Some(Reply::Get(None))) => Ok(WriteOutcome::Gone),
            (Step::Node, Some(Reply::Get(Some((fresh, version))))) => {
                match overtaken(&fresh, decision) {
                    Some(outcome) => Ok(outcome),
                    None if decision.evidence.lease.is_some() => {
                        let next = Call::Write(begun, Step::Lease { version });
                        return self.call(member, next, Ask::Lease(node));
                    }
                    None => return self.patch(member, begun, version),
                }
            }
            (Step::Lease { .. }, Some(Reply::Lease(lease))) if renewed(&lease, decision) => {
                Ok(WriteOutcome::Superseded)
            }
            (Step::Lease { version }, Some(Reply::Lease(_))) => {
                return self.patch(member, begun, version);
            }
            (Step::Patch, Some(Reply::Patch(outcome))) => Ok(outcome),
            (Step::Patch, _) => {
                return self.call(member, Call::Write(begun, Step::Stands), Ask::Get(node));
            }
            (Step::Stands, Some(Reply::Get(Some((seen, _))))) if stands(&seen, decision) => {
                Ok(WriteOutcome::Written)
            }
            _ => Err(Fault::Timeout(CALL_TIMEOUT)),
        };
        self.write_ended(member, *begun, result);
    }

    /// Everything speaks for the write, as far as it was read.
    fn patch(&mut self, member: MemberId, begun: Box<Begun>, version: u64) {
        let evidence_began = |life: &mut Life| life.global(begun.decision.evidence.began);
        let Some(began) = self.life_mut(member).map(evidence_began) else {
            return;
        };
        let Some((now, edge)) = self.edge(member) else {
            return;
        };
        if begun.is_void(now) {
            self.write_ended(member, *begun, Ok(WriteOutcome::Superseded));
        } else if edge.may_act(now) {
            let ask = Ask::Patch(Box::new(begun.decision.clone()), version, began);
            self.call(member, Call::Write(begun, Step::Patch), ask);
        } else {
            self.write_ended(member, *begun, Ok(WriteOutcome::Failed));
        }
    }

    fn write_ended(&mut self, member: MemberId, begun: Begun, result: Result<WriteOutcome, Fault>) {
        let Some((now, edge)) = self.edge(member) else {
            return;
        };
        let result = result.as_ref().copied();
        if let Ended::Tell(decision, outcome) = edge.writer.ended(now, begun.decision, result) {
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

/// Whether what was to be written is there.
fn stands(seen: &NodeSeen, decision: &Decision) -> bool {
    let ours = |ready: &ReadyCondition| {
        ready.ours && Some(ready.reason.as_str()) == decision.verdict.reason()
    };
    seen.node == decision.node && seen.ready.as_ref().is_some_and(ours)
}
