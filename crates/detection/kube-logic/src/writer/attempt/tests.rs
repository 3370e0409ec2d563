use std::sync::Arc;
use std::time::Duration;

use swimlet_judge::Verdict;

use super::*;
use crate::fixtures::{decision, fresh};
use crate::writer::schedule::Schedule;

const NOW: Now = Now {
    moment: Moment::ORIGIN,
    wall_us: 100 * SECOND_US + 900_000,
    may_act: true,
    mode: Mode::Enforce,
};
const TIMEOUT: Fault = Fault::Timeout(Duration::from_secs(3));

/// Starts an attempt for a decision that rests on a Lease with the fingerprint 1.
fn begin() -> (Schedule, Begun) {
    let mut decision = decision();
    decision.evidence.lease = Some(1);
    let mut schedule = Schedule::new(NOW.moment, Arc::default(), 0);
    schedule.put(NOW.moment, decision).unwrap();
    let begun = schedule.due(NOW.moment, true).begin.remove(0);
    (schedule, begun)
}

fn lease(fingerprint: u64) -> LeaseRead {
    LeaseRead::Renewed {
        fingerprint,
        duration: None,
        may_have_ended: false,
    }
}

fn after_node(begun: &Begun, read: Result<(NodeSeen, Option<u8>), Fault>) -> Step<u8> {
    match Step::<u8>::start(&begun.decision, true) {
        Step::ReadNode(step) => step.answer(begun, NOW, read),
        other => panic!("{other:?}"),
    }
}

fn after_lease(begun: &Begun, now: Now, read: Result<LeaseRead, Fault>) -> Step<u8> {
    match after_node(begun, Ok((fresh(), Some(7)))) {
        Step::ReadLease(step) => step.answer(begun, now, read),
        other => panic!("{other:?}"),
    }
}

fn patch(begun: &Begun) -> Patch<u8> {
    match after_lease(begun, NOW, Ok(lease(1))) {
        Step::Patch(step) => step,
        other => panic!("{other:?}"),
    }
}

fn outcome(step: Step<u8>) -> Result<WriteOutcome, Fault> {
    match step {
        Step::Done(end) => end.outcome().map_err(Fault::clone),
        other => panic!("{other:?}"),
    }
}

#[test]
fn no_call_is_made_without_leadership_or_for_a_live_node() {
    let mut decision = decision();
    let start = |decision: &Decision, may_act| outcome(Step::start(decision, may_act));
    assert_eq!(start(&decision, false), Ok(WriteOutcome::Failed));
    decision.verdict = Verdict::Alive;
    assert_eq!(start(&decision, true), Ok(WriteOutcome::Withdrawn));
}

/// KEP-6371: a newer condition is never overwritten, and no patch is unconditional.
#[test]
fn a_changed_missing_or_unversioned_node_is_not_patched() {
    let (_, begun) = begin();
    let end = |read| outcome(after_node(&begun, read));
    let mut reported = fresh();
    reported.ready.as_mut().unwrap().heartbeat = Some(2);
    assert_eq!(end(Ok((reported, Some(7)))), Ok(WriteOutcome::Superseded));
    assert_eq!(end(Err(Fault::NotFound)), Ok(WriteOutcome::Gone));
    assert_eq!(end(Err(TIMEOUT)), Err(TIMEOUT));
    assert!(matches!(end(Ok((fresh(), None))), Err(Fault::Unusable(_))));
}

/// The node may have recovered while the decision was queued.
#[test]
fn a_renewed_or_unreadable_lease_stops_the_patch_and_a_deleted_one_does_not() {
    let (_, begun) = begin();
    let next = |read| after_lease(&begun, NOW, read);
    assert_eq!(outcome(next(Ok(lease(2)))), Ok(WriteOutcome::Superseded));
    assert_eq!(outcome(next(Err(TIMEOUT))), Err(TIMEOUT));
    assert!(outcome(next(Ok(LeaseRead::Failed))).is_err());
    assert!(matches!(next(Err(Fault::NotFound)), Step::Patch(_)));
    assert!(matches!(next(Ok(LeaseRead::None)), Step::Patch(_)));
}

/// Observe mode makes the same checks.
#[test]
fn slow_reads_lost_leadership_and_a_withdrawal_stop_the_patch() {
    for mode in [Mode::Enforce, Mode::Observe] {
        let (mut schedule, begun) = begin();
        let now = Now { mode, ..NOW };
        let end = |now| outcome(after_lease(&begun, now, Ok(lease(1))));
        let moment = now.moment + Duration::from_secs(3);
        assert_eq!(end(Now { moment, ..now }), Ok(WriteOutcome::Late));
        let may_act = false;
        assert_eq!(end(Now { may_act, ..now }), Ok(WriteOutcome::Failed));
        if mode == Mode::Observe {
            assert_eq!(end(now), Ok(WriteOutcome::WouldWrite));
        }
        let mut alive = decision();
        alive.verdict = Verdict::Alive;
        schedule.put(now.moment, alive).unwrap();
        assert_eq!(end(now), Ok(WriteOutcome::Withdrawn));
    }
}

#[test]
fn after_the_grace_period_slow_reads_do_not_stop_the_patch_but_a_freeze_does() {
    let cases = [
        (49, 3, 3, false),
        (50, 6, 6, true),
        (50, 7, 7, false),
        (50, 3, 0, false),
    ];
    for (duration, reads, polls, patches) in cases {
        let (mut schedule, mut begun) = begin();
        for second in 1..=polls {
            let _ = schedule.due(NOW.moment + Duration::from_secs(second), true);
        }
        begun.decision.evidence.duration = Duration::from_secs(duration);
        let moment = NOW.moment + Duration::from_secs(reads);
        let step = after_lease(&begun, Now { moment, ..NOW }, Ok(lease(1)));
        assert_eq!(
            matches!(step, Step::Patch(_)),
            patches,
            "{duration} {reads}"
        );
    }
}

/// This decides whether the pods are marked after a lost response.
#[test]
fn a_patch_without_a_response_counts_only_if_exactly_its_condition_is_stored() {
    let (_, begun) = begin();
    let Step::ReadBack(step) = patch(&begun).answer(Err(TIMEOUT)) else {
        panic!("the Node is not read back");
    };
    let ours = Stored {
        uid: "u",
        is_unknown: true,
        reason: step.condition.reason,
        message: &step.condition.message,
        transition_us: Some(step.condition.transition_us),
    };
    let end = |stored| outcome(step.clone().answer(&begun, stored));
    assert_eq!(end(Some(ours)), Ok(WriteOutcome::Written));
    assert_eq!(end(None), Err(TIMEOUT));
    let mut others = [ours; 5];
    others[0].uid = "another";
    others[1].is_unknown = false;
    others[2].reason = "NodeStatusUnknown";
    others[3].message = "another leader's";
    others[4].transition_us = Some(0);
    for other in others {
        assert_eq!(end(Some(other)), Err(TIMEOUT), "{other:?}");
    }
}

/// A backdated transition would make remediation controllers act early.
#[test]
fn the_transition_is_now_and_never_before_the_last_heartbeat() {
    let mut seen = fresh();
    let ready = seen.ready.as_mut().unwrap();
    ready.heartbeat = Some(40 * SECOND_US);
    ready.transition = Some(30 * SECOND_US);
    assert_eq!(transition(NOW.wall_us, &seen), 100 * SECOND_US);
    assert_eq!(transition(SECOND_US, &seen), 40 * SECOND_US);
    seen.ready = None;
    assert_eq!(transition(SECOND_US, &seen), SECOND_US);
}
