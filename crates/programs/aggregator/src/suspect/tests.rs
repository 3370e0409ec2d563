use swimlet_judge::{Config, Input, NodeSeen, PodOrder};
use swimlet_protocol::MemberKey;

use swimlet_judge::{ROUNDS_MIN, ReadyStatus, Verdict};

use super::*;

const OURS: &str = "NodeUnreachableFromPeers";
const KUBERNETES: &str = "NodeStatusUnknown";

fn at(seconds: u64) -> Moment {
    Moment::ORIGIN + Duration::from_secs(seconds)
}

/// The leader's explanation of a Node that is Unknown, once its evidence for `verdict` is complete.
pub(crate) fn explained(reason: &str, verdict: Verdict) -> Explanation {
    let node = NodeRef {
        name: "a".parse().unwrap(),
        uid: "u".into(),
    };
    let seen = NodeSeen {
        node: node.clone(),
        key: MemberKey(1),
        zone: "z".parse().unwrap(),
        addresses: Vec::new(),
        kubelet_port: 10_250,
        ready: Some(ReadyCondition {
            status: ReadyStatus::Unknown,
            ours: false,
            reason: reason.to_owned(),
            heartbeat: None,
            transition: None,
        }),
        hold: false,
        cordoned: false,
        deleting: false,
        reclaimed: false,
        lifecycle: Vec::new(),
        agentless: false,
    };
    let mut judge = Judge::new(at(0), Config::new(MemberKey(2)));
    judge.handle(at(1), Input::Node(seen));
    let mut explanation = judge.explain(&node.name).unwrap();
    let found = explanation.found.as_mut().unwrap();
    (found.verdict, found.is_due) = (verdict, true);
    explanation.may_write = true;
    explanation.is_confirmed_unreachable = verdict == Verdict::Unreachable;
    explanation
}

/// A Node that was marked at second 100, with witnesses for `verdict`.
fn marked(reason: &str, verdict: Verdict) -> Explanation {
    let mut explanation = explained(reason, verdict);
    explanation.standing.verdict = Verdict::Unreachable;
    explanation.found.as_mut().unwrap().evidence.rounds = ROUNDS_MIN;
    let ready = explanation.seen.ready.as_mut().unwrap();
    (ready.ours, ready.transition) = (reason != KUBERNETES, Some(100_000_000));
    explanation
}

#[test]
fn any_mark_needs_current_evidence_of_an_unreachable_host() {
    for reason in [OURS, KUBERNETES, "KubeletUnresponsive"] {
        for verdict in Verdict::ALL {
            let suspect = Suspect::new(marked(reason, verdict), false);
            assert_eq!(suspect.is_unreachable, verdict == Verdict::Unreachable);
        }
    }
    let mut inherited = marked(OURS, Verdict::Unreachable);
    inherited.found.as_mut().unwrap().evidence.rounds = 1;
    assert!(!Suspect::new(inherited, false).is_unreachable);
    let in_a_minority = Suspect::new(marked(KUBERNETES, Verdict::Unreachable), true);
    assert!(!in_a_minority.is_unreachable);
}

#[test]
fn a_mark_of_replicas_counts_after_4_s_of_complete_evidence_of_an_unreachable_host() {
    let counts = |verdict, is_due, silent_ms, pod_order| {
        let mut explanation = marked("KubeletReady", verdict);
        explanation.seen.ready.as_mut().unwrap().status = ReadyStatus::True;
        explanation.standing.node_mark_in = Some(Duration::from_secs(30));
        explanation.pod_order = pod_order;
        let found = explanation.found.as_mut().unwrap();
        (found.is_due, found.evidence.duration) = (is_due, Duration::from_millis(silent_ms));
        let suspect = Suspect::new(explanation, false);
        suspect.is_pods_only && suspect.is_unreachable
    };
    for verdict in Verdict::ALL {
        let expected = verdict == Verdict::Unreachable;
        assert_eq!(
            counts(verdict, true, 4_000, PodOrder::MarkReplicas),
            expected
        );
    }
    assert!(!counts(
        Verdict::Unreachable,
        false,
        4_000,
        PodOrder::MarkReplicas
    ));
    assert!(!counts(
        Verdict::Unreachable,
        true,
        3_999,
        PodOrder::MarkReplicas
    ));
    assert!(!counts(Verdict::Unreachable, true, 4_000, PodOrder::Wait));
}

#[test]
fn a_kubelet_port_that_witnesses_never_reached_is_not_silent() {
    let is_silent = [Port::Silent, Port::NeverReachable].map(|port| {
        let mut explanation = marked(OURS, Verdict::Unreachable);
        explanation.found.as_mut().unwrap().evidence.port = port;
        Suspect::new(explanation, false).is_port_silent
    });
    assert_eq!(is_silent, [true, false]);
}

#[test]
fn each_unknown_condition_has_its_own_order_and_a_ready_node_has_none() {
    let id = |change: fn(&mut ReadyCondition)| {
        let mut explanation = marked(OURS, Verdict::Unreachable);
        change(explanation.seen.ready.as_mut().unwrap());
        Suspect::new(explanation, false).order_id()
    };
    // Consecutive releases must agree on it.
    assert_eq!(id(|_| {}), Some(8_454_048_128_088_538_448));
    assert_ne!(id(|_| {}), id(|ready| ready.transition = Some(1)));
    assert_eq!(id(|ready| ready.status = ReadyStatus::True), None);
}

#[test]
fn a_silence_that_was_noticed_late_starts_at_the_mark_or_the_last_sign_of_life() {
    let start = |reason, noticed, heard: Option<u64>, answered: Option<u64>| {
        let mut suspect = Suspect::new(marked(reason, Verdict::Unreachable), false);
        (suspect.silent_since, suspect.heard) = (Some(at(noticed)), heard.map(at));
        let wall = Timestamp::from_second(600).unwrap();
        let silent_for = suspect.silent_for(answered.map(at), Duration::ZERO, at(600), wall);
        600 - silent_for.unwrap().as_secs()
    };
    assert_eq!(start(OURS, 96, Some(90), None), 96);
    // The leader has just started.
    assert_eq!(start(OURS, 590, None, None), 100);
    assert_eq!(start(KUBERNETES, 590, None, None), 70);
    // The kubelet died first, and the host much later.
    assert_eq!(start(KUBERNETES, 590, Some(585), None), 590);
    assert_eq!(start(KUBERNETES, 590, Some(50), Some(589)), 590);
    assert_eq!(start(KUBERNETES, 590, Some(300), None), 315);
}

#[test]
fn a_new_leader_dates_a_delayed_marks_silence_from_before_the_delay() {
    let mut suspect = Suspect::new(marked(OURS, Verdict::Unreachable), false);
    suspect.silent_since = Some(at(590));
    let (delay, wall) = (
        Duration::from_secs(40),
        Timestamp::from_second(600).unwrap(),
    );
    assert_eq!(
        suspect.silent_for(None, delay, at(600), wall),
        Some(at(600) - at(62))
    );
}
