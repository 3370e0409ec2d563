//! Why a Node's pods are marked, and whether a live read still shows that.

use std::sync::Arc;

use swimlet_judge::{Decision, Mode, NodeRef, NodeSeen, ReadyCondition, ReadyStatus};

use crate::staleness::overtaken;

/// One `Ready=Unknown` condition of one Node, or one decision to mark only its replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outage {
    /// The Node.
    pub node: NodeRef,
    /// Why its pods are marked.
    pub cause: Cause,
}

/// A condition's `lastTransitionTime` distinguishes one outage from the next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    OwnMark { transition: Option<i64> },
    OtherWriter { transition: Option<i64> },
    Decision(Arc<Decision>),
}

/// What a live read of the Node says about an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check<'a> {
    /// Pods may be patched for [`NODE_READ_AGE_MAX`](super::NODE_READ_AGE_MAX).
    Passed,
    /// They may, unless a live read shows that the Lease was renewed since this decision.
    ReadLease(&'a Decision),
    /// The pass is interrupted.
    Failed,
}

impl Outage {
    /// Returns the outage of a Node whose condition is Unknown.
    pub fn new(node: &NodeRef, ready: Option<&ReadyCondition>) -> Option<Self> {
        let ready = ready.filter(|ready| ready.status == ReadyStatus::Unknown)?;
        let transition = ready.transition;
        let cause = if ready.ours {
            Cause::OwnMark { transition }
        } else {
            Cause::OtherWriter { transition }
        };
        let node = node.clone();
        Some(Self { node, cause })
    }

    /// Checks a live read of the Node, whose labels give it `mode`. The watch may lag, so this
    /// precedes every patch. A decision gets the checks that would precede the Node's mark.
    #[must_use]
    pub fn check(&self, live: &NodeSeen, mode: Mode) -> Check<'_> {
        match &self.cause {
            _ if live.hold || mode != Mode::Enforce => Check::Failed,
            Cause::Decision(decision) if overtaken(live, decision).is_some() => Check::Failed,
            Cause::Decision(decision) if decision.evidence.lease.is_none() => Check::Passed,
            Cause::Decision(decision) => Check::ReadLease(decision),
            _ if Self::new(&live.node, live.ready.as_ref()).as_ref() == Some(self) => Check::Passed,
            _ => Check::Failed,
        }
    }

    /// Whether the Node has swimlet's own mark.
    #[must_use]
    pub const fn is_own_mark(&self) -> bool {
        matches!(self.cause, Cause::OwnMark { .. })
    }

    /// Returns whether it covers only replicas, because the Node must wait.
    #[must_use]
    pub const fn is_pods_only(&self) -> bool {
        matches!(self.cause, Cause::Decision(_))
    }
}
