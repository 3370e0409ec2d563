//! Counts swimlet's marks of each node and its pods since a given time, from the audit log.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_rig::consistently;

use crate::world::{Marked, World};

type Counts = BTreeMap<(String, Marked), usize>;

/// The number of marks on each node before a scenario began.
pub struct MarkCounter {
    before: Counts,
}

impl MarkCounter {
    /// Records the current counts as the baseline.
    pub fn start(world: &World) -> Self {
        Self {
            before: count(world),
        }
    }

    /// Fails if swimlet has taken either step on a node that is not listed, or has marked a listed Node or one
    /// of its pods more often than `allowed` permits. A limit of 0 permits one first step, and no second.
    pub fn assert_at_most(&self, world: &World, allowed: &[(&str, usize)]) {
        for (key, all) in count(world) {
            let marks = all - self.before.get(&key).copied().unwrap_or_default();
            let (node, what) = key;
            let listed = allowed.iter().find(|(of, _)| *of == node);
            let most = listed.map_or(0, |(_, most)| match what {
                Marked::Node => *most,
                Marked::Pod(_) => (*most).max(1),
                // Each new leader reports the first step again.
                Marked::Event => usize::MAX,
            });
            assert!(
                marks <= most,
                "{node} was marked {marks} times ({what:?}), expected at most {most}"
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

fn count(world: &World) -> Counts {
    let mut counts = Counts::new();
    for mark in world.marks() {
        *counts.entry((mark.node, mark.what)).or_default() += 1;
    }
    counts
}
