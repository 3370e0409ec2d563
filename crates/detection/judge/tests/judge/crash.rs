//! Crashed nodes are marked in time and with the right evidence.

use std::time::Duration;

use swimlet_judge::{
    DEFAULT_NODE_MARK_DELAY, HEARD_WITHIN, Input, LeaseRead, Profile, Rule, Step, Verdict,
};
use swimlet_protocol::Moment;

use super::fake_cluster::Mark::{Node, Replicas};
use super::fake_cluster::{
    AgentState, FakeCluster, NODE_FOLLOWS, REPLICAS_LEAVE, millis, node_name, secs,
};

/// Kills one node and returns the time until its next mark, in ms.
fn crash(cluster: &mut FakeCluster, name: &str) -> u128 {
    let (failed_at, before) = (cluster.now, cluster.marks(name).len());
    cluster.kill(name);
    cluster.run_until(secs(60), |cluster| cluster.marks(name).len() > before);
    cluster.now.since(failed_at).as_millis()
}

#[test]
fn the_fast_and_cautious_profiles_mark_within_their_time_bounds() {
    let mut fast = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
    let took = crash(&mut fast, "n5");
    assert!((1_000..=4_500).contains(&took), "fast: {took} ms");
    let mut cautious = FakeCluster::of(12, &["a", "b", "c"], Profile::Cautious);
    let took = crash(&mut cautious, "n5");
    assert!((15_000..=18_000).contains(&took), "cautious: {took} ms");
}

/// The first step's threshold is too short to hide a wait for the next regular tick.
#[test]
fn rounds_and_decisions_do_not_wait_for_the_next_regular_tick() {
    for latency in [20, 40, 60, 80] {
        let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
        cluster.verifier_latency = millis(latency);
        cluster.kill("n5");
        let before = cluster.judge.stats().rounds;
        let [first, second] = [1, 2].map(|round| {
            cluster.run_until(secs(60), |it| it.judge.stats().rounds == before + round);
            cluster.now
        });
        assert_eq!(second.since(first), Profile::Default.round_interval());
        cluster.run_until(secs(60), |cluster| !cluster.marks("n5").is_empty());
        let (read, _) = cluster.successful_lease_reads.last().unwrap();
        let (decided, _) = cluster.decisions.last().unwrap();
        assert!(decided.since(*read) <= millis(20), "{read:?}, {decided:?}");
    }
}

/// With one input per tick, echoes and a lost leadership would reach the judge minutes late.
#[test]
fn queued_inputs_are_handled_after_a_tick_that_outlasts_its_gap() {
    for (cpu, wall) in [(49, 49), (60, 60), (20, 150), (300, 300), (900, 900)] {
        let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
        cluster.kill("n5");
        let before = cluster.judge.stats().rounds;
        cluster.run_until(secs(60), |it| it.judge.stats().rounds > before);
        cluster
            .judge
            .handle(cluster.now, Input::Worked(millis(cpu)));
        let (ended, gap) = (cluster.now + millis(wall), cpu.min(100));
        for elapsed in 0..gap {
            let (node, read) = (cluster.node_ref("n5"), LeaseRead::Failed);
            let judge = &mut cluster.judge;
            judge.handle(ended + millis(elapsed), Input::Lease { node, read });
            assert_eq!(judge.next_wake(), Some(ended + millis(gap)), "{cpu} ms");
        }
    }
}

/// Each tick evaluates every suspicion, and answers arrive all the time.
#[test]
fn a_lost_zone_whose_replicas_are_marked_is_evaluated_five_times_a_second() {
    let mut cluster = FakeCluster::of(330, &["a", "b", "c"], Profile::Default);
    let zone = cluster.hosts.iter().filter(|(_, host)| host.zone == "c");
    for name in Vec::from_iter(zone.map(|(name, _)| name.clone())) {
        cluster.kill(&name);
    }
    cluster.run_until(secs(20), |it| it.judge.delayed_nodes().count() == 110);
    cluster.run(secs(1));
    let mut ticks = std::collections::BTreeSet::new();
    for _ in 0..200 {
        cluster.run(millis(20));
        ticks.insert(cluster.judge.last_tick());
    }
    assert!((15..=21).contains(&ticks.len()), "{} in 4 s", ticks.len());
}

/// A follower never sends these rounds, so waking for them would waste CPU.
#[test]
fn a_follower_does_not_wake_for_rounds() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.feed(Input::Leadership(false));
    cluster.kill("n5");
    cluster.run(secs(5));
    cluster.run_until(secs(1), |it| {
        it.judge.next_wake() >= Some(it.now + millis(100))
    });
}

#[test]
fn each_decision_carries_its_evidence() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Default);
    let failed_at = cluster.now;
    cluster.kill_and_await_node_mark("n7");
    let [(_, replicas), (_, node)] = &cluster.decisions[..] else {
        panic!("{:?}", cluster.decisions);
    };
    let threshold = Profile::Default.timing(Step::Replicas).threshold;
    for (decision, duration) in [(replicas, threshold), (node, DEFAULT_NODE_MARK_DELAY)] {
        let evidence = &decision.evidence;
        assert_eq!(decision.rule, Rule::NoPacketFromHost);
        assert!(
            evidence.began >= failed_at,
            "the evidence began after the crash"
        );
        assert!(evidence.duration >= duration);
        assert!(evidence.rounds >= 2);
        assert!(evidence.witnesses.len() >= evidence.need && evidence.need == 3);
        assert_eq!(evidence.weakness, None);
        assert_eq!(evidence.ready, ready_before_mark(&cluster, "n7", decision));
        let summary = evidence.summary();
        for part in [
            "No response",
            "hosts",
            "zones",
            "rounds",
            "No kubelet heartbeat",
        ] {
            assert!(summary.contains(part), "{part:?} in {summary:?}");
        }
    }
}

/// Returns the decision's Ready condition, after checking that it predates the mark.
fn ready_before_mark(
    cluster: &FakeCluster,
    name: &str,
    decision: &swimlet_judge::Decision,
) -> Option<swimlet_judge::ReadyCondition> {
    let now = cluster.hosts[name].ready.as_ref().unwrap();
    let seen = decision.evidence.ready.clone().unwrap();
    assert_eq!(
        seen.heartbeat, now.heartbeat,
        "the mark leaves the heartbeat time unchanged"
    );
    assert!(!seen.ours && now.ours);
    Some(seen)
}

/// One of two nodes is no majority, so the quorum breaker waits for two missed heartbeat periods.
#[test]
fn a_crash_in_a_two_node_cluster_is_marked_after_heartbeats_stop() {
    let mut cluster = FakeCluster::unaskable(2, &["a"], Profile::Default);
    let took = crash(&mut cluster, "n1");
    assert!((20_000..=28_000).contains(&took), "{took} ms");
    assert!(
        cluster
            .verdicts("n1")
            .contains(&(Verdict::Withheld, Rule::BrakeMinority))
    );
}

#[test]
fn a_second_crash_after_recovery_is_a_new_incident() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.kill_and_await_node_mark("n3");
    cluster.run(secs(30));
    cluster.host("n3").power = true;
    cluster.run_until(secs(30), |cluster| cluster.verdict("n3") == Verdict::Alive);
    cluster.run(secs(40));
    assert_eq!(
        cluster.marks("n3"),
        [Replicas(Verdict::Unreachable), Node(Verdict::Unreachable)]
    );
    let failed_at = cluster.now;
    cluster.kill_and_await_node_mark("n3");
    let replicas = cluster.marked_after("n3", failed_at).unwrap();
    assert!(REPLICAS_LEAVE.contains(&replicas), "{replicas:?}");
    let node = cluster.node_marked_after("n3", failed_at).unwrap();
    assert!(NODE_FOLLOWS.contains(&node), "{node:?}");
    let incidents: std::collections::BTreeSet<u64> = cluster
        .decisions
        .iter()
        .filter(|(_, decision)| decision.verdict == Verdict::Unreachable)
        .map(|(_, decision)| decision.decision_id)
        .collect();
    assert_eq!(
        incidents.len(),
        4,
        "each step of each crash has its own number"
    );
}

/// Scenario 2: the threshold doubles from the third incident within 30 minutes.
#[test]
fn repeated_crashes_double_the_failure_threshold() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    for factor in [1, 1, 2, 4, 8] {
        let threshold = Profile::Default.timing(Step::Replicas).threshold * factor;
        let took = millis(crash(&mut cluster, "n3") as u64);
        let duration = cluster.decisions.last().unwrap().1.evidence.duration;
        assert!(duration >= threshold, "{factor}: {duration:?}");
        assert!(took < threshold + secs(3), "{factor}: {took:?}");
        cluster.run(secs(1));
        cluster.host("n3").power = true;
        cluster.run(secs(40));
    }
    assert!(cluster.was_restored("n3") && cluster.node_marks() == 0);
}

/// The default delay is longer than any threshold.
#[test]
fn without_a_delay_repeated_crashes_double_the_nodes_threshold_too() {
    let mut cluster = FakeCluster::configured(|config| config.node_mark_delay = Duration::ZERO);
    for factor in [1, 1, 2, 4] {
        let threshold = Profile::Default.timing(Step::Node).threshold * factor;
        let failed_at = cluster.now;
        cluster.kill_and_await_node_mark("n3");
        let took = cluster.now.since(failed_at);
        assert!(
            (threshold..threshold + secs(3)).contains(&took),
            "{factor}: {took:?}"
        );
        cluster.run(secs(1));
        cluster.host("n3").power = true;
        cluster.run(secs(40));
    }
}

/// Scenario 2: after a brief recovery the evidence is weak. A node that stays down is still
/// marked again.
#[test]
fn a_flapping_node_is_not_marked_again_at_once() {
    let mut cluster = FakeCluster::unaskable(12, &["a", "b", "c"], Profile::Default);
    cluster.kill_and_await_node_mark("n3");
    cluster.host("n3").power = true;
    cluster.run_until(secs(30), |cluster| cluster.is_ready("n3"));
    cluster.run(secs(2));
    cluster.kill("n3");
    cluster.run(secs(18));
    assert_eq!(
        cluster.decided_marks.len(),
        2,
        "{:?}",
        cluster.decided_marks
    );
    cluster.run_until(secs(90), |cluster| cluster.node_marks() == 2);
}

/// Scenario 33: only the kubelet port can be checked, so the evidence is weak.
#[test]
fn a_crash_after_a_graceful_leave_is_found_by_direct_checks() {
    let mut cluster = FakeCluster::unaskable(12, &["a", "b", "c"], Profile::Default);
    cluster.leave("n2");
    cluster.run(secs(20));
    assert_eq!(cluster.verdict("n2"), Verdict::Left);
    let failed_at = cluster.now;
    cluster.kill("n2");
    cluster.run_until(secs(120), |cluster| !cluster.marks("n2").is_empty());
    let took = cluster.marked_after("n2", failed_at).unwrap();
    assert!(took >= secs(14), "{took:?}");
    cluster.run_until(secs(60), |cluster| cluster.node_marks() == 1);
    assert!(cluster.now.since(failed_at) >= DEFAULT_NODE_MARK_DELAY);
    assert_eq!(cluster.marked_nodes(), 1);
}

#[test]
fn without_an_agent_the_silence_starts_at_the_kubelets_last_answer() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.host("n2").agent = AgentState::Killed;
    cluster.run(secs(60));
    assert_eq!(cluster.verdict("n2"), Verdict::AgentMissing);
    let failed_at = cluster.now;
    cluster.kill("n2");
    cluster.run_until(secs(60), |cluster| !cluster.marks("n2").is_empty());
    let took = cluster.marked_after("n2", failed_at).unwrap();
    assert!((secs(4)..secs(20)).contains(&took), "{took:?}");
    cluster.run_until(secs(60), |cluster| cluster.node_marks() == 1);
    let took = cluster.now.since(failed_at);
    assert!(took >= DEFAULT_NODE_MARK_DELAY, "{took:?}");
}

#[test]
fn the_sweep_finds_a_crash_that_no_observer_reports() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    let failed_at = cluster.now;
    let (node, age) = (cluster.hosts["n4"].key, Duration::ZERO);
    cluster.feed(Input::Heard { node, age });
    let host = cluster.host("n4");
    host.power = false;
    host.agent = AgentState::Absent; // No observer probes it.
    cluster.run_until(secs(120), |cluster| !cluster.marks("n4").is_empty());
    let took = cluster.marked_after("n4", failed_at).unwrap();
    assert!(took >= HEARD_WITHIN, "{took:?}");
}

#[test]
fn frozen_verifiers_delay_a_mark_only_briefly() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Default);
    cluster.update_hosts([1, 2, 4, 8], |host| host.frozen_verifier = true);
    let took = crash(&mut cluster, "n7");
    assert!(took <= 6_000, "{took} ms");
    cluster.run(secs(70));
    assert_eq!(
        cluster.marks("n7"),
        [Replicas(Verdict::Unreachable), Node(Verdict::Unreachable)]
    );
    assert_eq!(cluster.marked_nodes(), 1);
}

#[test]
fn replicas_need_at_most_four_lease_reads_and_the_delay_one_in_5_s() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Default);
    crash(&mut cluster, "n7");
    let first = std::mem::take(&mut cluster.lease_reads);
    assert!((2..=4).contains(&first), "{first}");
    cluster.run_until(DEFAULT_NODE_MARK_DELAY, |cluster| cluster.node_marks() == 1);
    let second = std::mem::take(&mut cluster.lease_reads);
    assert!((1..=40 / 5 + 1).contains(&second), "{second}");
    cluster.run(secs(60));
    assert_eq!(cluster.lease_reads, 0, "a marked Node needs none");
    let standing = cluster.judge.standing(&node_name("n7")).unwrap();
    assert_eq!(standing.verdict, Verdict::Unreachable);
    assert!(standing.since <= cluster.now.before(millis(50_000)));
}

/// Each Lease read takes longer than `LEASE_FRESH`.
#[test]
fn a_slow_api_server_delays_a_mark_but_does_not_prevent_it() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.lease_latency = millis(2_500);
    let took = crash(&mut cluster, "n5");
    assert!((4_000..=15_000).contains(&took), "{took} ms");
    cluster.run_until(NODE_FOLLOWS.end, |cluster| cluster.node_marks() == 1);
}

/// One read cannot show a renewal. If the first reads fail, the first successful one is the
/// baseline.
#[test]
fn a_mark_needs_two_successful_lease_reads() {
    for failing in 0..6 {
        let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
        cluster.successful_lease_reads.clear();
        cluster.failing_lease_reads = failing;
        crash(&mut cluster, "n5");
        let marked_at = cluster.writes[0].at;
        let read = |(at, name): &(Moment, String)| (name == "n5").then_some(*at);
        let first = cluster
            .successful_lease_reads
            .iter()
            .find_map(read)
            .unwrap();
        assert!(
            cluster.successful_lease_reads.len() >= 2,
            "{failing} failed"
        );
        let window = Profile::Default.timing(Step::Replicas).lease_window;
        assert!(marked_at.since(first) >= window, "{failing} failed");
    }
}

/// Without a Lease, the Node watch shows every heartbeat.
#[test]
fn without_a_lease_one_read_is_enough() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.host("n5").lease = None;
    cluster.failing_lease_reads = 3;
    let took = crash(&mut cluster, "n5");
    assert!((4_000..=8_000).contains(&took), "{took} ms");
    assert_eq!(cluster.successful_lease_reads.len(), 1);
}
