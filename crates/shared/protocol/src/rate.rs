//! A rate limiter that reads no clock.

use std::time::Duration;

use crate::time::Moment;

/// A token bucket, stored as one timestamp (the generic cell rate algorithm, ITU-T I.371).
///
/// The bucket starts full, holds `burst` tokens and gains one every `interval`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RateLimiter {
    interval: Duration,
    burst: u32,
    /// When the bucket is full again if no more tokens are taken.
    full_at: Moment,
}

impl RateLimiter {
    /// Returns a full bucket. `interval` has the resolution of [`Moment`], one microsecond.
    #[must_use]
    pub const fn new(interval: Duration, burst: u32) -> Self {
        Self {
            interval,
            burst,
            full_at: Moment::ORIGIN,
        }
    }

    /// Returns how long it takes until `tokens` are available; zero if they are available now.
    ///
    /// More tokens than the burst are never available.
    #[must_use]
    pub fn delay(&self, now: Moment, tokens: u32) -> Duration {
        self.full_at
            .since(now)
            .saturating_add(self.interval.saturating_mul(tokens))
            .saturating_sub(self.interval.saturating_mul(self.burst))
    }

    /// Takes `tokens` if all of them are available, and returns whether it did.
    #[must_use]
    pub fn try_take(&mut self, now: Moment, tokens: u32) -> bool {
        let available = self.delay(now, tokens).is_zero();
        if available {
            self.reserve(now, tokens);
        }
        available
    }

    /// Takes `tokens` even if they are not available yet, and returns how long the caller must
    /// wait before it uses them.
    pub fn reserve(&mut self, now: Moment, tokens: u32) -> Duration {
        let delay = self.delay(now, tokens);
        self.full_at = self.full_at.max(now) + self.interval.saturating_mul(tokens);
        delay
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const INTERVAL: Duration = Duration::from_millis(50);

    fn at(millis: u64) -> Moment {
        Moment::ORIGIN + Duration::from_millis(millis)
    }

    #[test]
    fn allows_a_burst_and_then_one_token_per_interval() {
        let mut limiter = RateLimiter::new(INTERVAL, 3);
        assert!(limiter.try_take(at(0), 3));
        assert!(!limiter.try_take(at(49), 1));
        assert_eq!(limiter.delay(at(49), 1), Duration::from_millis(1));
        assert!(limiter.try_take(at(50), 1));
        assert!(!limiter.try_take(at(50), 1));
    }

    #[test]
    fn reservations_queue_behind_each_other() {
        let mut limiter = RateLimiter::new(INTERVAL, 2);
        let delays = [(); 4].map(|()| limiter.reserve(at(0), 1).as_millis());
        assert_eq!(delays, [0, 0, 50, 100]);
    }

    proptest! {
        /// Compares with a bucket that counts its credit in milliseconds.
        #[test]
        fn agrees_with_a_counting_bucket(
            burst in 0..8_u32,
            steps in prop::collection::vec((0..200_u64, 0..10_u32), 0..100),
        ) {
            let mut limiter = RateLimiter::new(INTERVAL, burst);
            let capacity = u64::from(burst) * 50;
            let (mut now, mut credit) = (0, capacity);
            for (pause, tokens) in steps {
                now += pause;
                credit = (credit + pause).min(capacity);
                let left = credit.checked_sub(u64::from(tokens) * 50);
                prop_assert_eq!(limiter.try_take(at(now), tokens), left.is_some());
                credit = left.unwrap_or(credit);
            }
        }
    }
}
