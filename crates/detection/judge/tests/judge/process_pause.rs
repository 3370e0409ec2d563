//! Process pauses (scenario 16): the judge is stopped, suspended with its machine, or starved of
//! CPU. The time that it missed is no evidence.

use std::time::Duration;

use swimlet_judge::{
    Finding, IN_TREE_GRACE, Input, LATE_LOOK, LATE_MAX, MASS_FAILURE_WITHIN, Profile, ReadyStatus,
    Rule, Step, Verdict,
};
use swimlet_protocol::{AgentAnswer, Answer, Bounded, PortAnswer, Role, Verified};

use super::fake_cluster::Mark::{Node, Replicas};
use super::fake_cluster::{
    AgentState, FakeCluster, Kubelet, REPLICAS_LEAVE, both_steps, key, millis, node_name, secs,
};

/// How the judge learns of its pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PauseSignal {
    /// The caller sends `Input::Suspended`.
    Reported,
    /// The caller sends it twice for the same pause.
    ReportedTwice,
    /// The caller only calls late.
    LateCall,
}

const ALL_SIGNALS: [PauseSignal; 3] = [
    PauseSignal::Reported,
    PauseSignal::ReportedTwice,
    PauseSignal::LateCall,
];

impl FakeCluster {
    /// Stops the judge's process for `duration`, and lets it run again.
    fn pause(&mut self, duration: Duration, signal: PauseSignal) {
        self.stop(duration);
        match signal {
            PauseSignal::LateCall => self.feed(Input::Wake),
            PauseSignal::Reported => self.feed(Input::Suspended { missed: duration }),
            PauseSignal::ReportedTwice => {
                self.feed(Input::Suspended { missed: duration });
                self.feed(Input::Suspended { missed: duration });
            }
        }
    }
}

/// The node is silent for up to two full rounds and recovers while the judge is paused, so its
/// answers are lost.
#[test]
fn a_threshold_that_expires_during_a_pause_causes_no_mark() {
    for silent in [millis(1_500), millis(2_400)] {
        for signal in ALL_SIGNALS {
            let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
            // Rule out a heartbeat or a quick verifier reply as the reason for no mark.
            cluster.host("n3").heartbeats_stopped = true;
            cluster.verifier_latency = millis(400);
            cluster.host("n3").side = 1;

            cluster.run(silent);
            assert!(cluster.decided_marks.is_empty(), "{silent:?}: too early");
            cluster.host("n3").side = 0;
            cluster.pause(secs(6), signal);
            cluster.run(secs(60));
            assert_eq!(cluster.decided_marks, [], "{silent:?}, {signal:?}");
            assert_eq!(cluster.verdict("n3"), Verdict::Alive);
        }
    }
}

#[test]
fn a_delay_that_ends_during_a_pause_marks_no_node_that_is_back() {
    for signal in ALL_SIGNALS {
        let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
        cluster.kill("n3");
        cluster.run(secs(39));
        // Only peers show that the host is back.
        let host = cluster.host("n3");
        (host.power, host.heartbeats_stopped) = (true, true);
        cluster.verifier_latency = millis(400);
        cluster.pause(secs(6), signal);
        cluster.run(secs(45));
        let decided = Vec::from_iter(cluster.decided_marks.iter().map(|it| it.mark));
        assert_eq!(decided, [Replicas(Verdict::Unreachable)], "{signal:?}");
        assert!(cluster.was_restored("n3"), "{signal:?}");
    }
}

#[test]
fn evidence_from_before_a_pause_never_suffices() {
    for signal in ALL_SIGNALS {
        let mut cluster = FakeCluster::unaskable(12, &["a", "b", "c"], Profile::Default);
        cluster.host("n3").heartbeats_stopped = true;
        cluster.host("n3").side = 1;
        cluster.run(secs(3));
        // No observer probes the node any more, and no verifier answers.
        cluster.host("n3").agent = AgentState::Absent;
        cluster.verifier_latency = secs(3_600);
        cluster.pause(secs(10), signal);
        let standing = cluster.judge.standing(&node_name("n3")).unwrap();
        assert!(standing.suspected && standing.accusers == 0, "{signal:?}");
        cluster.run(secs(60));
        assert_eq!(cluster.decided_marks, [], "{signal:?}");
    }
}

#[test]
fn a_dead_node_is_marked_one_detection_interval_after_a_pause() {
    for profile in [Profile::Default, Profile::Fast, Profile::Cautious] {
        for signal in ALL_SIGNALS {
            let mut cluster = FakeCluster::of(12, &["a", "b", "c"], profile);
            cluster.kill("n3");
            cluster.run(profile.timing(Step::Replicas).threshold.min(secs(3)));
            assert!(cluster.decided_marks.is_empty());
            cluster.pause(secs(6), signal);
            let resumed = cluster.now;
            cluster.run_until(secs(60), |cluster| !cluster.marks("n3").is_empty());
            let took = cluster.marked_after("n3", resumed).unwrap();
            let detection = profile.timing(Step::Replicas).settling;
            assert!(
                (detection..=detection + millis(500)).contains(&took),
                "{profile:?}, {signal:?}: {took:?}"
            );
            let (_, decision) = cluster.decisions.last().unwrap();
            assert!(decision.evidence.began >= resumed, "{signal:?}");
            assert!(decision.evidence.rounds >= 2);
        }
    }
}

#[test]
fn a_dropped_sign_of_life_restarts_only_the_evidence_against_its_node() {
    let mut cluster = FakeCluster::of(30, &["a", "b", "c"], Profile::Default);
    cluster.kill("n3");
    cluster.kill("n4");
    cluster.run(secs(2));
    let dropped_at = cluster.now;
    cluster
        .judge
        .handle(dropped_at, Input::SignOfLifeDropped(key(Role::Agent, "n3")));
    cluster.run_until(secs(60), |cluster| !cluster.marks("n3").is_empty());
    let decided = Vec::from_iter(cluster.decided_marks.iter().map(|it| &it.node));
    assert_eq!(decided, ["n4", "n3"]);
    let detection = Profile::Default.timing(Step::Replicas).settling;
    assert!(cluster.marked_after("n4", dropped_at).unwrap() < secs(2));
    assert!(cluster.marked_after("n3", dropped_at).unwrap() >= detection);
    let (_, decision) = cluster.decisions.last().unwrap();
    assert!(decision.evidence.began >= dropped_at);
}

#[test]
fn a_crash_during_a_pause_is_marked_after_it() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.stop(secs(3));
    cluster.kill("n3");
    cluster.pause(secs(30), PauseSignal::LateCall);
    cluster.run_until(secs(15), |cluster| !cluster.marks("n3").is_empty());
    cluster.run(secs(60));
    assert_eq!(
        cluster.marks("n3"),
        [Replicas(Verdict::Unreachable), Node(Verdict::Unreachable)]
    );
    assert_eq!(cluster.decided_marks.len(), 2);
}

/// A loaded machine is always a few tenths of a second late.
#[test]
fn a_call_less_than_a_second_late_is_not_a_pause() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    let failed_at = cluster.now;
    cluster.kill("n3");
    cluster.run(secs(2));
    let due = cluster.judge.next_wake().unwrap();
    cluster.stop((due + LATE_MAX).since(cluster.now) - millis(20));
    cluster.run_until(secs(60), |cluster| !cluster.marks("n3").is_empty());
    let took = cluster.marked_after("n3", failed_at).unwrap();
    assert!(took <= REPLICAS_LEAVE.end + LATE_MAX, "{took:?}");
    assert_eq!(cluster.judge.stats().suspensions, 0);
    let due = cluster.judge.next_wake().unwrap();
    cluster.stop((due + LATE_MAX).since(cluster.now) + millis(20));
    cluster.run(secs(1));
    assert_eq!(cluster.judge.stats().suspensions, 1);
}

/// A short delay loses no input but queues it. The node's answer is queued behind the Lease read
/// that would complete the decision.
#[test]
fn queued_inputs_are_handled_before_a_late_tick() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.kill("n3");
    cluster.run_until(secs(10), |cluster| cluster.lease_reads == 2);
    assert!(
        cluster.decided_marks.is_empty(),
        "the Lease read is in flight"
    );
    cluster.stop(LATE_LOOK + millis(200));
    let node = cluster.node_ref("n3");
    cluster.feed(Input::Lease {
        node,
        read: swimlet_judge::LeaseRead::Renewed {
            fingerprint: cluster.hosts["n3"].lease.unwrap(),
            duration: Some(secs(40)),
            may_have_ended: false,
        },
    });
    assert_eq!(cluster.decided_marks, []);
    cluster.host("n3").power = true;
    cluster.feed(Input::FailureReport {
        accuser: key(Role::Agent, "n1"),
        subject: key(Role::Agent, "n3"),
        finding: Finding::Answered,
        age: millis(1),
        health: 0,
    });
    cluster.run(secs(30));
    assert_eq!(cluster.decided_marks, []);
}

/// The judge must still tick if it is only ever called every half second.
#[test]
fn a_late_tick_is_postponed_only_once() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    let rounds = cluster.judge.stats().rounds;
    cluster.kill("n3");
    for _ in 0..20 {
        cluster.stop(millis(480));
        for accuser in ["n1", "n2"] {
            cluster.feed(Input::FailureReport {
                accuser: key(Role::Agent, accuser),
                subject: key(Role::Agent, "n3"),
                finding: Finding::Missed {
                    silent: millis(500),
                },
                age: millis(10),
                health: 0,
            });
        }
        cluster.run(millis(20));
    }
    assert!(cluster.judge.stats().rounds > rounds);
    assert_eq!(cluster.judge.stats().suspensions, 0);
    assert!(cluster.judge.standing(&node_name("n3")).unwrap().suspected);
}

#[test]
fn a_pause_does_not_count_towards_missed_heartbeats() {
    for signal in ALL_SIGNALS {
        let mut cluster = FakeCluster::unaskable(12, &["a", "b", "c"], Profile::Default);
        // The kubelet port was never reached, so the evidence is weak.
        cluster.host("n3").port_baseline = false;
        cluster.kill("n3");
        cluster.run(secs(10));
        cluster.pause(secs(30), signal);
        let resumed = cluster.now;
        cluster.run_until(secs(60), |cluster| !cluster.marks("n3").is_empty());
        let took = cluster.marked_after("n3", resumed).unwrap();
        assert!(
            (millis(20_800)..=secs(30)).contains(&took),
            "{signal:?}: {took:?}"
        );
    }
}

#[test]
fn a_pause_does_not_count_towards_a_dead_kubelets_grace_period() {
    for signal in ALL_SIGNALS {
        let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
        cluster.host("n3").kubelet = Kubelet::Killed;
        cluster.run(secs(30));
        cluster.pause(secs(30), signal);
        let resumed = cluster.now;
        cluster.await_node_mark("n3", secs(120));
        let took = cluster.marked_after("n3", resumed).unwrap();
        assert!(took >= IN_TREE_GRACE, "{signal:?}: {took:?}");
        assert_eq!(cluster.marks("n3"), both_steps(Verdict::KubeletDown));
    }
}

/// The pause restarts the evidence, so the heartbeat no longer comes after its start.
#[test]
fn a_heartbeat_before_a_pause_still_refutes_the_evidence() {
    for signal in ALL_SIGNALS {
        let mut cluster = FakeCluster::unaskable(12, &["a", "b", "c"], Profile::Default);
        cluster.host("n3").heartbeats_stopped = true;
        cluster.host("n3").side = 1;
        cluster.run(millis(2_500));
        cluster.report_status("n3", ReadyStatus::True);
        cluster.run(millis(500));
        cluster.pause(secs(6), signal);
        cluster.run(secs(12));
        assert_eq!(cluster.decided_marks, [], "{signal:?}");
        assert_eq!(cluster.verdict("n3"), Verdict::MeshCutOff, "{signal:?}");
        // The node is marked if no further heartbeat arrives.
        cluster.run_until(secs(60), |cluster| !cluster.marks("n3").is_empty());
        assert_eq!(
            cluster.decisions.last().unwrap().1.rule,
            Rule::NoPacketFromHost
        );
    }
}

#[test]
fn a_pause_does_not_count_towards_the_zone_confirmation_window() {
    for signal in ALL_SIGNALS {
        let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
        cluster.update_hosts([0, 1, 2], |host| host.power = false);
        cluster.run_until(secs(10), |cluster| cluster.breakers().zone_confirmation);
        cluster.run(secs(10));
        cluster.pause(MASS_FAILURE_WITHIN, signal);
        cluster.run(MASS_FAILURE_WITHIN - secs(13));
        assert!(cluster.breakers().zone_confirmation, "{signal:?}");
        cluster.run(secs(6));
        assert!(!cluster.breakers().zone_confirmation, "{signal:?}");
    }
}

/// A marked node is verified slowly, so it has too few witnesses for a while after the pause.
#[test]
fn a_marked_node_keeps_its_verdict_across_a_pause() {
    for signal in ALL_SIGNALS {
        let mut cluster = FakeCluster::of(6, &["a", "b", "c"], Profile::Default);
        cluster.kill_and_await_node_mark("n3");
        cluster.run(secs(10));
        let name = node_name("n3");
        let since = cluster.judge.standing(&name).unwrap().since;
        cluster.notices.clear();
        cluster.pause(secs(5), signal);
        for _ in 0..60 {
            cluster.run(secs(1));
            let standing = cluster.judge.standing(&name).unwrap();
            assert_eq!(standing.verdict, Verdict::Unreachable, "{signal:?}");
            assert_eq!(standing.since, since, "{signal:?}");
        }
        assert!(cluster.notices.is_empty(), "{:?}", cluster.notices);
    }
}

/// No agent was heard during the pause, which must neither open suspicions nor trip the quorum breaker.
#[test]
fn agents_get_time_to_report_after_a_pause() {
    for signal in ALL_SIGNALS {
        let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
        let rounds = cluster.judge.stats().rounds;
        cluster.pause(secs(120), signal);
        cluster.run(secs(60));
        assert_eq!(
            cluster.judge.stats().rounds,
            rounds,
            "no suspicion was opened"
        );
        assert!(cluster.outputs.is_empty(), "{:?}", cluster.outputs);
        assert!(cluster.notices.is_empty(), "{:?}", cluster.notices);
        assert!(cluster.decided_marks.is_empty());
    }
}

/// The transport decides whom a dropped answer concerns, and cannot import the thresholds.
#[test]
fn a_contact_within_the_longest_failure_threshold_is_a_sign_of_life() {
    let subject = key(Role::Agent, "n1");
    let longest = Profile::Cautious.timing(Step::Node).threshold;
    let answer = Answer {
        index: 0,
        subject,
        agent: AgentAnswer::Silent,
        agent_reached_ms: Some(longest.as_millis() as u32 - 1),
        port: PortAnswer::Silent,
        port_baseline: true,
    };
    let verified = Verified {
        round: 1,
        health: 0,
        answers: Bounded::fill(&mut [answer].into_iter()),
    };
    assert_eq!(Vec::from_iter(verified.vouches_for()), [subject]);
}
