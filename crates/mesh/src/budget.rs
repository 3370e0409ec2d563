//! A token bucket that refills once a second.

use std::time::Duration;

use swimlet_protocol::Moment;

/// A bucket of permits that refills steadily.
#[derive(Debug)]
pub(crate) struct Budget {
    left: u64,
    burst: u64,
    per_second: u64,
    refilled: Moment,
}

impl Budget {
    pub(crate) fn new(now: Moment, per_second: u64, burst: u64) -> Self {
        Self {
            left: burst,
            burst,
            per_second,
            refilled: now,
        }
    }

    /// Takes `amount` if it is there.
    pub(crate) fn take(&mut self, now: Moment, amount: u64) -> bool {
        let seconds = now.since(self.refilled).as_secs();
        self.left = self
            .left
            .saturating_add(seconds.saturating_mul(self.per_second))
            .min(self.burst);
        self.refilled += Duration::from_secs(seconds);
        let enough = self.left >= amount;
        if enough {
            self.left -= amount;
        }
        enough
    }

    /// When `amount` is there if nothing is taken before; that has passed if it is there now.
    pub(crate) fn next(&self, amount: u64) -> Moment {
        let lacking = amount.saturating_sub(self.left);
        self.refilled + Duration::from_secs(lacking.div_ceil(self.per_second))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Moment {
        Moment::from_micros(ms * 1_000)
    }

    #[test]
    fn a_budget_refills_up_to_its_burst() {
        let mut budget = Budget::new(at(0), 10, 30);
        assert!(budget.take(at(0), 30) && !budget.take(at(900), 1));
        assert!(budget.take(at(1_000), 10) && !budget.take(at(1_000), 1));
        assert!(budget.take(at(60_000), 30) && !budget.take(at(60_000), 1));
        assert_eq!(budget.next(1), at(61_000));
        assert_eq!(budget.next(11), at(62_000));
        assert!(budget.take(at(62_000), 1));
        assert!(budget.next(1) <= at(62_000));
    }
}
