//! When the judge ticks.

use super::*;
use crate::constants::{FEW_CASES_MAX, TICK_AWAITED, TICK_MIN, TICK_OPEN};

fn ms(millis: u64) -> Moment {
    at(0) + Duration::from_millis(millis)
}

#[test]
fn a_pause_is_reported_or_found_and_excludes_the_judges_own_work() {
    let pause = |worked, reported| {
        let mut scheduler = Scheduler::new(at(0));
        scheduler.record_work(at(0), secs(worked));
        scheduler.detect_pause(at(1), at(3), reported)
    };
    assert_eq!(pause(0, None), Some(secs(3)));
    assert_eq!(pause(2, None), None);
    assert_eq!(pause(2, Some(secs(9))), Some(secs(2)));
}

#[test]
fn a_late_call_postpones_a_tick_only_once() {
    let mut scheduler = Scheduler::new(at(0));
    for (now, tick) in [
        (300, at(0)),
        (400, ms(400) + TICK_OPEN),
        (900, ms(400) + TICK_OPEN),
    ] {
        assert_eq!(scheduler.detect_pause(at(0), ms(now), None), None);
        assert_eq!(scheduler.next_tick(), tick);
    }
}

#[test]
fn inputs_get_as_much_time_as_the_last_tick_took() {
    let mut scheduler = Scheduler::new(at(0));
    scheduler.record_work(at(0), Duration::from_millis(30));
    scheduler.yield_to_inputs(at(0), ms(40));
    assert_eq!(scheduler.next_tick(), ms(70));
}

#[test]
fn one_tick_in_a_second_sweeps() {
    let mut scheduler = Scheduler::new(at(0));
    let sweeps = [0, 999, 1_000].map(|now| scheduler.begin_tick(ms(now)));
    assert_eq!(sweeps, [true, false, true]);
}

#[test]
fn an_awaited_input_gets_the_shortest_gap_only_among_few_cases() {
    for (cases, gap) in [(FEW_CASES_MAX, TICK_AWAITED), (FEW_CASES_MAX + 1, TICK_MIN)] {
        let mut scheduler = Scheduler::new(at(1));
        scheduler.begin_tick(at(0));
        scheduler.tick_for_awaited(at(0), cases);
        assert_eq!(scheduler.next_tick(), at(0) + gap);
    }
}

#[test]
fn a_suspects_lease_is_evaluated_sooner_than_another() {
    for (number, gap) in [(0, TICK_AWAITED), (1, TICK_MIN)] {
        let mut judge = crash().judge;
        judge.scheduler.begin_tick(at(100));
        judge.on_lease(&node(number).seen.node, crate::LeaseRead::None);
        assert_eq!(judge.next_wake(), Some(at(100) + gap));
    }
}

#[test]
fn only_an_answer_that_closes_a_case_costs_an_early_tick() {
    let mut scene = crash();
    scene.peer(1).miss(98);
    let hear =
        |number, age| scene.ticks_early_for(|judge| judge.on_heard(MemberKey(number), secs(age)));
    assert!(hear(1, 0));
    assert!(!hear(0, 9), "it is older than the silence");
    assert!(!hear(2, 0));
}

#[test]
fn a_late_judge_pauses_between_ticks_even_for_an_awaited_input() {
    for (late_ms, gap) in [(0, TICK_AWAITED), (100, Duration::from_millis(250))] {
        let mut judge = crash().judge;
        judge.record_delay(at(100), Duration::from_millis(late_ms));
        judge.tick();
        judge.on_lease(&node(0).seen.node, crate::LeaseRead::None);
        assert_eq!(judge.next_wake(), Some(at(100) + gap));
    }
}
