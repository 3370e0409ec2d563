//! Tests proof that arrives during a node mark delay.

use super::*;
use crate::{Early, Preview, awaits_mark};

type Change = fn(&mut Facts, &mut Circumstances);

/// The step for a Ready node whose device reports `Off`, if `change` happens during the reading.
fn early(change: Change) -> Early {
    let mut facts = facts(&[Power::Off]);
    facts.node.ready = Ready::True;
    let preview = Preview::begin(None, &facts).unwrap();
    let mut circumstances = Circumstances::default();
    change(&mut facts, &mut circumstances);
    preview.decide(&circumstances, &facts)
}

fn leader(facts: &mut Facts) -> &mut Leader {
    facts.leader.as_mut().unwrap()
}

fn policy(facts: &mut Facts) -> &mut Policy {
    facts.policy.as_mut().unwrap()
}

fn readings(facts: &mut Facts) -> &mut Readings {
    facts.readings.as_mut().unwrap()
}

#[test]
fn only_a_fresh_off_ends_the_delay() {
    assert_eq!(early(|_, _| {}), Early::Report("m0".to_owned()));
    assert_eq!(early(|facts, _| facts.readings = None), Early::ReadPower);
    assert_eq!(
        early(|facts, _| readings(facts).age = 2 * PROOF_MAX_AGE),
        Early::ReadPower
    );
    // The power-off delay has passed, so a stored fence would cut the power.
    assert_eq!(
        early(|facts, _| facts.readings = super::facts(&[Power::Off, Power::On]).readings),
        Early::Wait
    );
    let confirmed: Change = |facts, _| {
        readings(facts).devices[0].power = Power::Unknown;
        facts.confirmed_off = Some((1, facts.now));
    };
    assert_eq!(early(confirmed), Early::Wait);
}

#[test]
fn whatever_stops_a_release_keeps_the_delay() {
    let changes: [(&str, Change); 13] = [
        ("observe", |facts, _| policy(facts).enforce = false),
        ("no policy", |facts, _| facts.policy = Err(Reason::NoPolicy)),
        ("hold", |facts, _| facts.node.held = true),
        ("maintenance", |facts, _| facts.node.in_maintenance = true),
        ("pause", |facts, _| leader(facts).paused = true),
        ("breaker", |facts, _| leader(facts).circuit_breaker = true),
        ("no leader", |facts, _| facts.leader = None),
        ("running", |facts, _| {
            leader(facts).verdict = Verdict::Running
        }),
        ("answer", |facts, _| {
            leader(facts).last_answer = Some(Duration::ZERO)
        }),
        ("heartbeat", |facts, _| {
            facts.node.heartbeat = "new".to_owned()
        }),
        ("budget", |facts, _| policy(facts).max_fenced = 0),
        ("repeat limit", |facts, _| policy(facts).repeat_limit = 0),
        ("drained", |_, circumstances| {
            (circumstances.cordoned, circumstances.without_workload) = (true, true)
        }),
    ];
    for (name, change) in changes {
        assert_eq!(early(change), Early::Wait, "{name}");
    }
    let unread_in_observe: Change =
        |facts, _| (policy(facts).enforce, facts.readings) = (false, None);
    assert_eq!(early(unread_in_observe), Early::Wait);
}

#[test]
fn an_open_fence_has_no_preview_and_a_repair_reports_its_own_proof() {
    let mut repair = fence(Phase::PoweringOff, Reason::AwaitingSilence);
    repair.repair = Some(Repair {
        condition: "Ready=False".to_owned(),
        silent_time: None,
    });
    let mut off = facts(&[Power::Off]);
    assert!(Preview::begin(Some(&repair), &off).is_none());
    let awaits = |facts: &Facts| awaits_mark(&Circumstances::default(), &repair, facts);
    assert!(awaits(&off) && !awaits(&facts(&[Power::On])));
    policy(&mut off).enforce = false;
    assert!(!awaits(&off));
}
