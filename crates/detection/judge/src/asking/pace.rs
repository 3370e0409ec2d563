//! The judge's budgets for verifications and API calls, which shrink while the process runs late (ADR 49).

use std::time::Duration;

use swimlet_protocol::{Delay, Moment};

/// The time that one budget covers.
const PERIOD: Duration = Duration::from_millis(400);
/// At full speed, every node could get a round in this time.
pub(crate) const ALL_NODES_WITHIN_S: usize = 4;
/// The full rate of a small cluster.
const SUSPICIONS_PER_SECOND_MIN: usize = 40;

/// The leader of a smaller cluster is assumed to have as much CPU time as one of this many nodes.
const BURST_NODES_MIN: usize = 64;

/// How many of `full` API calls a process may begin at once. A leader of more `nodes` has more CPU time.
pub(crate) fn burst(full: usize, nodes: usize, delay: Delay) -> usize {
    let capacity = full * nodes.max(BURST_NODES_MIN) / BURST_NODES_MIN;
    capacity.div_ceil(delay.slowdown() as usize).min(full)
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Pace {
    renewed_at: Moment,
    /// The suspicions that have got a round since then.
    spent: usize,
}

impl Pace {
    /// Renews the budget, if that is due.
    pub(crate) fn renew(&mut self, now: Moment) {
        if now.since(self.renewed_at) >= PERIOD {
            (self.renewed_at, self.spent) = (now, 0);
        }
    }

    /// The number of suspicions that may get a round now, in a cluster of `nodes`.
    pub(crate) fn budget(&self, nodes: usize, delay: Delay) -> usize {
        let per_second = (nodes / ALL_NODES_WITHIN_S).max(SUSPICIONS_PER_SECOND_MIN);
        let at_full_rate = per_second * PERIOD.as_millis() as usize / 1_000;
        at_full_rate
            .div_ceil(delay.slowdown() as usize)
            .saturating_sub(self.spent)
    }

    pub(crate) const fn spend(&mut self, suspicions: usize) {
        self.spent += suspicions;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_process_verifies_fewer_suspicions_but_never_none() {
        let budget = |nodes, late_ms| {
            let mut delay = Delay::default();
            delay.record(Moment::ORIGIN, Duration::from_millis(late_ms));
            Pace::default().budget(nodes, delay)
        };
        assert_eq!([0, 20, 1_000].map(|late| budget(640, late)), [64, 32, 2]);
        assert_eq!([0, 1_000].map(|late| budget(3, late)), [16, 1]);
    }

    #[test]
    fn a_spent_budget_returns_after_its_period() {
        let mut pace = Pace::default();
        pace.spend(10);
        let budgets = [PERIOD / 2, PERIOD].map(|elapsed| {
            pace.renew(Moment::ORIGIN + elapsed);
            pace.budget(3, Delay::default())
        });
        assert_eq!(budgets, [6, 16]);
    }
}
