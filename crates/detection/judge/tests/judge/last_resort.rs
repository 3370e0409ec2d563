//! The last resort, for failures that no other rule notices while Kubernetes marks no node.

use std::ops::Range;
use std::time::Duration;

use swimlet_judge::{ApiHealth, Input, Profile, ReadyStatus, Rule, Verdict};
use swimlet_protocol::Check;

use super::fake_cluster::{AgentState, FakeCluster, FakeHost, both_steps, node_name, secs};

const AFTER_15_MINUTES: Range<Duration> = Duration::from_secs(900)..Duration::from_secs(915);

/// Five nodes in an unknown regime. `n0` has no Lease, and has just reported its status.
fn cluster(change: fn(&mut FakeHost)) -> FakeCluster {
    let mut cluster = FakeCluster::empty(Profile::Default);
    for index in 0..5 {
        cluster.add(&format!("n{index}"), "a");
    }
    cluster.host("n0").lease = None;
    change(cluster.host("n0"));
    cluster.warm_up();
    cluster.allow_node_requests();
    cluster.report_status("n0", ReadyStatus::True);
    cluster
}

/// Its kubelet writes nothing, although its agent's checks pass, as after a change of the host name.
fn renamed(host: &mut FakeHost) {
    host.heartbeats_stopped = true;
}

fn pass_proof_check(cluster: &mut FakeCluster, name: &str) {
    let node = cluster.host(name).key;
    cluster.feed(Input::Proof {
        node,
        passed: Some(Duration::ZERO),
        failing: None,
    });
}

fn time_to_mark(cluster: &mut FakeCluster) -> Duration {
    let began = cluster.now;
    cluster.await_node_mark("n0", secs(3600));
    assert_eq!(cluster.writes[0].rule, Rule::HeartbeatExpired);
    cluster.node_marked_after("n0", began).unwrap()
}

#[test]
fn a_silent_kubelet_is_marked_after_15_minutes_although_its_self_checks_pass() {
    let mut cluster = cluster(renamed);
    let after = time_to_mark(&mut cluster);
    assert!(AFTER_15_MINUTES.contains(&after), "{after:?}");
    cluster.feed(Input::NodesListed);
    cluster.run(secs(60));
    assert_eq!(cluster.verdict("n0"), Verdict::ApiCutOff);

    cluster.host("n0").heartbeats_stopped = false;
    cluster.run(secs(30));
    assert!(cluster.is_ready("n0"));
    assert_eq!(cluster.verdict("n0"), Verdict::Alive);
    assert_eq!(cluster.marks("n0"), both_steps(Verdict::ApiCutOff));
}

#[test]
fn a_kubelet_that_has_left_its_lease_behind_is_marked_although_its_proof_check_passes() {
    let mut cluster = cluster(|host| (host.lease, host.heartbeats_stopped) = (Some(1), true));
    cluster.feed(Input::LeasesSuffice(false));
    let began = cluster.now;
    while cluster.writes.is_empty() && cluster.now.since(began) < secs(1200) {
        pass_proof_check(&mut cluster, "n0");
        cluster.run(secs(5));
    }
    let after = cluster.marked_after("n0", began).unwrap();
    assert!(AFTER_15_MINUTES.contains(&after), "{after:?}");
}

#[test]
fn a_dead_node_without_an_agent_is_marked_although_the_regime_is_unknown() {
    let mut cluster = cluster(|host| (host.agent, host.lease) = (AgentState::Absent, Some(1)));
    cluster.kill("n0");
    let after = time_to_mark(&mut cluster);
    assert!(AFTER_15_MINUTES.contains(&after), "{after:?}");
    assert_eq!(cluster.marks("n0"), both_steps(Verdict::HeartbeatSilent));
}

#[test]
fn a_live_kubelet_that_reports_hourly_is_never_marked() {
    let hosts: [fn(&mut FakeHost); 2] = [
        |host| host.reports_status = false,
        |host| (host.reports_status, host.agent) = (false, AgentState::Absent),
    ];
    for host in hosts {
        for denies_requests in [false, true] {
            let mut cluster = cluster(host);
            cluster.feed(Input::LeasesSuffice(false));
            cluster.denies_requests = denies_requests;
            // Reports of changes look like a short period.
            for _ in 0..3 {
                cluster.run(secs(60));
                cluster.report_status("n0", ReadyStatus::True);
            }
            cluster.run(secs(2000));
            assert_eq!(cluster.decided_marks, []);
            let stats = cluster.judge.request_stats();
            let answers = if denies_requests { 0 } else { 2 };
            assert_eq!(stats.echoes, answers);
            assert!(stats.sent >= 2, "{stats:?}");
        }
    }
}

#[test]
fn without_requests_only_a_lease_that_was_seen_to_be_renewed_counts() {
    for (reports_last, marks) in [(false, 1), (true, 0)] {
        let mut cluster = cluster(|host| {
            (host.agent, host.lease, host.reports_status) = (AgentState::Absent, Some(1), false);
        });
        cluster.denies_requests = true;
        cluster.run(secs(1100));
        if reports_last {
            // It restarts with `enableNodeLease: false`.
            cluster.report_status("n0", ReadyStatus::True);
        }
        cluster.host("n0").heartbeats_stopped = true;
        cluster.run(secs(1800));
        assert_eq!(cluster.decided_marks.len(), 2 * marks, "{reports_last}");
        assert_eq!(cluster.node_marks(), marks, "{reports_last}");
    }
}

#[test]
fn a_failed_check_does_not_mark_an_hourly_kubelet_that_cannot_be_asked() {
    let mut cluster = cluster(|host| host.reports_status = false);
    cluster.feed(Input::LeasesSuffice(false));
    cluster.denies_requests = true;
    cluster.run(secs(1000));
    cluster.host("n0").reported_checks = Some((Check::Passing, Check::Failing));
    let tried = cluster.requests.len();
    cluster.run(secs(300));
    assert!(
        cluster.requests.len() > tried + 20,
        "it lacks proof of life"
    );
    assert_eq!(cluster.decided_marks, []);
}

#[test]
fn a_request_that_a_kubelet_has_outlived_marks_it_no_more_but_a_new_one_does() {
    let mut cluster = cluster(|host| (host.reports_status, host.stalled_watch) = (false, true));
    cluster.run(secs(1000));
    assert!(cluster.is_ready("n0"), "it has answered through its Node");
    cluster.report_status("n0", ReadyStatus::True);
    cluster.denies_node_requests = true;
    cluster.run(secs(1200));
    assert_eq!(cluster.decided_marks, []);
    cluster.host("n0").heartbeats_stopped = true;
    cluster.denies_node_requests = false;
    assert!(time_to_mark(&mut cluster) < secs(200));
}

#[test]
fn no_node_is_marked_while_every_kubelet_has_stopped_renewing() {
    let mut cluster = cluster(|host| host.lease = Some(1));
    cluster.update_hosts(0..5, |host| host.reports_status = false);
    cluster.feed(Input::LeasesSuffice(false));
    for second in (0..3600).step_by(5) {
        cluster.update_hosts(0..5, |host| host.heartbeats_stopped = second >= 1500);
        (0..5).for_each(|index| pass_proof_check(&mut cluster, &format!("n{index}")));
        cluster.run(secs(5));
    }
    assert!(cluster.judge.request_stats().sent >= 5, "all are overdue");
    assert_eq!(cluster.decided_marks, []);
}

#[test]
fn a_dead_node_is_marked_although_no_node_has_an_agent() {
    let mut cluster = FakeCluster::empty(Profile::Default);
    for index in 0..3 {
        cluster.add(&format!("n{index}"), "a");
    }
    cluster.update_hosts(0..3, |host| {
        (host.agent, host.lease) = (AgentState::Absent, None)
    });
    cluster.warm_up();
    cluster.allow_node_requests();
    cluster.kill("n0");
    assert!(time_to_mark(&mut cluster) < AFTER_15_MINUTES.end);
}

#[test]
fn the_renewals_of_a_quiet_node_are_seen_during_a_hold() {
    let mut cluster = cluster(|host| {
        (host.agent, host.lease, host.reports_status) = (AgentState::Absent, Some(1), false);
        host.hold = true;
    });
    cluster.run(secs(1200));
    let heartbeat = cluster.judge.explain(&node_name("n0")).unwrap().heartbeat;
    assert!(cluster.now.since(heartbeat.unwrap()) < secs(600));
}

#[test]
fn a_longer_grace_period_comes_first() {
    let mut cluster = cluster(renamed);
    cluster
        .judge
        .handle(cluster.now, Input::InTreeGrace(Some(secs(1800))));
    let after = time_to_mark(&mut cluster);
    assert!((secs(1800)..secs(2400)).contains(&after), "{after:?}");
}

#[test]
fn an_api_outage_does_not_count_and_does_not_restart_the_time() {
    let mut cluster = cluster(renamed);
    cluster.run(secs(500));
    cluster.api_works = false;
    cluster.feed(Input::Api(ApiHealth::Failing));
    cluster.run(secs(600));
    cluster.api_works = true;
    cluster.feed(Input::Api(ApiHealth::Working));
    let after = secs(500) + time_to_mark(&mut cluster);
    assert!(AFTER_15_MINUTES.contains(&after), "{after:?}");
}

#[test]
fn a_brief_api_outage_between_two_lease_reads_does_not_delay_the_mark() {
    let mut cluster = cluster(|host| {
        (host.agent, host.lease, host.reports_status) = (AgentState::Absent, Some(1), false);
    });
    cluster.run(secs(520));
    cluster.api_works = false;
    cluster.feed(Input::Api(ApiHealth::Failing));
    cluster.run(secs(5));
    cluster.api_works = true;
    cluster.feed(Input::Api(ApiHealth::Working));
    cluster.run(secs(30));
    cluster.kill("n0");
    // The next two reads are eight minutes apart, and the request follows them.
    let after = time_to_mark(&mut cluster);
    assert!((secs(900)..secs(1080)).contains(&after), "{after:?}");
}

#[test]
fn a_new_leader_keeps_the_silence_but_reads_the_lease_and_asks_first() {
    let mut cluster = cluster(|host| (host.agent, host.lease) = (AgentState::Absent, Some(1)));
    // This kubelet is as silent to a follower, but renews its Lease.
    cluster.host("n1").reports_status = false;
    cluster.feed(Input::Leadership(false));
    cluster.kill("n0");
    cluster.run(secs(1000));
    cluster.feed(Input::Leadership(true));
    let after = time_to_mark(&mut cluster);
    assert!((secs(57)..secs(90)).contains(&after), "{after:?}");
    assert_eq!(cluster.judge.request_stats().sent, 1, "only n0 is asked");
}

#[test]
fn a_hold_a_pause_and_a_lost_quorum_stop_the_last_resort() {
    let obstacles: [fn(&mut FakeCluster); 3] = [
        |cluster| {
            cluster.host("n0").hold = true;
            cluster.send_node("n0");
        },
        |cluster| cluster.feed(Input::Paused(true)),
        |cluster| cluster.update_hosts(1..4, |host| host.side = 1),
    ];
    for (index, obstruct) in obstacles.into_iter().enumerate() {
        let mut cluster = cluster(renamed);
        // Its kubelet has been asked by then.
        cluster.run(secs(850));
        obstruct(&mut cluster);
        cluster.run(secs(300));
        assert!(
            cluster.decided_marks.iter().all(|it| it.node != "n0"),
            "{index}"
        );
    }
}
