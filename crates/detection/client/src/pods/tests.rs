use swimlet_judge::{ReadyCondition, ReadyStatus};

use super::*;
use crate::fixtures::{decision, fresh, ready};

pub(super) fn at(seconds: u64) -> Moment {
    Moment::ORIGIN + Duration::from_secs(seconds)
}

pub(super) fn now(seconds: u64) -> Now<'static> {
    Now {
        moment: at(seconds),
        may_act: true,
        mode_of: &|_| Mode::Enforce,
    }
}

pub(super) fn paused(seconds: u64) -> Now<'static> {
    Now {
        may_act: false,
        ..now(seconds)
    }
}

pub(super) fn node() -> NodeRef {
    fresh().node
}

pub(super) fn marked() -> NodeSeen {
    let ready = Some(ReadyCondition {
        ours: true,
        ..ready(ReadyStatus::Unknown)
    });
    NodeSeen { ready, ..fresh() }
}

pub(super) fn marked_by_another() -> NodeSeen {
    let ready = Some(ready(ReadyStatus::Unknown));
    NodeSeen { ready, ..fresh() }
}

pub(super) fn seeing(seen: &NodeSeen) -> PodMarks {
    let mut marks = PodMarks::new(1);
    marks.node_updated(at(0), seen);
    marks.set_order(at(0), &seen.node, PodOrder::Mark);
    marks
}

pub(super) fn with_decision() -> PodMarks {
    let mut marks = seeing(&fresh());
    marks.set_open_cases(at(0), BTreeSet::new());
    marks.pods_only(at(0), &decision(), false);
    marks
}

fn with_marked_nodes(count: usize) -> PodMarks {
    let mut marks = PodMarks::new(1);
    for index in 0..count {
        let mut seen = marked();
        seen.node.uid = format!("u{index}").into();
        marks.node_updated(at(0), &seen);
        marks.set_order(at(0), &seen.node, PodOrder::Mark);
    }
    marks
}

pub(super) fn passes(marks: &mut PodMarks, now: Now) -> Vec<Outage> {
    marks.due(now, true, 0).0
}

#[track_caller]
pub(super) fn only_pass(marks: &mut PodMarks, now: Now) -> Outage {
    let [pass] = passes(marks, now).try_into().unwrap();
    pass
}

#[test]
fn a_pass_waits_for_the_lead_for_the_writer_and_for_a_free_place() {
    let mut marks = with_marked_nodes(NODES_AT_ONCE + 2);
    assert_eq!(marks.due(now(0), false, 0).0, []);
    assert_eq!(marks.due(now(0), true, 1).0, []);
    let running = passes(&mut marks, now(0));
    assert_eq!(running.len(), NODES_AT_ONCE);
    marks.node_removed(&running[0].node);
    assert_eq!(passes(&mut marks, now(0)), []);
    marks.ended(at(0), &running[0], PassEnd::Interrupted);
    assert_eq!(passes(&mut marks, now(0)).len(), 1);
}

#[test]
fn a_lasting_backlog_of_the_writer_leaves_room_for_one_pass() {
    let mut marks = with_marked_nodes(3);
    assert_eq!(marks.due(now(29), true, 1), (vec![], Some(at(30))));
    assert_eq!(marks.due(now(30), true, 1).0.len(), 1);
    assert_eq!(passes(&mut marks, now(30)).len(), 2);
}

fn lose_api(marks: &mut PodMarks, from: u64, to: u64) {
    marks.set_api_health(at(from), ApiHealth::Failing);
    marks.set_api_health(at(to), ApiHealth::Failing);
    marks.set_api_health(at(to), ApiHealth::Working);
}

#[test]
fn the_pods_of_an_old_mark_wait_for_a_revert_after_up_to_three_api_outages() {
    let mut young = seeing(&marked());
    lose_api(&mut young, 5, 9);
    only_pass(&mut young, now(9));

    let mut marks = seeing(&marked());
    for (from, to) in [(5, 10), (20, 120), (122, 124)] {
        lose_api(&mut marks, from, to);
        assert_eq!(marks.due(now(to), true, 0), (vec![], Some(at(to + 15))));
    }
    lose_api(&mut marks, 126, 138);
    only_pass(&mut marks, now(139));
}

#[test]
fn an_api_outage_stops_the_patches_of_a_running_pass() {
    let mut marks = seeing(&marked());
    let pass = only_pass(&mut marks, now(0));
    lose_api(&mut marks, 1, 10);
    assert!(!marks.may_mark(now(24), &pass));
    assert!(marks.may_mark(now(25), &pass));
}

#[test]
fn a_mark_that_appears_after_an_api_outage_waits_unless_this_aggregator_has_just_made_it() {
    let mut marks = seeing(&fresh());
    lose_api(&mut marks, 0, 10);
    marks.node_updated(at(11), &marked());
    assert_eq!(marks.due(now(11), true, 0), (vec![], Some(at(25))));
    marks.node_marked(at(11), &node(), Some(1));
    only_pass(&mut marks, now(11));
}

#[test]
fn an_api_outage_before_a_mark_uses_up_none_of_its_waits() {
    let seen_much_later: fn(&mut PodMarks) = |marks| marks.node_updated(at(25), &marked());
    let made_right_after: fn(&mut PodMarks) = |marks| marks.node_marked(at(11), &node(), Some(1));
    for mark in [seen_much_later, made_right_after] {
        let mut marks = seeing(&fresh());
        lose_api(&mut marks, 0, 10);
        mark(&mut marks);
        for to in [40, 50, 60] {
            lose_api(&mut marks, to - 5, to);
        }
        assert_eq!(marks.due(now(60), true, 0), (vec![], Some(at(75))));
    }
}

#[test]
fn pods_under_another_writers_unknown_do_not_wait_after_an_api_outage() {
    let mut marks = seeing(&marked_by_another());
    lose_api(&mut marks, 0, 60);
    only_pass(&mut marks, now(60));
}

#[test]
fn a_late_mark_of_a_replaced_node_is_ignored() {
    let mut marks = seeing(&marked());
    marks.node_removed(&node());
    let mut successor = fresh();
    successor.node.uid = "new".into();
    marks.node_updated(at(0), &successor);
    marks.node_marked(at(0), &node(), Some(1));
    assert_eq!(passes(&mut marks, now(0)), []);
}

#[test]
fn a_pause_a_hold_observe_mode_or_a_revert_stops_the_patches() {
    let mut marks = seeing(&marked());
    let pass = only_pass(&mut marks, now(0));
    assert!(marks.may_mark(now(60), &pass));
    assert!(!marks.may_mark(paused(60), &pass));
    let observed = Now {
        mode_of: &|_| Mode::Observe,
        ..now(60)
    };
    assert!(!marks.may_mark(observed, &pass));
    for seen in [
        NodeSeen {
            hold: true,
            ..marked()
        },
        fresh(),
    ] {
        marks.node_updated(at(60), &seen);
        assert!(!marks.may_mark(now(60), &pass));
    }
}

#[test]
fn a_pass_neither_serves_nor_finishes_the_next_outage() {
    let mut marks = seeing(&marked());
    let old = only_pass(&mut marks, now(0));
    marks.node_marked(at(1), &node(), Some(2));
    assert!(!marks.may_mark(now(1), &old));
    marks.ended(at(1), &old, PassEnd::Done(1));
    assert_ne!(only_pass(&mut marks, now(1)), old);
}

#[test]
fn replicas_do_not_wait_for_the_writers_backlog() {
    assert_eq!(with_decision().due(now(0), true, 100).0.len(), 1);
}

#[test]
fn no_replica_is_marked_while_the_judge_is_stalled() {
    let mut marks = with_decision();
    let pass = only_pass(&mut marks, now(0));
    marks.found_ready_pods(at(0), &pass, 1);
    assert_eq!(marks.pending(), [], "its Node is not Unknown");
    marks.node_updated(at(1), &fresh());
    assert!(marks.may_mark(now(3), &pass));
    assert!(!marks.may_mark(now(4), &pass));
    marks.set_open_cases(at(4), BTreeSet::new());
    assert!(marks.may_mark(now(7), &pass));
}

#[test]
fn another_order_or_an_unknown_ends_a_decision_and_a_withdrawn_one_never_begins() {
    let endings: [fn(&mut PodMarks); 2] = [
        |marks| marks.set_order(at(1), &node(), PodOrder::Wait),
        |marks| marks.node_updated(at(1), &marked_by_another()),
    ];
    for end in endings {
        let mut marks = with_decision();
        end(&mut marks);
        marks.pods_only(at(1), &decision(), true);
        assert!(!marks.outage(&node()).is_some_and(Outage::is_pods_only));
    }
}

#[test]
fn a_late_decision_does_not_limit_a_marked_node_to_its_replicas() {
    let mut marks = seeing(&marked());
    marks.pods_only(at(1), &decision(), false);
    assert!(only_pass(&mut marks, now(1)).is_own_mark());
}

/// The connection cleaner ends the connections to marked replicas.
#[test]
fn a_replica_that_is_ready_again_no_longer_counts_as_marked() {
    let mut marks = with_decision();
    let pass = only_pass(&mut marks, now(0));
    marks.pod_marked(&pass, Some(MarkedPod::default()));
    marks.ended(at(0), &pass, PassEnd::Done(1));
    for (is_ready, left) in [(false, 1), (true, 0)] {
        marks.forget_marks(at(0), &pass, |_| is_ready);
        assert_eq!(marks.marked_replicas(&node()).len(), left);
    }
}

#[test]
fn a_reverted_replica_waits_22_s_unless_the_judge_had_seen_its_host_return() {
    for (order, waits) in [(PodOrder::Wait, true), (PodOrder::Leave, false)] {
        let mut marks = with_decision();
        let pass = only_pass(&mut marks, now(0));
        marks.pod_marked(&pass, Some(MarkedPod::default()));
        marks.ended(at(0), &pass, PassEnd::Done(1));
        marks.set_order(at(1), &node(), order);
        marks.set_order(at(2), &node(), PodOrder::Mark);
        marks.pods_only(at(2), &decision(), false);
        let pass = only_pass(&mut marks, now(2));
        assert_eq!(marks.forget_marks(at(2), &pass, |_| true), waits);
        marks.set_open_cases(at(23), BTreeSet::new());
        assert_eq!(marks.may_mark(now(23), &pass), !waits);
        assert!(marks.may_mark(now(24), &pass));
    }
}

/// Runs the one pass that is due, which lists this many Ready pods. Returns whether it marks them.
#[track_caller]
fn marks_pods(marks: &mut PodMarks, second: u64, ready: usize) -> bool {
    let pass = only_pass(marks, now(second));
    marks.found_ready_pods(at(second), &pass, ready);
    let is_done = ready == 0 || marks.may_mark(now(second), &pass);
    let end = if is_done {
        PassEnd::Done(ready)
    } else {
        PassEnd::Blocked
    };
    marks.ended(at(second), &pass, end);
    is_done && ready > 0
}

#[test]
fn a_pod_that_is_ready_again_is_marked_once_its_kubelet_has_had_22_s_to_revert_the_node() {
    let mut marks = seeing(&marked());
    assert!(marks_pods(&mut marks, 0, 3));
    assert_eq!(marks.due(now(1), true, 0), (vec![], Some(at(10))));
    assert!(!marks_pods(&mut marks, 10, 0));
    assert!(!marks_pods(&mut marks, 3_600, 1));
    assert_eq!(marks.pending(), [node()]);
    // Another update of the Node does not end that wait.
    marks.node_updated(at(3_601), &marked());
    assert_eq!(marks.due(now(3_621), true, 0), (vec![], Some(at(3_622))));
    assert!(!marks_pods(&mut marks, 3_622, 2), "its kubelet still ran");
    assert!(marks_pods(&mut marks, 3_644, 2));
    assert_eq!(marks.pending(), []);
}

#[test]
fn a_pod_that_cannot_be_marked_does_not_let_the_others_be_marked_again_at_once() {
    let mut marks = seeing(&marked());
    let pass = only_pass(&mut marks, now(0));
    marks.found_ready_pods(at(0), &pass, 2);
    marks.pod_marked(&pass, None);
    marks.ended(at(0), &pass, PassEnd::Failed(None));
    assert!(!marks_pods(&mut marks, 5, 2));
}

#[test]
fn the_pods_of_a_host_that_is_back_are_only_listed_until_it_fails_again() {
    let mut marks = seeing(&marked());
    marks.set_order(at(0), &node(), PodOrder::Leave);
    for second in [10, 20, 30, 40] {
        assert!(!marks_pods(&mut marks, second, 1));
        assert_eq!(marks.pending(), []);
    }
    marks.set_order(at(41), &node(), PodOrder::Mark);
    assert!(marks_pods(&mut marks, 41, 1));
}

/// Only such a pass has the endpoints marked, which the last leader may have left.
#[test]
fn an_order_that_comes_during_or_after_a_recheck_gets_a_pass_that_counts() {
    let mut marks = PodMarks::new(1);
    marks.node_updated(at(0), &marked());
    let pass = only_pass(&mut marks, now(10));
    assert!(marks.is_recheck(&pass));
    marks.ended(at(10), &pass, PassEnd::Done(0));
    marks.set_order(at(11), &node(), PodOrder::Mark);
    let pass = only_pass(&mut marks, now(11));
    assert!(!marks.is_recheck(&pass));
    marks.ended(at(11), &pass, PassEnd::Done(0));

    marks.set_order(at(12), &node(), PodOrder::Leave);
    let pass = only_pass(&mut marks, now(21));
    assert!(marks.is_recheck(&pass));
    marks.set_order(at(21), &node(), PodOrder::Mark);
    assert!(!marks.is_recheck(&pass));
}

#[test]
fn only_swimlets_own_marks_are_listed_again_and_at_most_two_a_second() {
    let mut marks = seeing(&marked_by_another());
    assert!(marks_pods(&mut marks, 0, 1));
    marks.set_order(at(59), &node(), PodOrder::Leave);
    marks.set_order(at(60), &node(), PodOrder::Mark);
    assert_eq!(marks.due(now(60), true, 0), (vec![], None));

    let mut marks = with_marked_nodes(NODES_AT_ONCE);
    for pass in passes(&mut marks, now(0)) {
        marks.ended(at(0), &pass, PassEnd::Done(1));
    }
    let mut listed = BTreeSet::new();
    for second in (60..).take(NODES_AT_ONCE) {
        let pass = only_pass(&mut marks, now(second));
        marks.ended(at(second), &pass, PassEnd::Done(0));
        let (passes, next) = marks.due(now(second), true, 0);
        assert!(passes.is_empty() && next >= Some(at(second) + RECHECK_SPACING));
        assert!(listed.insert(pass.node));
    }
}

#[test]
fn blocked_nodes_are_listed_slowly_and_marked_once_that_is_allowed() {
    let mut marks = with_marked_nodes(10 * NODES_AT_ONCE);
    for _ in 0..10 {
        for pass in passes(&mut marks, paused(0)) {
            marks.ended(at(0), &pass, PassEnd::Blocked);
        }
    }
    assert_eq!(marks.due(paused(1), true, 0), (vec![], Some(at(8))));
    assert_eq!(passes(&mut marks, now(1)).len(), NODES_AT_ONCE);
}

#[test]
fn a_failure_delays_its_node_and_a_retry_after_delays_all() {
    let mut marks = with_marked_nodes(2);
    let running = passes(&mut marks, now(0));
    let delay = marks
        .ended(at(0), &running[0], PassEnd::Failed(None))
        .unwrap();
    assert_eq!(marks.due(now(0), true, 0), (vec![], Some(at(0) + delay)));
    let throttled = PassEnd::Failed(Some(Duration::from_secs(3_600)));
    marks.ended(at(0), &running[1], throttled);
    assert_eq!(marks.due(now(119), true, 0), (vec![], Some(at(120))));
    assert_eq!(only_pass(&mut marks, now(120)), running[0]);
}

#[test]
fn a_live_read_must_show_the_same_unknown_without_a_hold() {
    let pass = only_pass(&mut seeing(&marked()), now(0));
    assert_eq!(pass.check(&marked(), Mode::Enforce), Check::Passed);
    assert_eq!(pass.check(&marked(), Mode::Observe), Check::Failed);
    let changes: [fn(&mut NodeSeen); 4] = [
        |live| live.hold = true,
        |live| live.node.uid = "new".into(),
        |live| live.ready = fresh().ready,
        |live| live.ready.as_mut().unwrap().transition = Some(2),
    ];
    for change in changes {
        let mut live = marked();
        change(&mut live);
        assert_eq!(pass.check(&live, Mode::Enforce), Check::Failed);
    }
}

#[test]
fn no_replica_is_marked_once_a_live_read_shows_a_status_report() {
    let (pass, mut live) = (only_pass(&mut with_decision(), now(0)), fresh());
    assert_eq!(pass.check(&live, Mode::Enforce), Check::Passed);
    live.ready.as_mut().unwrap().heartbeat = Some(2);
    assert_eq!(pass.check(&live, Mode::Enforce), Check::Failed);
}

#[test]
fn only_an_unknown_that_no_kubelet_has_reverted_allows_a_slow_read() {
    for (mut marks, is_allowed) in [(seeing(&marked()), true), (with_decision(), false)] {
        let pass = only_pass(&mut marks, now(0));
        assert!(!marks.allows_slow_read(now(14), &pass));
        assert_eq!(marks.allows_slow_read(now(15), &pass), is_allowed);
    }
}
