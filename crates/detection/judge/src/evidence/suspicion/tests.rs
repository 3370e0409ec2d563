use super::*;
use crate::tests::{HANG, NO_PATH, ONLY_AGENT, ONLY_PORT, REFUSAL, SILENCE, TLS, at, check};

/// A node can be cut off until all its peers are replaced. The new peers' reports must count.
#[test]
fn a_full_suspicion_evicts_the_least_recently_active_accuser() {
    let now = Moment::from_micros(1_000_000);
    let mut suspicion = Suspicion::new(now);
    let accuser = |number: usize| MemberKey(number as u64);
    for number in 0..ACCUSERS_MAX {
        assert!(suspicion.record_report(accuser(number), now));
    }
    assert!(
        suspicion.record_report(accuser(0), now),
        "a known accuser needs no room"
    );
    assert!(!suspicion.record_report(accuser(ACCUSERS_MAX), now));
    let kept: Vec<_> = suspicion.accusers().map(|(key, _)| key).collect();
    let expected: Vec<_> = (0..=ACCUSERS_MAX)
        .filter(|n| *n != 1)
        .map(accuser)
        .collect();
    assert_eq!(kept, expected);
}

/// The first round asked one of two observers, and the mesh replaced both before the second.
#[test]
fn a_previous_observer_that_was_never_asked_goes_first() {
    let mut suspicion = Suspicion::new(Moment::from_micros(1_000_000));
    let previous = [MemberKey(1), MemberKey(2)];
    suspicion.note_asked(&previous[1..], 7);
    suspicion.note_observers(&previous);
    assert_eq!(suspicion.asked().collect::<Vec<_>>(), previous);
    assert!(suspicion.asked_last(previous[0]) < suspicion.asked_last(previous[1]));
}

#[test]
fn a_long_suspicion_remembers_a_bounded_number_of_verifiers() {
    let mut suspicion = Suspicion::new(at(0));
    for turn in 0..=ASKED_KEPT {
        suspicion.note_asked(&[MemberKey(turn as u64)], turn);
    }
    assert!(suspicion.asked().count() <= ASKED_KEPT);
}

#[test]
fn another_host_at_a_reused_address_does_not_answer_for_the_node() {
    let counts = |answer: AnswerSeen, is_own_address| {
        let check = Check {
            is_own_address,
            ..check(&answer)
        };
        Findings::default().add(check).is_some()
    };
    for answer in [TLS, HANG, REFUSAL] {
        assert!(counts(answer, true) && !counts(answer, false));
    }
    let port = PortAnswer::Tls { names_node: true };
    assert!(counts(AnswerSeen { port, ..TLS }, false));
}

#[test]
fn only_a_healthy_verifier_that_lost_every_address_is_a_witness() {
    let degraded = HEALTH_COUNTED_MAX + 1;
    // The results are: a silence, a failure, a possible path.
    for (answer, health, unchecked, expected) in [
        (ONLY_AGENT, 0, 1, [true, true, true]),
        (ONLY_PORT, 0, 1, [true, true, true]),
        (REFUSAL, 0, 1, [false, true, true]),
        (NO_PATH, 0, 1, [false, false, false]),
        (NO_PATH, 0, 2, [false, false, true]),
        (SILENCE, 0, 2, [false, false, true]),
        (SILENCE, degraded, 1, [false, false, true]),
    ] {
        let mut found = Findings {
            unchecked,
            ..Findings::default()
        };
        found.add(Check {
            health,
            ..check(&answer)
        });
        let results = [found.is_silence(), found.is_failure(), found.has_path()];
        assert_eq!(results, expected, "{found:?}");
    }
}

#[test]
fn an_agent_that_was_not_probed_is_not_lost() {
    let (mut found, mut answer) = (Findings::default(), ONLY_AGENT);
    answer.agent = AgentAnswer::Untried;
    found.add(check(&answer));
    assert!(!found.lost_agent());
}
