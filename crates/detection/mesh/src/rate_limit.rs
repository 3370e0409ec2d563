//! A [`RateLimiter`] on a clock that advances in whole seconds.

use std::time::Duration;

use swimlet_protocol::{Moment, RateLimiter};

/// Starts with `burst` tokens, and gains each second's tokens at once.
#[derive(Debug)]
pub(crate) struct PerSecond {
    limiter: RateLimiter,
    refilled_at: Moment,
}

impl PerSecond {
    /// `per_second` must divide a million, because [`Moment`] counts microseconds.
    pub(crate) fn new(now: Moment, per_second: u64, burst: u64) -> Self {
        assert_eq!(1_000_000 % per_second, 0);
        let interval = Duration::from_micros(1_000_000 / per_second);
        Self {
            limiter: RateLimiter::new(interval, burst.try_into().unwrap_or(u32::MAX)),
            refilled_at: now,
        }
    }

    /// Takes `amount` tokens. Returns `false`, and takes none, if too few are available.
    pub(crate) fn take(&mut self, now: Moment, amount: usize) -> bool {
        self.refilled_at += Duration::from_secs(now.since(self.refilled_at).as_secs());
        u32::try_from(amount).is_ok_and(|amount| self.limiter.try_take(self.refilled_at, amount))
    }

    /// Returns when `amount` tokens will be available if none are taken first. The time is not in
    /// the future if they are available now.
    pub(crate) fn available_at(&self, amount: u32) -> Moment {
        let delay = self.limiter.delay(self.refilled_at, amount);
        let seconds = delay.as_secs() + u64::from(delay.subsec_nanos() > 0);
        self.refilled_at + Duration::from_secs(seconds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Moment {
        Moment::from_micros(ms * 1_000)
    }

    #[test]
    fn bucket_refills_up_to_its_burst() {
        let mut bucket = PerSecond::new(at(0), 10, 30);
        assert!(bucket.take(at(0), 30) && !bucket.take(at(900), 1));
        assert!(bucket.take(at(1_000), 10) && !bucket.take(at(1_000), 1));
        assert!(bucket.take(at(60_000), 30) && !bucket.take(at(60_000), 1));
        assert_eq!(bucket.available_at(1), at(61_000));
        assert_eq!(bucket.available_at(11), at(62_000));
        assert!(bucket.take(at(62_000), 1));
        assert!(bucket.available_at(1) <= at(62_000));
    }
}
