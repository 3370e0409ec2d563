//! Detects a flapping path to the API server.
//!
//! Each outage restarts the judge's waits. A leader that loses the API server every half minute keeps its
//! Lease, but never gets to the end of a grace period.

use std::time::Duration;

use swimlet_judge::ApiHealth;
use swimlet_protocol::Moment;

use crate::health::CallHealth;

/// Three outages within this time are flapping. The loss of one API server can cause two.
const FLAPS_WITHIN: Duration = Duration::from_secs(120);

#[derive(Debug, Default)]
pub(super) struct Outages {
    calls: CallHealth,
    /// `None` until a call has been answered.
    health: Option<ApiHealth>,
    /// When the last two outages ended, oldest first.
    ended_at: [Option<Moment>; 2],
}

impl Outages {
    /// Records the result of a call. Returns whether it ends the third recent outage, which resets the count.
    pub(super) fn ends_flap(&mut self, now: Moment, is_answered: bool) -> bool {
        let (before, health) = (self.health, self.calls.note(now, is_answered));
        self.health = (is_answered || before.is_some()).then_some(health);
        if before != Some(ApiHealth::Failing) || !is_answered {
            return false;
        }
        let [oldest, latest] = self.ended_at;
        let flaps = oldest.is_some_and(|at| now.since(at) < FLAPS_WITHIN);
        self.ended_at = if flaps {
            [None; 2]
        } else {
            [latest, Some(now)]
        };
        flaps
    }
}
