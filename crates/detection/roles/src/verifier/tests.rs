use std::net::SocketAddr;

use swimlet_protocol::{AgentAnswer, VerifySubject};

use super::*;

const HEALTHY: PortAnswer = PortAnswer::Tls { names_node: true };
const REQUESTER: MemberKey = MemberKey(1);
const START: Moment = Moment::from_micros(1_000_000);

fn subject(index: u64) -> VerifySubject {
    let [.., high, low] = index.to_be_bytes();
    VerifySubject {
        subject: MemberKey(1_000 + index),
        kubelet: SocketAddr::from(([10, 0, high, low], 10_250)),
    }
}

fn request(round: u32, subjects: impl Iterator<Item = u64>) -> Input {
    Input::Asked {
        by: REQUESTER,
        request: Verify {
            round,
            subjects: Bounded::fill(&mut subjects.map(subject)),
        },
    }
}

fn drain(verifier: &mut Verifier) -> Vec<Output> {
    std::iter::from_fn(|| verifier.poll()).collect()
}

/// Returns the tokens of the requested probes, and of the requested port checks.
fn tokens(outputs: &[Output]) -> (Vec<u64>, Vec<u64>) {
    let (mut probes, mut checks) = (Vec::new(), Vec::new());
    for output in outputs {
        match output {
            Output::ProbeAgent { token, .. } => probes.push(*token),
            Output::CheckPort { token, .. } => checks.push(*token),
            Output::Subjects | Output::Answer { .. } => {}
        }
    }
    (probes, checks)
}

fn answers(outputs: Vec<Output>) -> Vec<(u32, Vec<Answer>)> {
    let answer = |output| match output {
        Output::Answer { to, round, answers } => {
            assert_eq!(to, REQUESTER);
            Some((round, answers.into_vec()))
        }
        _ => None,
    };
    outputs.into_iter().filter_map(answer).collect()
}

fn checked(token: u64, answer: PortAnswer) -> Input {
    Input::Checked { token, answer }
}

fn probed(token: u64, outcome: ProbeOutcome, contact_before: Option<Moment>) -> Input {
    Input::Probed {
        token,
        outcome,
        contact_before,
    }
}

/// Verifies one subject whose agent and port are both silent, and returns the answer.
fn verify_silent_subject(
    verifier: &mut Verifier,
    now: Moment,
    contact_before: Option<Moment>,
) -> Answer {
    verifier.handle(now, request(1, 0..1));
    let (probes, checks) = tokens(&drain(verifier));
    let outcome = ProbeOutcome::NotReached;
    verifier.handle(now, probed(probes[0], outcome, contact_before));
    verifier.handle(now, checked(checks[0], PortAnswer::Silent));
    answers(drain(verifier))[0].1[0]
}

#[test]
fn a_request_is_answered_in_subject_order_once_all_results_are_in() {
    let mut verifier = Verifier::new(START, Role::Agent);
    verifier.handle(START, request(7, 0..3));
    let (probes, checks) = tokens(&drain(&mut verifier));
    assert_eq!((probes.len(), checks.len()), (3, 3));
    for &token in probes.iter().rev() {
        verifier.handle(START, probed(token, ProbeOutcome::Reached, None));
    }
    verifier.handle(START, checked(checks[2], PortAnswer::Refuses));
    verifier.handle(START, checked(checks[0], HEALTHY));
    assert_eq!(drain(&mut verifier), [], "one check is still in flight");
    verifier.handle(START, checked(checks[1], PortAnswer::Accepts));
    let answered = answers(drain(&mut verifier));
    let [(7, results)] = &answered[..] else {
        panic!("{answered:?}");
    };
    let ports: Vec<_> = results.iter().map(|answer| answer.port).collect();
    assert_eq!(ports, [HEALTHY, PortAnswer::Accepts, PortAnswer::Refuses]);
    for (index, answer) in results.iter().enumerate() {
        assert_eq!(usize::from(answer.index), index);
        assert_eq!(answer.subject, subject(index as u64).subject);
        assert_eq!(answer.agent, AgentAnswer::Answers);
        assert_eq!(answer.agent_reached_ms, Some(0));
    }
}

/// Scenario 36: silence is evidence only on a path that worked recently.
#[test]
fn an_answer_says_whether_a_silent_path_worked_recently() {
    let mut verifier = Verifier::new(START, Role::Agent);
    let answer = verify_silent_subject(&mut verifier, START, None);
    assert_eq!(
        (answer.agent, answer.port),
        (AgentAnswer::Silent, PortAnswer::Silent)
    );
    assert!(answer.agent_reached_ms.is_none() && !answer.port_baseline);

    verifier.handle(START, request(2, 0..1));
    let (probes, checks) = tokens(&drain(&mut verifier));
    verifier.handle(START, probed(probes[0], ProbeOutcome::Reached, None));
    verifier.handle(START, checked(checks[0], HEALTHY));
    drain(&mut verifier);
    let later = START + Duration::from_secs(3);
    let answer = verify_silent_subject(&mut verifier, later, Some(START));
    assert!(answer.agent_reached_ms == Some(3_000) && answer.port_baseline);
    assert_eq!(verifier.paths(START), 1);

    let late = START + crate::baseline::WINDOW + Duration::from_secs(1);
    let answer = verify_silent_subject(&mut verifier, late, Some(START));
    assert!(answer.agent_reached_ms.is_none() && !answer.port_baseline);
}

/// A verifier that misses its own timeouts is degraded, and must not report a failure.
#[test]
fn a_missing_result_is_reported_as_untried_not_silent() {
    let mut verifier = Verifier::new(START, Role::Agent);
    verifier.handle(START, request(1, 0..1));
    let (probes, checks) = tokens(&drain(&mut verifier));
    let end = START + AGENT_TIMEOUT;
    let mut seen = Vec::new();
    while verifier.next_wake() <= end {
        verifier.handle(verifier.next_wake(), Input::Wake);
        seen.extend(drain(&mut verifier));
    }
    let answered = answers(seen);
    let [(1, results)] = &answered[..] else {
        panic!("{answered:?}");
    };
    assert_eq!(results[0].agent, AgentAnswer::Untried);
    assert_eq!(results[0].port, PortAnswer::Untried);
    // Late results are ignored.
    verifier.handle(end, probed(probes[0], ProbeOutcome::Reached, None));
    verifier.handle(end, checked(checks[0], HEALTHY));
    assert_eq!(answers(drain(&mut verifier)), []);
    assert_eq!(verifier.paths(end), 0);
}

#[test]
fn requests_beyond_the_bound_are_refused_and_counted() {
    let mut verifier = Verifier::new(START, Role::Agent);
    for round in 0..10 {
        verifier.handle(START, request(round, 0..1));
    }
    let (probes, _) = tokens(&drain(&mut verifier));
    assert_eq!(probes.len(), REQUESTS_MAX_AGENT);
    assert_eq!(verifier.stats().requests_refused, 2);
}

/// In a mass failure, checks beyond the limit are queued. Those that wait too long are reported as
/// untried.
#[test]
fn port_checks_beyond_the_limit_are_queued_and_skipped_when_late() {
    const REQUESTS: u32 = 60;
    let mut verifier = Verifier::new(START, Role::Aggregator);
    let size = SUBJECTS_MAX as u64;
    for round in 0..REQUESTS {
        let first = u64::from(round) * size;
        verifier.handle(START, request(round, first..first + size));
    }
    let (probes, mut checks) = tokens(&drain(&mut verifier));
    let all = REQUESTS as usize * SUBJECTS_MAX;
    assert_eq!((probes.len(), checks.len()), (all, CHECKS_MAX));
    for token in probes {
        verifier.handle(START, probed(token, ProbeOutcome::NotReached, None));
    }
    let soon = START + Duration::from_millis(100);
    verifier.handle(soon, checked(checks.remove(0), PortAnswer::Silent));
    let next = drain(&mut verifier);
    let [Output::CheckPort { token, limit, .. }] = &next[..] else {
        panic!("{next:?}");
    };
    assert_eq!(*limit, PORT_TIMEOUT - Duration::from_millis(100));
    checks.push(*token);

    let late = START + WAIT_MAX;
    assert_eq!(verifier.next_wake(), late);
    verifier.handle(late, Input::Wake);
    let outputs = drain(&mut verifier);
    assert_eq!(tokens(&outputs).1, [], "expired checks must not start");
    // Requests whose checks were all skipped are answered now.
    let mut answered = answers(outputs);
    let untried = all - CHECKS_MAX - 1;
    assert_eq!(verifier.stats().checks_untried, untried as u64);
    for token in checks {
        verifier.handle(late, checked(token, PortAnswer::Silent));
        answered.extend(answers(drain(&mut verifier)));
    }
    assert_eq!(answered.len(), REQUESTS as usize);
    let results = answered.iter().flat_map(|(_, results)| results);
    let skipped = results.filter(|answer| answer.port == PortAnswer::Untried);
    assert_eq!(skipped.count(), untried);
}

/// The sweep runs alongside verification, and must not flood the cluster.
#[test]
fn the_sweep_checks_every_port_within_its_concurrency_limit() {
    let mut verifier = Verifier::new(START, Role::Aggregator);
    let port = |index| KubeletPort {
        address: subject(index).kubelet,
        node: format!("n{index}").parse().unwrap(),
    };
    verifier.handle(START, Input::Sweep((0..200).map(port).collect()));
    let mut in_flight = VecDeque::new();
    let mut reached = std::collections::BTreeSet::new();
    let end = START + Duration::from_secs(62);
    let mut peak = 0;
    while verifier.next_wake() <= end {
        let now = verifier.next_wake();
        verifier.handle(now, Input::Wake);
        for output in drain(&mut verifier) {
            if let Output::CheckPort { token, port, .. } = output {
                in_flight.push_back(token);
                reached.insert(port);
            }
        }
        peak = peak.max(in_flight.len());
        // Delays the results until the verifier reaches its limit.
        if in_flight.len() >= BASELINE_CHECKS_MAX {
            for token in in_flight.drain(..) {
                verifier.handle(now, checked(token, HEALTHY));
            }
        }
    }
    assert!(peak <= BASELINE_CHECKS_MAX, "{peak}");
    assert_eq!(reached.len(), 200);
}

/// A check whose result never arrives must not block later baseline checks.
#[test]
fn a_baseline_check_without_a_result_times_out() {
    let mut verifier = Verifier::new(START, Role::Agent);
    let watched = vec![
        KubeletPort {
            address: subject(0).kubelet,
            node: "n0".parse().unwrap(),
        },
        KubeletPort {
            address: subject(1).kubelet,
            node: "n1".parse().unwrap(),
        },
    ];
    let mut checked_ports = Vec::new();
    let end = START + Duration::from_secs(10);
    while verifier.next_wake() <= end {
        let now = verifier.next_wake();
        verifier.handle(now, Input::Wake);
        while let Some(output) = verifier.poll() {
            match output {
                Output::Subjects => verifier.handle(now, Input::Subjects(watched.clone())),
                Output::CheckPort { port, .. } => checked_ports.push(port),
                other => panic!("{other:?}"),
            }
        }
    }
    assert_eq!(checked_ports, [subject(0).kubelet, subject(1).kubelet]);
}
