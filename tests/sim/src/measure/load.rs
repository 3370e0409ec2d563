//! Samples the members' queue lengths and send rates.

use std::collections::BTreeMap;

use serde::Serialize;
use swimlet_protocol::Moment;

use crate::record::MemberId;
use crate::world::World;

/// The peak load on members, from periodic samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Load {
    /// The longest queue of membership updates at any member.
    pub news_max: u64,
    /// The longest queue of failure reports at any member.
    pub claims_max: u64,
    /// Membership updates dropped from full queues, oldest first. Syncs make up for them.
    pub news_dropped: u64,
    /// Failure reports dropped because they expired or a queue was full.
    pub claims_dropped: u64,
    /// The highest send rate of any member between two samples, in bytes per second.
    pub bytes_per_s_max: u64,
    /// The highest mean send rate of all members between two samples, in bytes per second.
    pub bytes_per_s_mean_max: u64,
}

/// Accumulates a [`Load`] from periodic samples.
#[derive(Debug)]
pub(super) struct LoadSampler {
    load: Load,
    /// Each member's counters at the last sample: updates dropped, failure reports dropped and
    /// bytes sent.
    before: BTreeMap<MemberId, [u64; 3]>,
    sampled_at: Moment,
}

impl LoadSampler {
    pub(super) fn new(world: &World) -> Self {
        let mut watch = Self {
            load: Load::default(),
            before: BTreeMap::new(),
            sampled_at: world.now(),
        };
        watch.sample(world);
        // The first sample only sets the counters' starting values.
        watch.load = Load::default();
        watch
    }

    pub(super) fn sample(&mut self, world: &World) {
        let seconds = world.now().since(self.sampled_at).as_secs().max(1);
        self.sampled_at = world.now();
        let (mut sent_by_all, mut running) = (0, 0);
        for member in (0..world.members()).map(MemberId) {
            let Some(stats) = world.mesh_stats(member) else {
                continue;
            };
            let load = &mut self.load;
            load.news_max = load.news_max.max(stats.news_queue);
            load.claims_max = load.claims_max.max(stats.claims_queue);
            let sent = world.traffic(member).bytes;
            let counted = [stats.news_dropped, stats.claims_dropped, sent];
            let before = self.before.insert(member, counted).unwrap_or_default();
            // A restart resets a member's counters.
            let increase = |now: u64, before: u64| now.checked_sub(before).unwrap_or(now);
            load.news_dropped += increase(counted[0], before[0]);
            load.claims_dropped += increase(counted[1], before[1]);
            let sent = increase(counted[2], before[2]);
            load.bytes_per_s_max = load.bytes_per_s_max.max(sent / seconds);
            sent_by_all += sent;
            running += 1;
        }
        let mean = sent_by_all / seconds / running.max(1);
        self.load.bytes_per_s_mean_max = self.load.bytes_per_s_mean_max.max(mean);
    }

    pub(super) const fn peak(&self) -> Load {
        self.load
    }
}
