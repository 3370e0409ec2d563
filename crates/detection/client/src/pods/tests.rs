use swimlet_verdict::{ReadyCondition, ReadyStatus};

use super::*;
use crate::writes::fixtures::{decision, fresh, ready};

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
    marks
}

fn with_decision() -> PodMarks {
    let mut marks = seeing(&fresh());
    marks.pods_only(at(0), &decision(), false);
    marks
}

fn with_marked_nodes(count: usize) -> PodMarks {
    let mut marks = PodMarks::new(1);
    for index in 0..count {
        let mut seen = marked();
        seen.node.uid = format!("u{index}").into();
        marks.node_updated(at(0), &seen);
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
fn pods_that_the_judge_confirms_do_not_wait_after_an_api_outage() {
    let mut marks = seeing(&marked_by_another());
    lose_api(&mut marks, 0, 60);
    marks.confirm_unreachable(at(60), &[node()]);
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
    assert!(!marks.may_mark_endpoints(paused(60), &pass));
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
fn swimlets_own_mark_needs_no_confirmation() {
    let mut marks = seeing(&marked());
    let pass = only_pass(&mut marks, now(0));
    assert_eq!(marks.awaiting_verdict(), []);
    assert_eq!(marks.decisions(), []);
    marks.confirm_unreachable(at(1), &[]);
    marks.verdict_reached(at(1), &node(), Verdict::Withheld);
    marks.pods_only(at(1), &decision(), false);
    assert!(marks.may_mark(now(1), &pass));
}

/// No pod may be marked while the judge is stalled.
#[test]
fn a_decision_permits_patches_only_while_it_is_confirmed() {
    let mut marks = with_decision();
    let pass = only_pass(&mut marks, now(0));
    marks.found_ready_pods(&pass);
    assert_eq!(marks.pending(at(1)), [], "its Node is not Unknown");
    marks.node_updated(at(1), &fresh());
    marks.verdict_reached(at(1), &node(), Verdict::KubeletDown);
    assert!(marks.may_mark(now(3), &pass));
    assert!(!marks.may_mark(now(4), &pass));
    marks.confirm_decision(at(4), &node(), true);
    assert!(marks.may_mark(now(7), &pass));
}

#[test]
fn a_withdrawal_or_an_unknown_ends_a_decision() {
    let endings: [fn(&mut PodMarks); 4] = [
        |marks| marks.confirm_decision(at(1), &node(), false),
        |marks| assert!(!marks.verdict_reached(at(1), &node(), Verdict::Withheld)),
        |marks| marks.pods_only(at(1), &decision(), true),
        |marks| marks.node_updated(at(1), &marked_by_another()),
    ];
    for end in endings {
        let mut marks = with_decision();
        assert_eq!(marks.decisions(), [node()]);
        end(&mut marks);
        assert_eq!(marks.decisions(), []);
    }
}

#[test]
fn an_alive_verdict_delays_pods_once_but_ends_the_marking_of_endpoints() {
    let mut marks = seeing(&marked());
    let pass = only_pass(&mut marks, now(0));
    assert!(marks.may_mark_endpoints(now(0), &pass));
    assert!(marks.verdict_reached(at(0), &node(), Verdict::Alive));
    assert!(!marks.verdict_reached(at(20), &node(), Verdict::Alive));
    marks.ended(at(29), &pass, PassEnd::Blocked);
    assert_eq!(marks.due(now(29), true, 0), (vec![], Some(at(30))));
    assert!(marks.may_mark(now(30), &pass));
    assert!(!marks.may_mark_endpoints(now(30), &pass));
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
fn only_an_unknown_that_no_kubelet_has_reverted_allows_a_slow_read() {
    for (mut marks, is_allowed) in [(seeing(&marked()), true), (with_decision(), false)] {
        let pass = only_pass(&mut marks, now(0));
        assert!(!marks.allows_slow_read(now(14), &pass));
        assert_eq!(marks.allows_slow_read(now(15), &pass), is_allowed);
    }
}
