use swimlet_judge::{NodeRef, Verdict};

use super::*;
use crate::fixtures;

const START: Moment = Moment::from_micros(1_000_000);

fn decision(name: &str, verdict: Verdict) -> Decision {
    Decision {
        node: NodeRef {
            name: name.parse().unwrap(),
            uid: name.into(),
        },
        verdict,
        ..fixtures::decision()
    }
}

fn schedule() -> Schedule {
    Schedule::new(START, Arc::default(), 1)
}

fn put(schedule: &mut Schedule, now: Moment, name: &str) {
    schedule
        .put(now, decision(name, Verdict::Unreachable))
        .unwrap();
}

fn begun(due: &Due) -> Vec<&str> {
    due.begin
        .iter()
        .map(|begun| begun.decision.node.name.as_str())
        .collect()
}

fn back(due: &Due) -> Vec<(&str, WriteOutcome)> {
    due.back
        .iter()
        .map(|(decision, outcome)| (decision.node.name.as_str(), *outcome))
        .collect()
}

fn end(schedule: &mut Schedule, now: Moment, name: &str, result: Result<WriteOutcome, &Fault>) {
    let _ = schedule.ended(now, decision(name, Verdict::Unreachable), result);
}

/// Polls every 500 ms until `until`, and asserts that nothing is due.
fn idle(schedule: &mut Schedule, from: Moment, until: Moment) {
    let mut now = from;
    while now < until {
        let due = schedule.due(now, true);
        assert!(due.begin.is_empty() && due.back.is_empty(), "{due:?}");
        now += Duration::from_millis(500);
    }
}

fn busy(after: Option<Duration>) -> Fault {
    Fault::Busy {
        code: 429,
        message: String::new(),
        after,
    }
}

fn refused() -> Fault {
    Fault::Refused {
        code: 422,
        message: String::new(),
    }
}

#[test]
fn the_oldest_decision_starts_first_and_a_node_has_one_attempt_at_a_time() {
    let mut schedule = schedule();
    for name in ["z", "a", "m"] {
        put(&mut schedule, START, name);
    }
    assert_eq!(begun(&schedule.due(START, true)), ["z", "a", "m"]);
    put(&mut schedule, START, "z");
    assert!(begun(&schedule.due(START, true)).is_empty());
    assert_eq!(schedule.len(), 4);
    end(&mut schedule, START, "z", Ok(WriteOutcome::Written));
    assert_eq!(begun(&schedule.due(START, true)), ["z"]);
}

/// A newer decision about the same Node resets the age.
#[test]
fn a_decision_that_is_queued_too_long_is_returned_unwritten() {
    let mut schedule = schedule();
    for index in 0..WRITES_AT_ONCE {
        put(&mut schedule, START, &format!("slow{index}"));
    }
    let _ = schedule.due(START, true);
    put(&mut schedule, START, "old");
    put(&mut schedule, START, "renewed");
    let later = START + Deadlines::DEFAULT.queued;
    idle(&mut schedule, START, later);
    put(&mut schedule, later, "young");
    put(&mut schedule, later, "renewed");
    let due = schedule.due(later + Duration::from_millis(1), true);
    assert_eq!(back(&due), [("old", WriteOutcome::Late)]);
    assert_eq!(schedule.stats.aged.load(Ordering::Relaxed), 1);
    assert_eq!(schedule.len(), WRITES_AT_ONCE + 2);
}

#[test]
fn a_withdrawal_takes_effect_at_once_even_if_the_queue_is_full() {
    let mut schedule = schedule();
    put(&mut schedule, START, "busy");
    let due = schedule.due(START, true);
    for index in 0..PENDING_MAX {
        put(&mut schedule, START, &format!("n{index}"));
    }
    let refused = schedule.put(START, decision("one-too-many", Verdict::Unreachable));
    assert_eq!(refused.unwrap_err().node.name.as_str(), "one-too-many");
    assert!(!due.begin[0].is_void(START));
    for name in ["busy", "n0"] {
        schedule.put(START, decision(name, Verdict::Alive)).unwrap();
    }
    assert!(due.begin[0].is_void(START));
    assert_eq!(begun(&schedule.due(START, true))[0], "n1");
    assert_eq!(schedule.stats.overflow.load(Ordering::Relaxed), 1);
    put(&mut schedule, START, "fits-again");
}

/// The failed decision about `a` must not replace the newer one.
#[test]
fn decisions_queued_during_a_back_off_are_returned_when_it_ends() {
    let mut schedule = schedule();
    put(&mut schedule, START, "a");
    put(&mut schedule, START, "b");
    let due = schedule.due(START, true);
    let newer = Decision {
        decision_id: 2,
        ..decision("a", Verdict::KubeletDown)
    };
    schedule.put(START, newer).unwrap();
    let mut until = START;
    for begun in due.begin {
        let ended = schedule.ended(START, begun.decision, Err(&busy(None)));
        let Ended::Rests(backoff) = ended else {
            panic!("{ended:?}")
        };
        until = backoff;
    }
    assert!(until > START);
    idle(&mut schedule, START, until);
    let due = schedule.due(until, true);
    let failed = WriteOutcome::Failed;
    assert_eq!(back(&due), [("a", failed), ("b", failed)]);
    assert_eq!(due.back[0].0.decision_id, 2);
    assert!(schedule.is_empty());
}

/// Reads may succeed while every patch is throttled.
#[test]
fn only_a_successful_write_resets_the_back_off() {
    let backoff = |outcome| {
        let mut schedule = schedule();
        for _ in 0..8 {
            end(&mut schedule, START, "a", Err(&busy(None)));
        }
        schedule.backoff_until = None;
        end(&mut schedule, START, "b", Ok(outcome));
        end(&mut schedule, START, "c", Err(&busy(None)));
        schedule.rests_until().unwrap().since(START)
    };
    let short = Duration::from_secs(1);
    for outcome in [WriteOutcome::Written, WriteOutcome::WouldWrite] {
        assert!(backoff(outcome) < short, "{outcome:?}");
    }
    for outcome in [
        WriteOutcome::Superseded,
        WriteOutcome::Conflict,
        WriteOutcome::Gone,
        WriteOutcome::Failed,
    ] {
        assert!(backoff(outcome) > short, "{outcome:?}");
    }
}

#[test]
fn retry_after_is_honoured_up_to_a_limit() {
    let backoff = |seconds| {
        let mut schedule = schedule();
        let fault = busy(Some(Duration::from_secs(seconds)));
        end(&mut schedule, START, "a", Err(&fault));
        schedule.rests_until().unwrap().since(START)
    };
    assert!(backoff(7) >= Duration::from_secs(7));
    assert!(backoff(3_600) <= RETRY_AFTER_MAX.mul_f64(1.5));
}

/// An admission rule may protect a single Node.
#[test]
fn the_writer_backs_off_only_after_two_different_nodes_are_rejected() {
    let mut schedule = schedule();
    end(&mut schedule, START, "a", Err(&refused()));
    end(&mut schedule, START, "a", Err(&refused()));
    assert_eq!(
        schedule.rests_until(),
        None,
        "the same Node was rejected twice"
    );
    end(&mut schedule, START, "b", Ok(WriteOutcome::Written));
    end(&mut schedule, START, "c", Err(&refused()));
    assert_eq!(schedule.rests_until(), None);
    end(&mut schedule, START, "a", Err(&refused()));
    assert!(schedule.rests_until().is_some());
}

/// Nodes may have recovered while this process was frozen or another one led.
#[test]
fn a_frozen_process_or_lost_leadership_invalidates_every_decision() {
    let stopped =
        |schedule: &mut Schedule| schedule.due(START + Deadlines::DEFAULT.poll_gap * 2, true);
    let deposed = |schedule: &mut Schedule| schedule.due(START, false);
    type Case = (fn(&mut Schedule) -> Due, WriteOutcome);
    let cases: [Case; 2] = [
        (stopped, WriteOutcome::Late),
        (deposed, WriteOutcome::Failed),
    ];
    for (happens, outcome) in cases {
        let mut schedule = schedule();
        put(&mut schedule, START, "a");
        let before = schedule.due(START, true);
        put(&mut schedule, START, "a");
        put(&mut schedule, START, "b");
        let due = happens(&mut schedule);
        assert!(due.begin.is_empty());
        assert_eq!(back(&due), [("a", outcome), ("b", outcome)]);
        assert!(before.begin[0].is_void(START));
    }
}

/// An expired back-off would otherwise wake the writer in a busy loop.
#[test]
fn a_back_off_ends_without_leadership_too() {
    let mut schedule = schedule();
    end(&mut schedule, START, "a", Err(&busy(None)));
    let until = schedule.rests_until().unwrap();
    let due = schedule.due(until, false);
    assert_eq!(back(&due), [("a", WriteOutcome::Failed)]);
    assert_eq!(schedule.rests_until(), None);
}

#[test]
fn replicas_do_not_wait_behind_the_marks_of_other_nodes() {
    let mut schedule = schedule();
    for index in 0..2 * WRITES_AT_ONCE {
        put(&mut schedule, START, &format!("early-{index}"));
    }
    let for_replicas = Decision {
        node_mark_in: Some(Duration::from_secs(37)),
        ..decision("late", Verdict::Unreachable)
    };
    schedule.put(START, for_replicas).unwrap();
    assert_eq!(begun(&schedule.due(START, true))[..2], ["late", "early-0"]);
}
