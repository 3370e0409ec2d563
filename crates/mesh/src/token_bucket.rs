//! A token bucket that refills once a second.

use std::time::Duration;

use swimlet_protocol::Moment;

/// A rate limiter that starts full and holds at most `burst` tokens.
#[derive(Debug)]
pub(crate) struct TokenBucket {
    tokens: u64,
    burst: u64,
    per_second: u64,
    refilled_at: Moment,
}

impl TokenBucket {
    pub(crate) fn new(now: Moment, per_second: u64, burst: u64) -> Self {
        Self {
            tokens: burst,
            burst,
            per_second,
            refilled_at: now,
        }
    }

    /// Takes `amount` tokens. Returns `false`, and takes none, if too few are available.
    pub(crate) fn take(&mut self, now: Moment, amount: u64) -> bool {
        let seconds = now.since(self.refilled_at).as_secs();
        self.tokens = self
            .tokens
            .saturating_add(seconds.saturating_mul(self.per_second))
            .min(self.burst);
        self.refilled_at += Duration::from_secs(seconds);
        let enough = self.tokens >= amount;
        if enough {
            self.tokens -= amount;
        }
        enough
    }

    /// Returns when `amount` tokens will be available if none are taken first. The time is not in
    /// the future if they are available now.
    pub(crate) fn available_at(&self, amount: u64) -> Moment {
        let missing = amount.saturating_sub(self.tokens);
        self.refilled_at + Duration::from_secs(missing.div_ceil(self.per_second))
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
        let mut bucket = TokenBucket::new(at(0), 10, 30);
        assert!(bucket.take(at(0), 30) && !bucket.take(at(900), 1));
        assert!(bucket.take(at(1_000), 10) && !bucket.take(at(1_000), 1));
        assert!(bucket.take(at(60_000), 30) && !bucket.take(at(60_000), 1));
        assert_eq!(bucket.available_at(1), at(61_000));
        assert_eq!(bucket.available_at(11), at(62_000));
        assert!(bucket.take(at(62_000), 1));
        assert!(bucket.available_at(1) <= at(62_000));
    }
}
