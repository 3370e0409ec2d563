//! Pauses, holds and times without a leader.

use swimlet_api::v1::history::PeriodKind::{self, Gap, Hold, Pause};

use super::super::periods::PERIODS_MAX;
use super::*;

impl World {
    fn restrict(&mut self, node: Option<&str>, reason: &str) {
        self.restrictions
            .push((node.map(|it| it.parse().unwrap()), reason.to_owned()));
    }

    /// The kind, the reason and the length in seconds of each stored period.
    fn periods(&mut self) -> Vec<(PeriodKind, &str, Option<u64>)> {
        self.run(30);
        let periods = self.stored.periods.iter();
        periods
            .map(|it| {
                (
                    it.kind,
                    &*it.reason,
                    it.until_ms.map(|until| (until - it.from_ms) / 1_000),
                )
            })
            .collect()
    }
}

#[test]
fn a_pause_and_a_hold_keep_their_reasons_after_their_end_and_a_handover() {
    let mut world = World::new();
    world.restrict(None, "new switch");
    world.restrict(Some("a"), "disk\nswap");
    world.run(20);
    world.elect(1);
    world.run(19);
    world.restrictions.remove(0);
    assert_eq!(
        world.periods(),
        [(Pause, "new switch", Some(40)), (Hold, "disk swap", None)]
    );
}

/// The leader stores an idle record only once an hour, so its end does not date the gap.
#[test]
fn a_stall_and_a_failed_leader_are_gaps_of_their_true_length() {
    let mut world = World::new();
    world.run(1_000);
    world.skip(60);
    world.run(1_000);
    let first = world.elect(13);
    world.run(1_000);
    world.elect(1);
    world.recorder = first;
    assert_eq!(world.periods(), [(Gap, "", Some(61)), (Gap, "", Some(14))]);
}

#[test]
fn many_holds_displace_no_pause_and_cause_no_further_writes() {
    let mut world = World::new();
    world.restrict(None, "first");
    world.run(5);
    world.restrictions.clear();
    (0..500).for_each(|index| world.restrict(Some(&format!("n{index}")), ""));
    assert_eq!(world.periods().len(), 1 + PERIODS_MAX);
    let writes = world.writes.len();
    assert_eq!(world.periods()[0], (Pause, "first", Some(5)));
    assert_eq!(world.writes.len(), writes);

    // The hold that ends keeps its place, until a node that is not listed fails.
    let is_listed = |world: &mut World, name| {
        world.run(30);
        world
            .stored
            .periods
            .iter()
            .find(|it| it.node == name)
            .map(|it| it.from_ms)
    };
    world.restrictions.remove(0);
    let (began, unlisted) = (is_listed(&mut world, "n0"), is_listed(&mut world, "n99"));
    assert!(began.is_some() && unlisted.is_none());
    world.fail("n99", "z", OBSERVED);
    assert_eq!(is_listed(&mut world, "n99"), began);
}
