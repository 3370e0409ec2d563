//! Rate-limits the log lines that remote peers can trigger.

use std::time::Duration;

use swimlet_protocol::{Moment, RateLimiter};

/// Without a limit, a flood of handshakes would rotate useful lines out of the log. The metrics
/// still count every event.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(1);

/// Allows one line per interval, and counts the others.
#[derive(Debug)]
pub(super) struct LogLimiter {
    lines: RateLimiter,
    suppressed: u64,
}

impl Default for LogLimiter {
    fn default() -> Self {
        Self::new(DEFAULT_INTERVAL)
    }
}

impl LogLimiter {
    pub(super) const fn new(interval: Duration) -> Self {
        Self {
            lines: RateLimiter::new(interval, 1),
            suppressed: 0,
        }
    }

    /// If a line may be logged now, returns how many were suppressed since the last one.
    pub(super) fn due(&mut self, now: Moment) -> Option<u64> {
        if self.lines.try_take(now, 1) {
            return Some(std::mem::take(&mut self.suppressed));
        }
        self.suppressed += 1;
        None
    }

    /// Whether a line was logged within the last interval.
    pub(super) fn is_limiting(&self, now: Moment) -> bool {
        !self.lines.delay(now, 1).is_zero()
    }

    pub(super) const fn suppressed(&self) -> u64 {
        self.suppressed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_one_line_a_second_and_counts_the_suppressed_ones() {
        let mut log_limiter = LogLimiter::default();
        let logged: Vec<u64> = (0..3_000)
            .filter_map(|ms| log_limiter.due(Moment::from_micros(ms * 1_000)))
            .collect();
        assert_eq!(logged, [0, 999, 999]);
    }
}
