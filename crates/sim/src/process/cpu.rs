//! The CPU time of a process that a fault has slowed or throttled. Any other needs none.

use std::time::Duration;

use swimlet_protocol::Moment;

use crate::units::Ppm;

/// The period of a CPU quota.
const QUOTA_PERIOD: Duration = Duration::from_millis(100);
/// The CPU time of one input: QUIC's work for a packet, as measured.
const INPUT_COST: Duration = Duration::from_micros(60);

#[derive(Default)]
pub(crate) struct Cpu {
    /// The additional CPU time of each packet.
    packet_cost: Duration,
    /// The share of one CPU that the process may use.
    quota: Option<Ppm>,
    busy_until: Moment,
}

impl Cpu {
    pub(crate) fn set_packet_cost(&mut self, cost: Duration) {
        self.packet_cost = cost;
    }

    pub(crate) fn set_quota(&mut self, quota: Option<Ppm>) {
        self.quota = quota;
    }

    pub(super) fn is_limited(&self) -> bool {
        self.quota.is_some() || !self.packet_cost.is_zero()
    }

    pub(super) fn busy_until(&self) -> Moment {
        self.busy_until
    }

    /// Drops the unfinished work of a process that has stopped.
    pub(super) fn reset(&mut self) {
        self.busy_until = Moment::ORIGIN;
    }

    /// Accounts for one input.
    pub(super) fn charge(&mut self, now: Moment, is_packet: bool) {
        if !self.is_limited() {
            return;
        }
        let done = self.busy_until.max(now) + INPUT_COST + self.packet_cost * u32::from(is_packet);
        self.busy_until = self.quota.map_or(done, |quota| within_quota(done, quota));
    }
}

/// The first moment from `at` on at which a throttled process runs. It runs at the start of each
/// period, as if the other processes of its cgroup used up the quota at once.
fn within_quota(at: Moment, quota: Ppm) -> Moment {
    let period = QUOTA_PERIOD.as_micros() as u64;
    let run = period * u64::from(quota.get()) / 1_000_000;
    let begin = at.as_micros() / period * period;
    if at.as_micros() - begin < run {
        at
    } else {
        Moment::from_micros(begin + period)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Scenario 3 starves agents with this quota.
    #[test]
    fn a_quota_is_used_up_at_the_start_of_each_period() {
        let quota = Ppm::percent(5);
        let at = Moment::from_micros;
        assert_eq!(within_quota(at(1_004_999), quota), at(1_004_999));
        assert_eq!(within_quota(at(1_005_000), quota), at(1_100_000));
    }
}
