//! Which received frames are dropped first when the owner falls behind.

use swimlet_protocol::Frame;
use swimlet_protocol::frame::Finding;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Priority {
    /// Anti-entropy makes up for it.
    Gossip,
    /// Its loss only delays a mark.
    Evidence,
    /// It may be all that clears a node.
    SignOfLife,
}

impl Priority {
    pub(crate) fn of(frame: &Frame) -> Self {
        match frame {
            Frame::Gossip(_) => Self::Gossip,
            Frame::Claims(claims)
                if claims
                    .iter()
                    .all(|claim| claim.finding != Finding::Answered) =>
            {
                Self::Evidence
            }
            Frame::Verify(_) | Frame::ProbeRequest(_) | Frame::ProofRequest | Frame::View(_) => {
                Self::Evidence
            }
            _ => Self::SignOfLife,
        }
    }

    /// The part of a queue of this `capacity` that is kept for higher priorities and link events.
    pub(crate) const fn reserved(self, capacity: usize) -> usize {
        match self {
            Self::Gossip => capacity / 2,
            Self::Evidence => capacity / 4,
            Self::SignOfLife => capacity / 8,
        }
    }
}
