//! Which reverted marks are reported.

use super::*;
use crate::tests::{at, node};

fn name(number: u64) -> NodeName {
    node(number).seen.node.name
}

fn notice(number: u64) -> Notice {
    Notice::TakenBack { node: name(number) }
}

#[test]
fn only_the_latest_reverts_are_kept() {
    let (mut reverts, last) = (Reverts::default(), REVERTS_KEPT as u64);
    (0..=last).for_each(|number| reverts.record(at(0), name(number)));
    let latest: Vec<_> = (1..=last).map(notice).collect();
    assert_eq!(reverts.take_notices(at(200)), latest);
}
