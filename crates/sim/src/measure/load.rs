//! What members bear: how long their queues are, and how much they send at worst.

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
    /// News dropped because too many waited, the oldest first; syncs make up for them.
    pub news_dropped: u64,
    /// Claims dropped because they were too old, or too many waited.
    pub claims_dropped: u64,
    /// Bytes that one member sent in a second, between two looks.
    pub bytes_per_s_max: u64,
    /// Bytes that the average member sent in a second, between the two looks where that was most.
    pub bytes_per_s_mean_max: u64,
}

/// Looks at it.
#[derive(Debug)]
pub(super) struct LoadWatch {
    load: Load,
    /// What each member had dropped at the last look, news and claims, and the bytes that it had
    /// sent.
    before: BTreeMap<MemberId, [u64; 3]>,
    looked: Moment,
}

impl LoadWatch {
    /// From now on.
    pub(super) fn new(world: &World) -> Self {
        let mut watch = Self {
            load: Load::default(),
            before: BTreeMap::new(),
            looked: world.now(),
        };
        watch.look(world);
        // What members bore before is not looked for.
        watch.load = Load::default();
        watch
    }

    /// Takes one more look.
    pub(super) fn look(&mut self, world: &World) {
        let seconds = world.now().since(self.looked).as_secs().max(1);
        self.looked = world.now();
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
            // A restarted member counts from the beginning.
            let more = |now: u64, before: u64| now.checked_sub(before).unwrap_or(now);
            load.news_dropped += more(counted[0], before[0]);
            load.claims_dropped += more(counted[1], before[1]);
            let sent = more(counted[2], before[2]);
            load.bytes_per_s_max = load.bytes_per_s_max.max(sent / seconds);
            sent_by_all += sent;
            running += 1;
        }
        let mean = sent_by_all / seconds / running.max(1);
        self.load.bytes_per_s_mean_max = self.load.bytes_per_s_mean_max.max(mean);
    }

    /// What was seen.
    pub(super) const fn seen(&self) -> Load {
        self.load
    }
}
