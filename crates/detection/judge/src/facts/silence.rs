//! The one measure of time that the rules have. A silence counts only while a sign of life could have arrived.
//!
//! Only `View::silence` makes a [`Silence`], and the facts have no clock. No silence includes a stall of this
//! process. Those that await the API server also exclude its outages.

use std::time::Duration;

use swimlet_protocol::Moment;

/// The part of a silence that counts as evidence. It lasts until now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Silence {
    began: Moment,
    now: Moment,
}

impl Silence {
    pub(crate) const fn between(began: Moment, now: Moment) -> Self {
        Self { began, now }
    }

    pub(crate) const fn began(self) -> Moment {
        self.began
    }

    pub(crate) fn length(self) -> Duration {
        self.now.since(self.began)
    }

    pub(crate) fn has_lasted(self, time: Duration) -> bool {
        self.length() >= time
    }

    /// The shorter of two silences: the time in which both count. A wait uses it if it needs both, such as a silent
    /// host and a leader that could ask its kubelet.
    pub(crate) fn intersection(self, other: Self) -> Self {
        let began = self.began.max(other.began);
        Self { began, ..self }
    }

    /// The longer of two silences: the time in which either counts. It dates a failure from the earlier of two signs,
    /// so that the later one does not restart a wait.
    pub(crate) fn union(self, other: Self) -> Self {
        let began = self.began.min(other.began);
        Self { began, ..self }
    }
}
