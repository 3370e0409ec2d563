//! Counts swimlet's marks of each Node since a given time, from the audit log.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_rig::consistently;

use crate::world::World;

/// The number of successful writes to each Node before a scenario began.
pub struct MarkCounter {
    before: BTreeMap<String, usize>,
}

impl MarkCounter {
    /// Records the current counts as the baseline.
    pub fn start(world: &World) -> Self {
        Self {
            before: writes_by_node(world),
        }
    }

    /// Fails if a Node was marked more often since the baseline than `allowed` permits. The limit for a Node that is
    /// not listed is 0.
    pub fn assert_at_most(&self, world: &World, allowed: &[(&str, usize)]) {
        for (name, all) in writes_by_node(world) {
            let most = allowed.iter().find(|(of, _)| *of == name);
            let most = most.map_or(0, |(_, most)| *most);
            let writes = all - self.before.get(&name).copied().unwrap_or_default();
            assert!(
                writes <= most,
                "{name} was marked {writes} times, expected at most {most}"
            );
        }
    }

    /// Repeats [`Self::assert_at_most`] for `duration`.
    pub async fn assert_at_most_for(
        &self,
        world: &World,
        duration: Duration,
        allowed: &[(&str, usize)],
    ) {
        let what = "the limit on marks";
        consistently(duration, what, async || {
            self.assert_at_most(world, allowed);
            Ok(true)
        })
        .await
        .unwrap();
    }
}

fn writes_by_node(world: &World) -> BTreeMap<String, usize> {
    let mut writes = BTreeMap::new();
    for write in world.node_and_pod_writes() {
        if write.resource == "nodes" && write.code == 200 {
            *writes.entry(write.name).or_default() += 1;
        }
    }
    writes
}
