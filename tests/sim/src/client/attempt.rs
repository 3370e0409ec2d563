//! Connects the production write attempt to simulated API calls. The attempt makes every decision.

use swimlet_judge::{Mode, NodeSeen, ReadyStatus, WriteOutcome};
use swimlet_kube_logic::{Begun, Fault, Step, Stored, Unknown, WriteEnd, WriteNow};
use swimlet_protocol::Moment;

use crate::event::{Operation, Reply};
use crate::scheduler::LocalClock;

/// A write attempt between two of its calls.
pub(super) struct Attempt {
    begun: Begun,
    mode: Mode,
    step: Step<u64>,
}

/// What an attempt needs next.
pub(super) enum Next {
    Call(Box<Attempt>, Operation),
    Done(Box<Begun>, WriteEnd),
}

impl Attempt {
    pub(super) fn start(begun: Begun, mode: Mode, may_act: bool) -> Box<Self> {
        let step = Step::start(&begun.decision, may_act);
        Box::new(Self { begun, mode, step })
    }

    pub(super) fn next(self: Box<Self>, clock: LocalClock) -> Next {
        let decision = &self.begun.decision;
        let operation = match &self.step {
            Step::ReadNode(_) | Step::ReadBack(_) => Operation::GetNode(decision.node.clone()),
            Step::ReadLease(_) => Operation::GetLease(decision.node.clone()),
            Step::Patch(patch) => Operation::Patch {
                decision: Box::new(decision.clone()),
                version: patch.version,
                evidence_began: clock.global(decision.evidence.began),
            },
            Step::Done(end) => return Next::Done(Box::new(self.begun), end.clone()),
        };
        Next::Call(self, operation)
    }

    /// Passes the result of a call to the attempt.
    pub(super) fn answer(
        self,
        moment: Moment,
        may_act: bool,
        reply: Result<Reply, Fault>,
    ) -> Box<Self> {
        let now = WriteNow {
            moment,
            // The simulated API server sets the transition time itself.
            wall_us: 0,
            may_act,
            mode: self.mode,
        };
        let Self { begun, mode, step } = self;
        let step = match step {
            Step::ReadNode(step) => {
                let read = reply.and_then(|reply| match reply {
                    Reply::Node(Some((seen, version))) => Ok((*seen, Some(version))),
                    _ => Err(Fault::NotFound),
                });
                step.answer(&begun, now, read)
            }
            Step::ReadLease(step) => {
                let read = reply.and_then(|reply| match reply {
                    Reply::Lease(read) => Ok(read),
                    _ => Err(Fault::NotFound),
                });
                step.answer(&begun, now, read)
            }
            Step::Patch(step) => step.answer(reply.and_then(|reply| match reply {
                Reply::Patch(WriteOutcome::Written) => Ok(()),
                Reply::Patch(WriteOutcome::Gone) => Err(Fault::NotFound),
                _ => Err(Fault::Conflict),
            })),
            Step::ReadBack(step) => {
                let sent = step.condition.clone();
                let found = match &reply {
                    Ok(Reply::Node(Some((seen, _)))) => stored(seen, &sent),
                    _ => None,
                };
                step.answer(&begun, found)
            }
            done @ Step::Done(_) => done,
        };
        Box::new(Self { begun, mode, step })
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
