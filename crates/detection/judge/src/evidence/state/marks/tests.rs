use super::*;
use crate::tests::{at, queued};

fn pending() -> Marks {
    let mut marks = Marks::default();
    marks.decide(queued(Verdict::Unreachable));
    marks
}

#[test]
fn neither_a_lost_outcome_nor_a_stalled_watch_blocks_a_node_for_ever() {
    let mut marks = pending();
    assert!(!marks.expire(at(129)));
    assert!(marks.expire(at(130)));
    assert_eq!(marks.write().unwrap().state, RetryAt(at(131)));
    marks.complete(at(140), 1, WriteOutcome::Written);
    marks.expire(at(169));
    assert!(marks.write().is_some());
    marks.expire(at(170));
    assert!(marks.write().is_none());
}

#[test]
fn a_node_that_flaps_keeps_a_bounded_history() {
    let mut marks = Marks::default();
    (0..20).for_each(|time| marks.record_incident(at(time)));
    assert_eq!(marks.incidents().len(), INCIDENTS_KEPT);
    assert_eq!(marks.damping(at(20)), 8);
}
