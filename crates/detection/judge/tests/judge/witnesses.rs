//! Which reports count as evidence, for how long, and what overrides them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use swimlet_judge::{
    ASKS_MAX, Finding, Input, MemberChange, Notice, Output, Profile, REVERT_EXCUSED_WITHIN,
    ReadyStatus, Rule, Verdict,
};
use swimlet_protocol::{Check, MemberKey, Role};

use super::fake_cluster::{FakeCluster, Kubelet, REPLICAS_LEAVE, both_steps, key, millis, secs};

/// Any answer resets the silence, even a false one. The missing heartbeats still mark the node,
/// after the grace period.
#[test]
fn one_verifier_cannot_keep_a_dead_node_alive_for_ever() {
    for profile in [Profile::Default, Profile::Fast] {
        let mut cluster = FakeCluster::of(12, &["a", "b", "c"], profile);
        cluster.host("n1").reports_all_alive = true;
        for (count, name) in ["n3", "n7"].into_iter().enumerate() {
            let failed_at = cluster.now;
            cluster.kill(name);
            cluster.run_until(secs(150), |cluster| !cluster.marks(name).is_empty());
            let took = cluster.marked_after(name, failed_at).unwrap();
            assert!(took >= secs(50), "{profile:?}: {took:?}");
            assert_eq!(cluster.marked_nodes(), count + 1);
            cluster.run(secs(120));
        }
        assert_eq!(cluster.judge.stats().reports_discredited, 0);
    }
}

/// Its accusers in other zones are honest, so they must detect the next crash as fast as usual.
#[test]
fn a_node_that_only_one_zone_reaches_discredits_no_accuser() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.update_hosts((0..12).filter(|index| index % 3 == 1), |host| {
        host.reaches_all = true;
    });
    let isolated = cluster.host("n3");
    (isolated.side, isolated.heartbeats_stopped) = (1, true);
    cluster.run(secs(40));
    assert_eq!(cluster.decided_marks, []);
    assert_eq!(cluster.judge.stats().reports_discredited, 0);
    let failed_at = cluster.now;
    cluster.kill("n8");
    cluster.run_until(secs(10), |cluster| !cluster.marks("n8").is_empty());
    assert!(cluster.marked_after("n8", failed_at).unwrap() < REPLICAS_LEAVE.end);
}

/// After the answer only one member misses the node, which is too few.
#[test]
fn an_answer_clears_all_earlier_accusations() {
    let mut cluster = FakeCluster::unaskable(12, &["a", "b", "c"], Profile::Default);
    let host = cluster.host("n3");
    (host.side, host.heartbeats_stopped, host.hold) = (1, true, true);
    host.lease_duration = secs(480);
    cluster.send_node("n3");
    cluster.run(secs(60));
    cluster.sends_reports = false;
    cluster.aggregators.clear();
    cluster.update_hosts((0..12).filter(|index| *index != 9), |host| {
        host.frozen_verifier = true;
    });
    let report = |accuser: &str, finding, age| Input::FailureReport {
        accuser: key(Role::Agent, accuser),
        subject: key(Role::Agent, "n3"),
        finding,
        age,
        health: 0,
    };
    let silent = millis(20);
    cluster.feed(report("n9", Finding::Missed { silent }, millis(10)));
    cluster.feed(report("n0", Finding::Answered, millis(100)));
    cluster.host("n3").hold = false;
    cluster.send_node("n3");
    cluster.run(secs(60));
    assert_eq!(cluster.decided_marks, []);
}

/// The kubelet reverts the mark, and the node crashes before any peer reaches it.
#[test]
fn a_node_that_crashes_right_after_recovery_is_marked_again() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.kill_and_await_node_mark("n3");
    cluster.run(secs(30));
    cluster.report_status("n3", ReadyStatus::True);
    cluster.run_until(secs(90), |cluster| cluster.node_marks() == 2);
    let reverted = (Verdict::MeshCutOff, Rule::TakenBack);
    assert!(cluster.verdicts("n3").contains(&reverted));
}

/// A new judge does not know that these agents have long been wrong. Trusting them would make their
/// nodes flap at each failover.
#[test]
fn a_new_judge_does_not_mark_on_self_checks_that_never_passed() {
    let mut cluster = FakeCluster::empty(Profile::Default);
    for index in 0..9 {
        cluster.add(&format!("n{index}"), ["a", "b", "c"][index % 3]);
    }
    for name in ["n4", "n5"] {
        cluster.host(name).lease = None;
    }
    cluster.host("n4").reported_checks = Some((Check::Passing, Check::Failing));
    cluster.host("n5").reported_checks = Some((Check::Failing, Check::Passing));
    cluster.host("n7").kubelet = Kubelet::Killed;
    cluster.start();
    cluster.feed(Input::Leadership(true));
    // A dead kubelet is still marked, no later than by the in-tree controller.
    cluster.await_node_mark("n7", secs(60));
    assert_eq!(cluster.marks("n7"), both_steps(Verdict::KubeletDown));
    cluster.run(secs(1_800));
    assert_eq!(cluster.writes.len(), 2, "{:?}", cluster.writes);
    cluster.host("n5").kubelet = Kubelet::Killed;
    cluster.run_until(secs(1_200), |cluster| !cluster.marks("n5").is_empty());
}

/// Only its heartbeats show a new judge whether such a node is dead or has long been cut off.
#[test]
fn a_new_judge_does_not_mark_a_node_that_was_already_cut_off() {
    for index in 0..12 {
        let mut cluster = FakeCluster::empty(Profile::Default);
        for node in 0..12 {
            cluster.add(&format!("n{node}"), ["a", "b", "c"][node % 3]);
        }
        let name = format!("n{index}");
        cluster.host(&name).side = 1;
        cluster.feed(Input::Member {
            key: key(Role::Agent, &name),
            change: MemberChange::Joined,
            aggregator: false,
            host: None,
            heard_age: Some(secs(600)),
        });
        cluster.start();
        cluster.feed(Input::Leadership(true));
        cluster.run(secs(120));
        assert_eq!(cluster.decided_marks, [], "{name}");
        cluster.kill(&name);
        cluster.run_until(secs(90), |cluster| cluster.writes.len() == 1);
    }
}

/// The accusers alone would not include the observer that still reaches the node.
#[test]
fn a_new_leader_asks_the_observers_of_an_open_suspicion() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.feed(Input::Leadership(false));
    cluster.host("n0").reaches_all = true;
    let isolated = cluster.host("n3");
    (isolated.side, isolated.heartbeats_stopped) = (1, true);
    cluster.run(secs(10));
    cluster.feed(Input::Leadership(true));
    // Stop before 50 s, when the missing heartbeats alone would mark the node.
    cluster.run(secs(45));
    assert_eq!(cluster.decided_marks, []);
}

/// The first step needs only two rounds, so every observer must be asked before any is asked twice.
#[test]
fn any_one_observer_that_reaches_the_node_prevents_its_mark() {
    for observer in ["n0", "n1", "n10", "n11", "n2", "n4", "n5", "n6", "n7", "n8"] {
        let mut cluster = FakeCluster::of(12, &["a"], Profile::Default);
        cluster.host(observer).reaches_all = true;
        let isolated = cluster.host("n3");
        (isolated.side, isolated.heartbeats_stopped) = (1, true);
        cluster.run(secs(30));
        assert_eq!(cluster.decided_marks, [], "{observer}");
    }
}

/// After a reboot, the kubelet often reverts the mark before any peer reaches the node.
#[test]
fn a_revert_is_reported_only_if_no_peer_reaches_the_node_for_a_minute() {
    let notice_time = |cluster: &FakeCluster| {
        let is_revert = |notice: &Notice| matches!(notice, Notice::TakenBack { .. });
        let mut notices = cluster.notices.iter();
        notices
            .find(|(_, notice)| is_revert(notice))
            .map(|(at, _)| *at)
    };
    for (unreachable_for, expects_notice) in [(secs(30), false), (secs(300), true)] {
        let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
        cluster.kill_and_await_node_mark("n3");
        let host = cluster.host("n3");
        (host.power, host.side) = (true, 1);
        let back = cluster.now;
        cluster.run(unreachable_for);
        assert_eq!(cluster.judge.stats().reverts, 1);

        assert_eq!(cluster.decided_marks.len(), 2, "it is not marked again");
        cluster.host("n3").side = 0;
        cluster.run(secs(300));
        let after = notice_time(&cluster).map(|at| at.since(back));
        assert_eq!(after.is_some(), expects_notice, "{after:?}");
        assert!(after.is_none_or(|after| after > REVERT_EXCUSED_WITHIN));
    }
}

#[test]
fn an_earlier_api_cut_off_does_not_suppress_a_later_one() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    for name in ["n3", "n7"] {
        cluster.host(name).reaches_api = false;
        cluster.await_node_mark(name, secs(120));
        assert_eq!(cluster.marks(name), both_steps(Verdict::ApiCutOff));
        cluster.run(secs(300));
    }
}

/// A large tick takes long on a slow machine, and must not invalidate the evidence.
#[test]
fn the_judges_own_cpu_time_is_not_a_pause() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    let failed_at = cluster.now;
    cluster.kill("n3");
    cluster.run(secs(2));
    let work = millis(1_700);
    cluster.stop(work);
    cluster.judge.handle(cluster.now, Input::Worked(work));
    cluster.run_until(secs(60), |cluster| !cluster.marks("n3").is_empty());
    assert_eq!(cluster.judge.stats().suspensions, 0);
    let took = cluster.marked_after("n3", failed_at).unwrap();
    assert!(took <= REPLICAS_LEAVE.end + work, "{took:?}");
    // Reported work covers only one call. Lateness counts from the requested wake-up.
    cluster.run_until(secs(2), |cluster| {
        cluster.judge.next_wake() <= Some(cluster.now + millis(100))
    });
    cluster.stop(work);
    cluster.run(secs(1));
    assert_eq!(cluster.judge.stats().suspensions, 1);
}

/// Members that were cut off have missed all their subjects for that long.
#[test]
fn probes_that_failed_while_the_accuser_was_cut_off_do_not_count() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Cautious);
    cluster.update_hosts([1, 2], |host| host.side = 1);
    cluster.run(secs(60));
    cluster.update_hosts([1, 2], |host| host.side = 0);
    cluster.run(secs(1));
    let failed_at = cluster.now;
    cluster.kill("n5");
    for accuser in ["n1", "n2"] {
        let accuser = cluster.hosts[accuser].key;
        cluster.accuse(accuser, "n5", secs(60));
    }
    cluster.run_until(secs(60), |cluster| !cluster.marks("n5").is_empty());
    let took = cluster.marked_after("n5", failed_at).unwrap();
    assert!(took >= secs(14), "{took:?}");
}

#[test]
fn dropped_verification_requests_are_spread_over_all_verifiers() {
    const SILENT: usize = 2_000;
    const NODES: usize = SILENT * 6;
    let mut cluster = FakeCluster::empty(Profile::Default);
    for index in 0..NODES {
        cluster.add(&format!("n{index}"), ["a", "b", "c"][index % 3]);
    }
    cluster.start();
    cluster.feed(Input::Leadership(true));
    cluster.now += secs(1);
    let agents: Vec<MemberKey> = (0..NODES)
        .map(|index| key(Role::Agent, &format!("n{index}")))
        .collect();
    let (silent, others) = agents.split_at(SILENT);
    for (subject, observers) in silent.iter().zip(others.chunks(5)) {
        let answer = Input::Observers {
            subject: *subject,
            observers: observers.to_vec(),
        };
        cluster.judge.handle(cluster.now, answer);
        let accusation = missed(observers[0], *subject);
        cluster.judge.handle(cluster.now, accusation);
    }
    let mut asked: BTreeMap<MemberKey, u32> = BTreeMap::new();
    let mut in_flight = VecDeque::from(vec![Vec::new(); 16]);
    // Stop before the sweep suspects the other nodes, which send nothing in this test.
    for _ in 0..80 {
        let mut open = Vec::new();
        while let Some(output) = cluster.judge.poll() {
            if let Output::Verify { round, asks } = output {
                open.extend(asks.into_iter().map(|ask| (round, ask)));
            }
        }
        in_flight.push_back(open);
        cluster.now += millis(250);
        for (round, ask) in in_flight.pop_front().unwrap() {
            // Quorum checks have no subjects and are not counted.
            *asked.entry(ask.verifier).or_default() += u32::from(!ask.subjects.is_empty());
            let answered = Input::Verified {
                verifier: ask.verifier,
                round,
                health: 0,
                answers: Vec::new(),
            };
            cluster.judge.handle(cluster.now, answered);
        }
        cluster.judge.handle(cluster.now, Input::Wake);
    }
    let stats = cluster.judge.stats();
    assert!(stats.asks_overflow > 0 && stats.asks_open <= ASKS_MAX);
    let times = others.iter().map(|key| asked.get(key).copied());
    let times: Vec<u32> = times.map(Option::unwrap_or_default).collect();
    let (least, most) = (times.iter().min().unwrap(), times.iter().max().unwrap());
    assert!(least * 2 >= *most, "{least} {most}");
}

fn missed(accuser: MemberKey, subject: MemberKey) -> Input {
    Input::FailureReport {
        accuser,
        subject,
        finding: Finding::Missed {
            silent: Duration::ZERO,
        },
        age: Duration::ZERO,
        health: 0,
    }
}
