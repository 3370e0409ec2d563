//! The heartbeat fallback for nodes that peers cannot check, in each regime.

use swimlet_judge::{
    ApiHealth, Input, Notice, Profile, ReadyStatus, Regime, RegimeSeen, Rule, Verdict, WatchHealth,
    WriteOutcome,
};

use super::fake_cluster::{AgentState, FakeCluster, FakeHost, both_steps, millis, secs};

/// Nine nodes, of which the first ones have opted out of the agent.
fn cluster(agentless: usize, regime: Option<Regime>) -> FakeCluster {
    let mut cluster = FakeCluster::empty(Profile::Default);
    for index in 0..9 {
        cluster.add(&format!("n{index}"), ["a", "b", "c"][index % 3]);
    }
    cluster.update_hosts(0..agentless, FakeHost::opt_out);
    set_regime(&mut cluster, regime);
    cluster.warm_up();
    // Run until two renewals of each Lease were seen, so that its period is known.
    cluster.run(secs(80));
    cluster.lease_reads = 0;
    cluster
}

fn set_regime(cluster: &mut FakeCluster, regime: Option<Regime>) {
    cluster.feed(Input::Regime(RegimeSeen {
        regime,
        unsafe_leases: false,
    }));
}

#[test]
fn a_silent_node_that_has_opted_out_is_left_to_the_in_tree_controller() {
    for regime in [None, Some(Regime::Standard)] {
        let mut cluster = cluster(1, regime);
        cluster.kill("n0");
        cluster.run(secs(1800));
        assert_eq!(cluster.decided_marks, [], "{regime:?}");
        assert_eq!(cluster.lease_reads, 0, "no Lease is read in this regime");
    }
}

/// It is marked once, and no sooner than the in-tree controller's default grace period.
#[test]
fn a_node_without_an_agent_is_marked_when_its_heartbeats_expire() {
    for regime in [Regime::Relaxed, Regime::External] {
        let mut cluster = cluster(1, Some(regime));
        cluster.run(secs(600));
        assert_eq!(cluster.decided_marks, []);
        let failed_at = cluster.now;
        cluster.kill("n0");
        cluster.run(secs(1800));
        assert_eq!(cluster.marks("n0"), both_steps(Verdict::HeartbeatSilent));
        assert_eq!(cluster.writes[0].rule, Rule::HeartbeatExpired);
        let after = cluster.marked_after("n0", failed_at).unwrap();
        // Its last renewal was up to 10 s before it died.
        assert!(
            (secs(50)..secs(98)).contains(&(after + secs(10))),
            "{after:?}"
        );

        cluster.host("n0").power = true;
        cluster.run(secs(1800));
        assert_eq!(cluster.writes.len(), 2, "{:?}", cluster.writes);
        assert_eq!(cluster.verdict("n0"), Verdict::Unmonitored);
    }
}

/// Scenario 30, with a Node that is deleted only once it is not Ready.
#[test]
fn a_silent_node_without_an_agent_is_marked_during_its_removal() {
    let mut cluster = cluster(1, Some(Regime::External));
    cluster.host("n0").deleting = true;
    cluster.send_node("n0");
    cluster.run(secs(600));
    assert_eq!(cluster.decided_marks, []);
    cluster.kill("n0");
    cluster.run(secs(1_000));
    assert_eq!(cluster.marks("n0"), both_steps(Verdict::HeartbeatSilent));
}

/// The timeout is two periods of a slow Lease, or of status reports if there is no Lease.
#[test]
fn the_timeout_follows_the_nodes_heartbeat_period() {
    let time_to_mark = |change: fn(&mut FakeHost)| {
        let mut cluster = FakeCluster::empty(Profile::Default);
        for index in 0..9 {
            cluster.add(&format!("n{index}"), "a");
        }
        cluster.host("n0").opt_out();
        change(cluster.host("n0"));
        set_regime(&mut cluster, Some(Regime::External));
        cluster.warm_up();
        cluster.run(secs(3000));
        assert_eq!(cluster.decided_marks, []);
        let failed_at = cluster.now;
        cluster.kill("n0");
        cluster.run(secs(3000));
        cluster.marked_after("n0", failed_at).unwrap()
    };
    let slow = time_to_mark(|host| host.lease_duration = secs(480));
    assert!((secs(125)..secs(450)).contains(&slow), "{slow:?}");
    let none = time_to_mark(|host| host.lease = None);
    assert!((secs(600)..secs(950)).contains(&none), "{none:?}");
}

/// The same outage may have cut off the kubelets.
#[test]
fn an_api_outage_a_relist_or_a_stale_watch_restarts_the_silence() {
    let outage = |cluster: &mut FakeCluster| {
        cluster.api_works = false;
        cluster.feed(Input::Api(ApiHealth::Failing));
        cluster.run(secs(300));
        cluster.api_works = true;
        cluster.feed(Input::Api(ApiHealth::Working));
    };
    let relist = |cluster: &mut FakeCluster| {
        cluster.run(secs(45));
        cluster.feed(Input::NodesListed);
    };
    let stale = |cluster: &mut FakeCluster| {
        cluster.feed(Input::NodeWatch(WatchHealth::Stale));
        cluster.run(secs(300));
        cluster.feed(Input::NodeWatch(WatchHealth::Fresh));
    };
    let interruptions: [&dyn Fn(&mut FakeCluster); 3] = [&outage, &relist, &stale];
    for (index, interrupt) in interruptions.into_iter().enumerate() {
        let mut cluster = cluster(2, Some(Regime::Relaxed));
        cluster.kill("n0");
        interrupt(&mut cluster);
        assert_eq!(cluster.decided_marks, [], "{index}");
        let ended_at = cluster.now;
        cluster.run(secs(200));
        let after = cluster.marked_after("n0", ended_at).unwrap();
        assert!(after >= secs(50), "{index}: {after:?}");
        assert!(
            cluster.decided_marks.iter().all(|it| it.node == "n0"),
            "{index}"
        );
    }
}

#[test]
fn an_unknown_regime_withdraws_a_queued_decision() {
    let mut cluster = cluster(1, Some(Regime::Relaxed));
    cluster.writer_latency = secs(2);
    cluster.kill("n0");
    cluster.run_until(secs(120), |cluster| {
        cluster.verdicts("n0").last() == Some(&(Verdict::HeartbeatSilent, Rule::HeartbeatExpired))
    });
    set_regime(&mut cluster, None);
    cluster.run(secs(600));
    assert!(cluster.writes.is_empty(), "{:?}", cluster.writes);
}

#[test]
fn a_leader_without_a_quorum_does_not_mark_on_expired_heartbeats() {
    let mut cluster = cluster(1, Some(Regime::Relaxed));
    cluster.update_hosts(1..6, |host| host.side = 1);
    cluster.kill("n0");
    cluster.run(secs(300));
    assert!(cluster.marks("n0").is_empty(), "{:?}", cluster.writes);
}

/// The Lease is read again just before the mark.
#[test]
fn a_last_moment_renewal_prevents_the_mark() {
    for seed in 0..20 {
        let mut cluster = cluster(1, Some(Regime::Relaxed));
        cluster.run(millis(500 * seed));
        cluster.host("n0").heartbeats_stopped = true;
        // The kubelet either resumes in time, or was marked before it resumed.
        let stopped_at = cluster.now;
        cluster.run(secs(40) + millis(700 * seed));
        cluster.host("n0").heartbeats_stopped = false;
        cluster.run(secs(200));
        for decided in &cluster.decided_marks {
            let after = decided.at.since(stopped_at);
            assert!(after <= secs(51) + millis(700 * seed), "{seed}: {after:?}");
        }
    }
}

#[test]
fn an_unverifiable_node_is_marked_on_expired_heartbeats_only_in_the_relaxed_regime() {
    for (regime, written) in [(Regime::Relaxed, 1), (Regime::Standard, 0)] {
        let mut cluster = cluster(0, Some(regime));
        cluster.remove_pods();
        cluster.update_hosts(0..9, |host| host.has_no_baseline = true);
        cluster.aggregators.clear();
        cluster.kill("n3");
        cluster.run(secs(40));
        assert_eq!(cluster.decided_marks, []);
        cluster.run(secs(600));
        let found = cluster.marks("n3");
        assert_eq!(found.len(), 2 * written, "{regime}: {found:?}");
        assert!(both_steps(Verdict::HeartbeatSilent).starts_with(&found));
    }
}

#[test]
fn lease_reads_stay_within_their_budget() {
    let mut cluster = FakeCluster::empty(Profile::Default);
    for index in 0..400 {
        cluster.add(&format!("n{index}"), "a");
        cluster.host(&format!("n{index}")).agent = AgentState::Absent;
    }
    cluster.sends_reports = false;
    set_regime(&mut cluster, Some(Regime::Relaxed));
    cluster.warm_up();
    cluster.run(secs(60));
    // The budget is 10 reads a second, so each of the 400 nodes is read every 40 s.
    assert!(
        (350..=850).contains(&cluster.lease_reads),
        "{}",
        cluster.lease_reads
    );
}

#[test]
fn a_rejected_write_is_decided_again() {
    let mut cluster = cluster(1, Some(Regime::Relaxed));
    cluster.write_error = Some(WriteOutcome::Conflict);
    cluster.kill("n0");
    cluster.run(secs(100));
    assert!(cluster.writes.is_empty());
    cluster.write_error = None;
    cluster.run(secs(20));
    assert_eq!(cluster.marks("n0"), both_steps(Verdict::HeartbeatSilent));
}

/// A client other than a kubelet may renew more slowly than its Lease's duration implies.
#[test]
fn the_observed_renewal_period_overrides_the_lease_duration() {
    let mut cluster = FakeCluster::empty(Profile::Default);
    for index in 0..9 {
        cluster.add(&format!("n{index}"), "a");
    }
    let host = cluster.host("n0");
    host.agent = AgentState::Absent;
    host.heartbeats_stopped = true;
    set_regime(&mut cluster, Some(Regime::External));
    cluster.warm_up();
    for _ in 0..40 {
        cluster.run(secs(70));
        let host = cluster.host("n0");
        host.lease = host.lease.map(|lease| lease + 1);
    }
    assert_eq!(cluster.decided_marks, []);
    cluster.run(secs(200));
    assert_eq!(cluster.marks("n0"), both_steps(Verdict::HeartbeatSilent));
}

/// A kubelet that is configured to stop renewing shows life only by its status reports.
#[test]
fn an_abandoned_lease_does_not_mark_a_node_that_reports_status() {
    let mut cluster = cluster(1, Some(Regime::External));
    cluster.host("n0").heartbeats_stopped = true;
    cluster.host("n0").lease_may_have_ended = true;
    for _ in 0..3 {
        cluster.report_status("n0", ReadyStatus::True);
        cluster.run(secs(450));
        assert_eq!(cluster.decided_marks, []);
        // By the second status report, the client recognizes the Lease as abandoned.
        cluster.host("n0").lease = None;
    }
    cluster.run(secs(1_000));
    assert_eq!(cluster.marks("n0"), both_steps(Verdict::HeartbeatSilent));
}

/// Scenario 35.
#[test]
fn each_leader_warns_once_about_unsafe_leases() {
    let mut cluster = cluster(0, None);
    let warnings = |cluster: &FakeCluster| {
        let notices = cluster.notices.iter();
        notices
            .filter(|(_, it)| *it == Notice::UnsafeLeases)
            .count()
    };
    let unsafe_leases = |on| {
        Input::Regime(RegimeSeen {
            regime: Some(Regime::Standard),
            unsafe_leases: on,
        })
    };
    cluster.feed(unsafe_leases(true));
    cluster.run(secs(60));
    assert_eq!(warnings(&cluster), 1);
    cluster.feed(Input::Leadership(false));
    cluster.run(secs(5));
    cluster.feed(Input::Leadership(true));
    cluster.run(secs(5));
    assert_eq!(warnings(&cluster), 2);
    cluster.feed(unsafe_leases(false));
    cluster.run(secs(5));
    cluster.feed(unsafe_leases(true));
    cluster.run(secs(5));
    assert_eq!(warnings(&cluster), 3);
}
