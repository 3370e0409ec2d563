//! The bound on the agents that are watched after their Node is deleted.

use super::*;
use crate::tests::{at, node};

#[test]
fn the_watched_agents_are_bounded() {
    let mut orphans = Orphans::default();
    for number in 0..=ORPHANS_MAX as u64 {
        orphans.watch(at(0), &node(number));
    }
    assert_eq!((orphans.agents.len(), orphans.dropped()), (ORPHANS_MAX, 1));
}
