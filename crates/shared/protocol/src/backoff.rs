//! Exponential back-off with jitter.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

/// Exponential back-off that doubles from `first` to `most`. It adds up to 50% jitter, so that
/// clients that failed together do not retry together.
#[derive(Debug)]
pub struct Backoff {
    first: Duration,
    most: Duration,
    failures: u32,
    rng: SmallRng,
}

impl Backoff {
    /// Creates a back-off from its initial delay, its maximum delay and the seed for its jitter.
    #[must_use]
    pub fn new(first: Duration, most: Duration, seed: u64) -> Self {
        Self {
            first,
            most,
            failures: 0,
            rng: SmallRng::seed_from_u64(seed),
        }
    }

    /// Resets the back-off after a success, so the next failure waits for the initial delay.
    pub fn reset(&mut self) {
        self.failures = 0;
    }

    /// How long to wait after one more failure, and at least as long as the server asked for.
    pub fn next(&mut self, asked: Option<Duration>) -> Duration {
        let doubled = self.first.saturating_mul(1 << self.failures.min(16));
        self.failures = self.failures.saturating_add(1);
        let base = doubled.min(self.most).max(asked.unwrap_or_default());
        base.mul_f64(1.0 + self.rng.random_range(0.0..0.5))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grows_to_its_most_and_starts_anew_after_a_success() {
        let first = Duration::from_millis(100);
        let most = Duration::from_secs(2);
        let mut backoff = Backoff::new(first, most, 1);
        let mut last = Duration::ZERO;
        for _ in 0..40 {
            last = backoff.next(None);
            assert!(last >= first && last <= most.mul_f64(1.5), "{last:?}");
        }
        assert!(last >= most);
        backoff.reset();
        assert!(backoff.next(None) < first.mul_f64(1.5));
    }

    #[test]
    fn never_comes_back_before_the_server_asked() {
        let mut backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(2), 1);
        let asked = Duration::from_secs(7);
        assert!(backoff.next(Some(asked)) >= asked);
    }
}
