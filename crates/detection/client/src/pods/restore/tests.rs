use std::collections::BTreeSet;

use super::*;
use crate::fixtures::fresh;
use crate::pods::PassEnd;
use crate::pods::tests::{at, marked, node, now, only_pass, paused, with_decision};

/// A node with one marked replica, whose host is back at second 10.
fn returned() -> PodMarks {
    let mut marks = with_decision();
    let pass = only_pass(&mut marks, now(0));
    marks.pod_marked(&pass, Some(MarkedPod::default()));
    marks.ended(at(0), &pass, PassEnd::Done(1));
    marks.set_order(at(9), &node(), PodOrder::Wait);
    marks.set_order(at(10), &node(), PodOrder::Restore);
    marks.set_open_cases(at(10), BTreeSet::new());
    marks
}

#[test]
fn marked_replicas_are_restored_once_and_the_rest_after_a_delay() {
    let mut marks = returned();
    let [restore] = marks.restores_due(now(10), 0).try_into().unwrap();
    assert_eq!(restore.pods, [MarkedPod::default()]);
    assert_eq!(marks.restores_due(now(10), 0), []);
    marks.restore_ended(at(10), restore.clone(), None);
    assert_eq!(marks.restores_due(now(10), 0), []);
    assert_eq!(marks.restores_due(now(11), 0), [restore]);
}

#[test]
fn each_condition_alone_prevents_a_restore() {
    let changes: [fn(&mut PodMarks); 5] = [
        |marks| marks.set_order(at(10), &node(), PodOrder::Wait),
        |marks| marks.node_updated(at(10), &marked()),
        |marks| {
            marks.node_updated(
                at(10),
                &NodeSeen {
                    hold: true,
                    ..fresh()
                },
            )
        },
        |marks| marks.node_removed(&node()),
        |marks| {
            marks.set_order(at(10), &node(), PodOrder::Leave);
            marks.set_order(at(10), &node(), PodOrder::Restore);
        },
    ];
    for (index, change) in changes.into_iter().enumerate() {
        let mut marks = returned();
        change(&mut marks);
        assert_eq!(marks.restores_due(now(10), 0), [], "change {index}");
    }
    let observed = Now {
        mode_of: &|_| Mode::Observe,
        ..now(10)
    };
    let stalled = now(14);
    for (now, backlog) in [(paused(10), 0), (observed, 0), (stalled, 0), (now(10), 1)] {
        assert_eq!(returned().restores_due(now, backlog), []);
    }
}

#[test]
fn a_running_restore_stops_when_the_host_may_have_failed_again() {
    let mut marks = returned();
    assert_eq!(marks.restores_due(now(10), 0).len(), 1);
    assert!(marks.may_restore(now(10), &node()));
    marks.set_order(at(10), &node(), PodOrder::Wait);
    assert!(!marks.may_restore(now(10), &node()));
}

#[test]
fn a_live_read_must_show_the_same_node_ready_and_without_a_hold() {
    let [restore] = returned().restores_due(now(10), 0).try_into().unwrap();
    assert!(restore.is_allowed_by(&fresh(), Mode::Enforce));
    assert!(!restore.is_allowed_by(&fresh(), Mode::Observe));
    let changes: [fn(&mut NodeSeen); 4] = [
        |live| live.hold = true,
        |live| live.node.uid = "new".into(),
        |live| live.ready = marked().ready,
        |live| live.ready.as_mut().unwrap().status = ReadyStatus::False,
    ];
    for change in changes {
        let mut live = fresh();
        change(&mut live);
        assert!(!restore.is_allowed_by(&live, Mode::Enforce));
    }
}
