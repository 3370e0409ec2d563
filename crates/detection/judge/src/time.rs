//! The waits of a step, and questions about the time of an event that may never have happened.
//!
//! `Option`'s own order would answer them too, but would hide what `None` means for safety.

use std::time::Duration;

use swimlet_protocol::Moment;

/// The time of an event. Every question is answered with `false` if it never happened.
pub(crate) trait Happened: Copy + Into<Option<Moment>> {
    /// Whether it happened strictly after `time`.
    fn is_after(self, time: Moment) -> bool {
        self.into().is_some_and(|at| at > time)
    }

    /// Whether it happened at most `window` ago.
    fn is_within(self, now: Moment, window: Duration) -> bool {
        self.into().is_some_and(|at| now.since(at) <= window)
    }

    /// Whether it happened less than `age` ago.
    fn is_younger(self, now: Moment, age: Duration) -> bool {
        self.into().is_some_and(|at| now.since(at) < age)
    }

    /// Its time, or `time` if that is later or it never happened.
    fn at_least(self, time: Moment) -> Moment {
        self.into().map_or(time, |at| at.max(time))
    }
}

impl Happened for Option<Moment> {}

/// The time of the latest of these events; `None` if none has happened.
pub(crate) fn latest<const N: usize>(events: [Option<Moment>; N]) -> Option<Moment> {
    events.into_iter().flatten().max()
}

/// The waits of one [`crate::Step`]. They are the same at every node mark delay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The failure threshold: how long a node must be silent, measured from the earliest unanswered probe
    /// that two hosts confirm.
    pub threshold: Duration,
    /// The minimum time between the two Lease reads that a decision compares.
    pub lease_window: Duration,
    /// How long a leader waits after its election, a stall, an API outage or a loss of quorum. A whole
    /// detection fits into it: a probe period, the threshold and two rounds of verification.
    pub settling: Duration,
}
