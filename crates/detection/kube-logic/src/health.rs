//! API server health, derived from the results of the election's calls.
//!
//! Like the election, it does no I/O, so a simulator can drive both.

use std::time::Duration;

use swimlet_judge::ApiHealth;
use swimlet_protocol::Moment;

/// Consecutive failures that count as an outage. A single one may be a connection closed by a load
/// balancer, a rolling restart or a lost packet, and an outage resets all of the judge's failure
/// timers.
const FAILURES_MIN: u32 = 2;
/// A single failure this long after the last response is an outage too. It is two of the election's
/// 2 s periods.
const UNANSWERED_MAX: Duration = Duration::from_secs(4);

/// Derives the API server's health, as sent in [`swimlet_judge::Input::Api`], from the results of
/// successive calls.
#[derive(Clone, Copy, Debug)]
pub struct CallHealth {
    health: ApiHealth,
    failures: u32,
    answered: Option<Moment>,
}

impl CallHealth {
    /// Creates a tracker that reports `Failing` until the first response.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            health: ApiHealth::Failing,
            failures: 0,
            answered: None,
        }
    }

    /// Records the result of a call that ended at `now`; a rejection counts as a response.
    ///
    /// It returns `Failing` after two consecutive failures, or after one that comes more than 4 s
    /// after the last response. It returns `Working` from the next response.
    pub fn note(&mut self, now: Moment, answered: bool) -> ApiHealth {
        if answered {
            self.failures = 0;
            self.answered = Some(now);
            self.health = ApiHealth::Working;
        } else {
            self.failures = self.failures.saturating_add(1);
            let long = self
                .answered
                .is_none_or(|at| now.since(at) > UNANSWERED_MAX);
            if self.failures >= FAILURES_MIN || long {
                self.health = ApiHealth::Failing;
            }
        }
        self.health
    }
}

impl Default for CallHealth {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Moment {
        Moment::ORIGIN + Duration::from_millis(ms)
    }

    #[test]
    fn two_failures_or_one_after_a_long_silence_are_an_outage() {
        let mut health = CallHealth::new();
        assert_eq!(
            health.note(at(0), false),
            ApiHealth::Failing,
            "never answered"
        );
        health.note(at(1_000), true);
        assert_eq!(health.note(at(5_000), false), ApiHealth::Working);
        assert_eq!(health.note(at(5_001), false), ApiHealth::Failing);
        assert_eq!(health.note(at(6_000), true), ApiHealth::Working);
        assert_eq!(health.note(at(10_001), false), ApiHealth::Failing);
        assert_eq!(health.note(at(10_002), false), ApiHealth::Failing);
        assert_eq!(health.note(at(10_003), true), ApiHealth::Working);
    }
}
