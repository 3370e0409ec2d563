//! The CPU time of a process that a fault or a setting limits. Any other needs none.

use std::time::Duration;

use swimlet_protocol::{Moment, Role};

use crate::env::Env;
use crate::record::MemberId;
use swimlet_scenario::Ppm;

/// The period of a CPU quota, in µs.
const QUOTA_PERIOD: u64 = 100_000;

#[derive(Default)]
pub(crate) struct Cpu {
    /// The additional CPU time of each packet.
    packet_cost: Duration,
    /// The share of one CPU that the process may use.
    quota: Option<Ppm>,
    busy_until: Moment,
    /// The CPU time of all its work, whether or not it had to wait for it.
    used: Duration,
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

    pub(super) fn used(&self) -> Duration {
        self.used
    }

    /// Lets an idle agent that shares its CPU wait behind the work of the others.
    pub(super) fn wait_for_turn(&mut self, env: &Env, me: MemberId) {
        let is_contended = self.busy_until < env.now() && env.shared_cpu_free_at > env.now();
        if is_contended && env.members.role(me) == Role::Agent && env.millicores(me).is_some() {
            self.busy_until = env.shared_cpu_free_at;
        }
    }

    /// Accounts for the `work` that one input caused.
    pub(super) fn charge(&mut self, env: &mut Env, me: MemberId, work: Duration, is_packet: bool) {
        self.used += work;
        let start = self.busy_until.max(env.now());
        if self.is_limited() {
            let millicores = self.quota.map_or(1_000, |quota| quota.get() / 1_000);
            let work = work + self.packet_cost * u32::from(is_packet);
            self.busy_until = within_quota(start, work, millicores);
        }
        let done = match (env.millicores(me), env.members.role(me)) {
            (None, _) => return,
            (Some(millicores), Role::Aggregator) => within_quota(start, work, millicores),
            (Some(millicores), Role::Agent) => {
                let begins = env.shared_cpu_free_at.max(env.now());
                env.shared_cpu_free_at = begins + work * 1_000 / millicores;
                env.shared_cpu_free_at
            }
        };
        self.busy_until = self.busy_until.max(done);
    }
}

/// When a throttled process can go on after `work`. It has one thread, and runs at the start of each
/// period, as if the other processes of its cgroup used up the quota at once.
#[must_use]
pub fn within_quota(start: Moment, work: Duration, millicores: u32) -> Moment {
    let run = QUOTA_PERIOD * u64::from(millicores.clamp(1, 1_000)) / 1_000;
    let period = start.as_micros() / QUOTA_PERIOD;
    let used = (start.as_micros() % QUOTA_PERIOD).min(run) + work.as_micros() as u64;
    Moment::from_micros((period + used / run) * QUOTA_PERIOD + used % run)
}
