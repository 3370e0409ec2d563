//! Which hosts are reported as running without a Node.

use super::*;
use crate::tests::{at, each_prevents, node, secs};

/// A Node that was deleted at 0 s, and the cache at `now`.
#[derive(Clone)]
struct Deletion {
    node: Node,
    world: World,
    now: Moment,
}

impl Deletion {
    /// The number of notices in two checks.
    fn notices(&self) -> usize {
        let mut orphans = Orphans::default();
        orphans.watch(at(0), &self.node);
        let check = |_| orphans.take_notices(self.now, &self.world).len();
        (0..2).map(check).sum()
    }
}

#[test]
fn an_agent_that_outlives_its_node_is_reported_once() {
    let (node, now) = (node(1), at(0) + ORPHAN_AFTER);
    let mut world = World::default();
    world.members.entry(node.seen.key).or_default().hear(now);
    each_prevents(
        &Deletion { node, world, now },
        |deletion| deletion.notices() == 1,
        &[
            |deletion| deletion.node.set_unheard(),
            |deletion| deletion.node.contact.leave(at(0)),
            |deletion| deletion.world.members.clear(),
            |deletion| deletion.now = at(0) + 2 * ORPHAN_AFTER + secs(1),
            |deletion| {
                deletion.world.nodes.insert(deletion.node.clone());
            },
        ],
    );
}

#[test]
fn the_watched_agents_are_bounded() {
    let mut orphans = Orphans::default();
    for number in 0..=ORPHANS_MAX as u64 {
        orphans.watch(at(0), &node(number));
    }
    assert_eq!((orphans.agents.len(), orphans.dropped()), (ORPHANS_MAX, 1));
}
