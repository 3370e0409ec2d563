//! Limits how often a node's power is read during node mark delays. Many BMCs log every request as a
//! login, so the readings of a node that stays on back off, also from one outage to the next.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use super::NODES_AT_ONCE;

/// The pause after an attempt. It doubles with each reading that gave no proof, up to the maximum.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_mins(5);
/// A node without an attempt for this long starts again with the shortest delay.
const FORGOTTEN_AFTER: Duration = Duration::from_mins(10);

/// How an attempt ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// A rule or an error ended it before any device was read.
    NotRead,
    /// The devices were read, and the delay continues.
    NoProof,
    /// The leader has accepted the proof.
    Reported,
}

/// One entry for each node with an attempt in the last [`FORGOTTEN_AFTER`].
#[derive(Default)]
pub(super) struct Attempts(HashMap<String, Backoff>);

struct Backoff {
    /// When the next attempt may begin; `None` while one runs.
    next_attempt: Option<Instant>,
    /// The pause after the next reading without proof.
    pause: Duration,
}

impl Attempts {
    /// Returns whether an attempt may begin now. If so, call [`Self::end`] after it.
    pub(super) fn begin(&mut self, name: &str, now: Instant) -> bool {
        let is_remembered = |due: Instant| now < due + FORGOTTEN_AFTER;
        self.0
            .retain(|_, backoff| backoff.next_attempt.is_none_or(is_remembered));
        let is_running = |backoff: &&Backoff| backoff.next_attempt.is_none();
        let running = self.0.values().filter(is_running).count();
        let backoff = self.0.entry(name.to_owned()).or_insert(Backoff {
            next_attempt: Some(now),
            pause: PAUSE_MIN,
        });
        running < NODES_AT_ONCE.into() && backoff.next_attempt.take_if(|due| *due <= now).is_some()
    }

    pub(super) fn end(&mut self, name: &str, now: Instant, outcome: Outcome) {
        let Some(backoff) = self.0.get_mut(name) else {
            return;
        };
        let (pause, next_pause) = match outcome {
            Outcome::NotRead => (PAUSE_MIN, backoff.pause),
            Outcome::NoProof => (backoff.pause, PAUSE_MAX.min(2 * backoff.pause)),
            Outcome::Reported => (PAUSE_MIN, PAUSE_MIN),
        };
        (backoff.next_attempt, backoff.pause) = (Some(now + pause), next_pause);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which a node that is delayed during `seconds` is read.
    fn readings(seconds: impl Iterator<Item = u64>, outcome: Outcome) -> Vec<u64> {
        let (mut attempts, start) = (Attempts::default(), Instant::now());
        let is_read = |second: &u64| {
            let now = start + Duration::from_secs(*second);
            let has_begun = attempts.begin("a", now);
            if has_begun {
                assert!(!attempts.begin("a", now), "one attempt at a time");
                attempts.end("a", now, outcome);
            }
            has_begun
        };
        seconds.filter(is_read).collect()
    }

    #[test]
    fn the_readings_of_a_flapping_node_back_off_until_it_has_been_quiet() {
        let flapping = (0..1_000).filter(|second| second % 60 < 15);
        let read = readings(flapping.chain(2_000..2_010), Outcome::NoProof);
        assert_eq!(read, [0, 5, 60, 120, 180, 300, 480, 780, 2_000, 2_005]);
        for outcome in [Outcome::NotRead, Outcome::Reported] {
            assert_eq!(readings(0..20, outcome), [0, 5, 10, 15]);
        }
    }

    #[test]
    fn the_number_of_concurrent_attempts_is_limited() {
        let (mut attempts, now) = (Attempts::default(), Instant::now());
        let begun = (0..100).filter(|index| attempts.begin(&index.to_string(), now));
        assert_eq!(begun.count(), usize::from(NODES_AT_ONCE));
    }
}
