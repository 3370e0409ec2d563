//! Decides when proof ends a node mark delay: only if the fence would release the node at once if it
//! were marked. Every rule of a release therefore applies. Nothing here sends a command or is stored.

use super::{Action, Proof, Step, begin_episode, decide};
use crate::{Facts, Fence, Phase, Ready, Reason};

/// What the caller does next about a node whose mark is delayed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Early {
    /// Nothing. A later attempt begins with a new [`Preview`].
    Wait,
    /// Read the power state from every method, and then the other facts again.
    ReadPower,
    /// Report to the leading aggregator that this method has proven the machine off.
    Report(String),
}

/// The fence that would open if the Node were marked now. It is never stored.
#[derive(Clone, Debug)]
pub struct Preview(Fence);

impl Preview {
    /// Returns `None` if no fence would open, or if the `stored` one has not ended.
    #[must_use]
    pub fn begin(stored: Option<&Fence>, facts: &Facts) -> Option<Self> {
        if stored.is_some_and(|fence| !fence.phase.has_ended()) {
            return None;
        }
        match begin_episode(stored, &as_if_marked(facts)) {
            Action::Save(fence) if fence.repair.is_none() => Some(Self(fence)),
            _ => None,
        }
    }

    /// Returns the fence, for [`Memory::assess`](crate::Memory::assess).
    #[must_use]
    pub const fn fence(&self) -> &Fence {
        &self.0
    }

    /// Returns the next step.
    #[must_use]
    pub fn decide(&self, facts: &Facts) -> Early {
        if !facts.policy.as_ref().is_ok_and(|policy| policy.enforce) {
            return Early::Wait;
        }
        let mut facts = as_if_marked(facts);
        // The stored record belongs to an earlier fence.
        facts.circumstances.record.planned = facts.circumstances.is_planned(None, &self.0);
        let next_action = |fence: &Fence| decide(Some(fence), &facts);
        let admitted = match next_action(&self.0) {
            Action::ReadPower => return Early::ReadPower,
            Action::Save(fence) if fence.phase == Phase::Admitted => fence,
            _ => return Early::Wait,
        };
        match next_action(&admitted) {
            Action::Save(Fence {
                phase: Phase::Releasing,
                method: Some(method),
                ..
            }) => Early::Report(method),
            _ => Early::Wait,
        }
    }
}

/// An operator's commands name a stored episode, so they do not apply to a preview.
fn as_if_marked(facts: &Facts) -> Facts {
    let mut facts = facts.clone();
    facts.node.ready = Ready::Marked;
    (facts.confirmed_off, facts.unfence) = (None, None);
    facts
}

/// Returns whether a stored repair has proof that the machine is off, and waits only for the mark.
#[must_use]
pub fn awaits_mark(fence: &Fence, facts: &Facts) -> bool {
    let step = Step { fence, facts };
    fence.reason == Reason::AwaitingSilence
        && step.check_blockers().is_ok_and(|policy| policy.enforce)
        && matches!(step.proof(), Proof::Off(method) if method != crate::OPERATOR)
}
