//! Tests proof that arrives during a node mark delay.

use super::*;
use crate::{Early, Preview, awaits_mark};

type Change = fn(&mut Facts);

/// The step for a Ready node whose device reports `Off`, if `change` happens during the reading.
fn early(change: Change) -> Early {
    let mut facts = facts(&[Power::Off]);
    facts.node.ready = Ready::True;
    let preview = Preview::begin(None, &facts).unwrap();
    change(&mut facts);
    preview.decide(&facts)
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
    assert_eq!(early(|_| {}), Early::Report("m0".to_owned()));
    assert_eq!(early(|facts| facts.readings = None), Early::ReadPower);
    assert_eq!(
        early(|facts| readings(facts).age = 2 * PROOF_MAX_AGE),
        Early::ReadPower
    );
    // The power-off delay has passed, so a stored fence would cut the power.
    assert_eq!(
        early(|facts| facts.readings = super::facts(&[Power::Off, Power::On]).readings),
        Early::Wait
    );
    let confirmed: Change = |facts| {
        readings(facts).devices[0].power = Power::Unknown;
        facts.confirmed_off = Some((1, facts.now));
    };
    assert_eq!(early(confirmed), Early::Wait);
}

#[test]
fn whatever_stops_a_release_keeps_the_delay() {
    let changes: [(&str, Change); 13] = [
        ("observe", |facts| policy(facts).enforce = false),
        ("no policy", |facts| facts.policy = Err(Reason::NoPolicy)),
        ("hold", |facts| facts.node.held = true),
        ("maintenance", |facts| facts.node.in_maintenance = true),
        ("pause", |facts| leader(facts).paused = true),
        ("breaker", |facts| leader(facts).circuit_breaker = true),
        ("no leader", |facts| facts.leader = None),
        ("running", |facts| leader(facts).verdict = Verdict::Running),
        ("answer", |facts| {
            leader(facts).last_answer = Some(Duration::ZERO)
        }),
        ("heartbeat", |facts| facts.node.heartbeat = "new".to_owned()),
        ("budget", |facts| policy(facts).max_fenced = 0),
        ("repeat limit", |facts| policy(facts).repeat_limit = 0),
        ("drained", |facts| {
            let circumstances = &mut facts.circumstances;
            (circumstances.cordoned, circumstances.without_workload) = (true, true)
        }),
    ];
    for (name, change) in changes {
        assert_eq!(early(change), Early::Wait, "{name}");
    }
    let unread_in_observe: Change = |facts| (policy(facts).enforce, facts.readings) = (false, None);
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
    let awaits = |facts: &Facts| awaits_mark(&repair, facts);
    assert!(awaits(&off) && !awaits(&facts(&[Power::On])));
    policy(&mut off).enforce = false;
    assert!(!awaits(&off));
}
