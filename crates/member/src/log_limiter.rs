//! Rate-limits the log lines that remote peers can trigger.

use std::time::Duration;

use swimlet_protocol::Moment;

/// Without a limit, a flood of handshakes would rotate useful lines out of the log. The metrics
/// still count every event.
const INTERVAL: Duration = Duration::from_secs(1);

/// Allows one line per [`INTERVAL`].
#[derive(Debug, Default)]
pub(super) struct LogLimiter {
    last: Option<Moment>,
    suppressed: u64,
}

impl LogLimiter {
    /// If a line may be logged now, returns how many were suppressed since the last one.
    pub(super) fn due(&mut self, now: Moment) -> Option<u64> {
        if self.last.is_some_and(|last| now.since(last) < INTERVAL) {
            self.suppressed += 1;
            return None;
        }
        self.last = Some(now);
        Some(std::mem::take(&mut self.suppressed))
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
