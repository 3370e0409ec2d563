//! What a full queue drops first (ADR 49), and whom the drops concern.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use swimlet_protocol::{Frame, MemberKey, lock};

/// As many members as the largest mesh has. Only invented keys exceed it.
const CONCERNED_MAX: usize = 20_000;

/// The order in which the queues between the socket and the judge drop their items.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// Anti-entropy makes up for it.
    Maintenance,
    /// Its sender repeats it, so its loss only delays a mark.
    Evidence,
    /// It may be all that clears a node, so its loss restarts the evidence against that node.
    SignOfLife,
    /// A link or a member has come or gone. Its loss would leave the reader with a wrong state.
    StateChange,
}

impl Priority {
    pub(crate) fn of(frame: &Frame) -> Self {
        match frame {
            Frame::Gossip(_) => Self::Maintenance,
            Frame::Claims(claims) if claims.iter().all(|claim| claim.vouches_for().is_none()) => {
                Self::Evidence
            }
            Frame::Verify(_) | Frame::ProbeRequest(_) | Frame::ProofRequest | Frame::View(_) => {
                Self::Evidence
            }
            _ => Self::SignOfLife,
        }
    }

    /// The part of a queue of this `capacity` that is kept for higher priorities.
    #[must_use]
    pub const fn reserved(self, capacity: usize) -> usize {
        match self {
            Self::Maintenance => capacity / 2,
            Self::Evidence => capacity / 4,
            Self::SignOfLife => capacity / 8,
            Self::StateChange => 0,
        }
    }
}

/// The members whose signs of life a full queue has dropped. Evidence of their silence from before
/// that is void. Clones share the record.
#[derive(Clone, Debug, Default)]
pub struct DroppedSignsOfLife(Arc<Mutex<BTreeSet<MemberKey>>>);

impl DroppedSignsOfLife {
    /// Records that signs of life of these members were dropped.
    pub fn record(&self, members: impl IntoIterator<Item = MemberKey>) {
        let mut concerned = lock(&self.0);
        for member in members {
            if concerned.len() <= CONCERNED_MAX {
                concerned.insert(member);
            }
        }
    }

    /// Returns the members recorded since the last call. Returns `None` if there were over 20,000, and
    /// any member may then be concerned.
    #[must_use]
    pub fn take(&self) -> Option<BTreeSet<MemberKey>> {
        Some(std::mem::take(&mut *lock(&self.0))).filter(|all| all.len() <= CONCERNED_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invented_keys_cannot_hide_a_dropped_sign_of_life() {
        let dropped = DroppedSignsOfLife::default();
        dropped.record((0..2 * CONCERNED_MAX as u64).map(MemberKey));
        assert_eq!(lock(&dropped.0).len(), CONCERNED_MAX + 1);
        assert_eq!(dropped.take(), None);
        assert_eq!(dropped.take(), Some(BTreeSet::new()));
    }
}
