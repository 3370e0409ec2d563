//! Questions about the time of an event that may never have happened.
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
