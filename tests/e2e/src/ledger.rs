//! Finds the Nodes that swimlet has marked since a given time, from the audit log.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_rig::holds;

use crate::world::World;

/// The successful writes to each Node until a scenario began.
pub struct Ledger {
    before: BTreeMap<String, usize>,
}

impl Ledger {
    /// Begins to count.
    pub fn open(world: &World) -> Self {
        Self {
            before: writes_by_node(world),
        }
    }

    /// Fails if any Node was written more often since then than `allowed` says: not at all, if it
    /// is not named there.
    pub fn check(&self, world: &World, allowed: &[(&str, usize)]) {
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

    /// Watches for `duration` that it stays so.
    pub async fn holds(&self, world: &World, duration: Duration, allowed: &[(&str, usize)]) {
        let what = "the limit on marks";
        holds(duration, what, async || {
            self.check(world, allowed);
            Ok(true)
        })
        .await
        .unwrap();
    }
}

fn writes_by_node(world: &World) -> BTreeMap<String, usize> {
    let mut writes = BTreeMap::new();
    for write in world.writes() {
        if write.resource == "nodes" && write.code == 200 {
            *writes.entry(write.name).or_default() += 1;
        }
    }
    writes
}
