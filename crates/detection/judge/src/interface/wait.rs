//! The waits for a kubelet's answer. `rules/waits.rs` says which one applies.

use std::time::Duration;

use crate::constants::{
    API_SERVER_LOST_FOR, BREAKER_WAIT, CUT_OFF_WAIT, FULL_WAIT, NO_WITNESS_WAIT,
    STALLED_WATCH_WAIT, WITNESS_WAIT,
};

/// How long a heartbeat request must stay unanswered until its kubelet counts as silent. The weaker
/// the other evidence is, the longer the wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// Witnesses find the host silent.
    Witness,
    /// Witnesses find the host silent, but its kubelet has echoed since they lost it.
    CutOff,
    /// Witnesses find the host silent, but a circuit breaker has tripped.
    Breaker,
    /// The host sends no packet, but too few peers can check it.
    NoWitness,
    /// There is no other evidence, or the shorter waits cannot be trusted.
    Full,
    /// Replaces [`Self::Full`] for an unreachable node just after an API server was lost. It also replaces the
    /// waits with witnesses if the node outlived that server.
    ApiLoss,
    /// Replaces all others if, in addition, an unreachable node has echoed.
    StalledWatch,
}

impl Wait {
    /// Returns the length of the wait. Each constant gives the reason for its value.
    #[must_use]
    pub const fn duration(self) -> Duration {
        match self {
            Self::Witness => WITNESS_WAIT,
            Self::CutOff => CUT_OFF_WAIT,
            Self::Breaker => BREAKER_WAIT,
            Self::NoWitness => NO_WITNESS_WAIT,
            Self::Full => FULL_WAIT,
            Self::ApiLoss => API_SERVER_LOST_FOR,
            Self::StalledWatch => STALLED_WATCH_WAIT,
        }
    }

    /// Returns the wait's name in messages.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Witness => "witness wait",
            Self::CutOff => "cut-off wait",
            Self::Breaker => "breaker wait",
            Self::NoWitness => "no-witness wait",
            Self::Full => "full wait",
            Self::ApiLoss => "API-loss wait",
            Self::StalledWatch => "deaf-watch wait",
        }
    }
}
