//! How many cases the judge verifies in a second.
//!
//! Agents answer a quorum check at once, so a late reply has waited in a queue, most likely in this
//! process. As in TCP's congestion control, late replies halve the rate and timely ones raise it.

use std::time::Duration;

use swimlet_protocol::Moment;

/// The median delay of replies above which the rate falls. It is longer than a round trip between regions
/// or the period of a CPU limit, and well short of a stall.
const LATE: Duration = Duration::from_millis(400);
/// The time between two changes of the rate.
const ADJUST_EVERY: Duration = Duration::from_millis(400);
/// The full rate, in the steps by which the rate grows.
const SHARE_FULL: u32 = 64;
/// The lowest rate. A third of the nodes then get two rounds in a minute.
const SHARE_MIN: u32 = 3;
/// At full speed, every node could get a round in this time.
const ALL_NODES_WITHIN_S: usize = 4;
/// The full rate of a small cluster.
const CASES_PER_SECOND_MIN: usize = 40;

#[derive(Clone, Debug)]
pub(crate) struct Pace {
    /// The rate, from [`SHARE_MIN`] to [`SHARE_FULL`].
    share: u32,
    adjusted_at: Moment,
    /// The replies since then, and how many of them were late.
    replies: u32,
    late: u32,
    /// The cases that have got a round since then.
    spent: usize,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            share: SHARE_FULL,
            adjusted_at: Moment::ORIGIN,
            replies: 0,
            late: 0,
            spent: 0,
        }
    }
}

impl Pace {
    /// The factor by which the judge is slower than at the full rate, rounded down.
    pub(crate) const fn slowdown(&self) -> u32 {
        SHARE_FULL / self.share
    }

    pub(crate) fn record_reply(&mut self, delay: Duration) {
        self.replies += 1;
        self.late += u32::from(delay > LATE);
    }

    /// Starts again at the lowest rate, because this process has stalled.
    pub(crate) fn record_stall(&mut self) {
        self.share = SHARE_MIN;
    }

    /// Changes the rate and renews the budget, if that is due.
    pub(crate) fn adjust(&mut self, now: Moment) {
        if now.since(self.adjusted_at) < ADJUST_EVERY {
            return;
        }
        let share = if self.late * 2 > self.replies {
            self.share / 2
        } else {
            self.share + 1
        };
        *self = Self {
            share: share.clamp(SHARE_MIN, SHARE_FULL),
            adjusted_at: now,
            ..Self::default()
        };
    }

    /// The number of cases that may get a round now, in a cluster of `nodes`.
    pub(crate) fn budget(&self, nodes: usize) -> usize {
        let per_second = (nodes / ALL_NODES_WITHIN_S).max(CASES_PER_SECOND_MIN);
        let at_full_rate = per_second * ADJUST_EVERY.as_millis() as usize / 1_000;
        (at_full_rate * self.share as usize)
            .div_ceil(SHARE_FULL as usize)
            .saturating_sub(self.spent)
    }

    pub(crate) const fn spend(&mut self, cases: usize) {
        self.spent += cases;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// At the full rate, one step allows as many cases as [`SHARE_FULL`].
    const NODES: usize = 640;

    fn budget_after(pace: &mut Pace, delays_ms: &[u64]) -> usize {
        for delay in delays_ms {
            pace.record_reply(Duration::from_millis(*delay));
        }
        pace.adjust(pace.adjusted_at + ADJUST_EVERY);
        pace.budget(NODES)
    }

    #[test]
    fn a_majority_of_late_replies_halves_the_rate_which_then_grows_slowly() {
        let mut pace = Pace::default();
        assert_eq!(budget_after(&mut pace, &[1, 4_000]), 64);
        assert_eq!(budget_after(&mut pace, &[1, 401, 401]), 32);
        assert_eq!(budget_after(&mut pace, &[400]), 33);
        pace.spend(30);
        pace.adjust(pace.adjusted_at + ADJUST_EVERY / 2);
        assert_eq!(pace.budget(NODES), 3);
    }

    #[test]
    fn the_lowest_rate_follows_a_stall_and_still_verifies() {
        let mut pace = Pace::default();
        pace.record_stall();
        assert_eq!(budget_after(&mut pace, &[4_000]), 3);
        assert_eq!(pace.budget(20), 1);
    }
}
