//! False failure reports, and nodes that only some members can reach.

use std::time::Duration;

use swimlet_judge::{Finding, Input, Notice, Profile, Verdict};
use swimlet_protocol::Role;

use super::fake_cluster::{AgentState, FakeCluster, NODE_FOLLOWS, key, millis, secs};

/// Scenario 4.
#[test]
fn a_healthy_cluster_causes_no_rounds_reads_or_decisions() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Default);
    cluster.run(secs(600));
    assert!(cluster.decisions.is_empty() && cluster.writes.is_empty());
    let stats = cluster.judge.stats();
    assert_eq!((stats.rounds, stats.lease_reads, stats.suspects), (0, 0, 0));
}

/// Scenario 6: a message from the accused refutes a report, even before verification.
#[test]
fn a_member_whose_reports_are_refuted_is_ignored() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Default);
    let accuses_all = cluster.host("n3").key;
    let others: Vec<String> = (4..20).map(|i| format!("n{i}")).collect();
    for burst in 0..4 {
        for name in &others {
            let subject = cluster.host(name).key;
            cluster.feed(Input::FailureReport {
                accuser: accuses_all,
                subject,
                finding: Finding::Missed { silent: secs(6) },
                age: Duration::ZERO,
                health: 0,
            });
        }
        for name in &others {
            let node = cluster.host(name).key;
            cluster.feed(Input::Heard {
                node,
                age: Duration::ZERO,
            });
        }
        let discredited = others.len() as u64 * burst;
        assert_eq!(cluster.judge.stats().reports_discredited, discredited);
        cluster.run(secs(12));
    }
    assert!(cluster.judge.stats().rounds <= 1);
}

/// The node loses most packets, but answers before each failure threshold. While its kubelet echoes, it
/// may take longer.
#[test]
fn an_answer_to_any_member_resets_the_silence() {
    for (silent, stalled_watch) in [(millis(1_500), true), (millis(3_500), false)] {
        let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
        cluster.host("n3").stalled_watch = stalled_watch;
        for _ in 0..40 {
            for (is_blocked, time) in [(true, silent), (false, millis(500))] {
                let host = cluster.host("n3");
                (host.mesh_blocked, host.port_blocked) = (is_blocked, is_blocked);
                cluster.run(time);
            }
        }
        assert_eq!(cluster.decided_marks, [], "{silent:?}");
    }
}

/// Scenario 37 in `default`: its replicas must not flap, and its Node is never marked.
#[test]
fn a_node_cut_off_from_its_peers_is_marked_at_most_once() {
    let mut total_marks = 0;
    for index in 0..12 {
        let mut cluster = FakeCluster::unaskable(12, &["a", "b", "c"], Profile::Default);
        let name = format!("n{index}");
        cluster.host(&name).side = 1;
        // Depending on its phase, the kubelet misses a renewal in this time.
        cluster.host(&name).reaches_api = false;
        cluster.run(secs(8));
        cluster.host(&name).reaches_api = true;
        cluster.run(secs(600));
        let written = cluster.marks(&name).len();
        assert!(written <= 1, "{name}: {:?}", cluster.writes);
        assert_eq!(cluster.writes.len(), written, "no other node is marked");
        assert_eq!(cluster.node_marks(), 0, "{name}");
        assert_eq!(cluster.verdict(&name), Verdict::MeshCutOff, "{name}");
        assert!(
            cluster
                .notices
                .iter()
                .any(|(_, notice)| matches!(notice, Notice::MeshCutOff { .. }))
        );
        assert_eq!(cluster.judge.stats().reverts, written as u64, "{name}");
        assert!(!cluster.order(&name).marks(), "{name}");
        total_marks += written;
        cluster.host(&name).side = 0;
        cluster.run(secs(30));
        assert_eq!(cluster.verdict(&name), Verdict::Alive);
        // Once a peer has reached the node, a later crash is marked as usual.
        cluster.kill(&name);
        cluster.run_until(secs(40), |cluster| cluster.marks(&name).len() > written);
    }
    assert!(
        total_marks > 0,
        "at least one mark was written and reverted"
    );
}

/// The two compared reads must still be a whole renewal period apart.
#[test]
fn cautious_waits_for_a_renewal_even_if_the_first_lease_reads_fail() {
    for index in 0..12 {
        let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Cautious);
        let name = format!("n{index}");
        cluster.failing_lease_reads = 8;
        cluster.host(&name).side = 1;
        cluster.run(secs(60));
        assert_eq!(cluster.decided_marks, [], "{name}");
    }
}

#[test]
fn a_cut_off_node_that_crashes_is_marked_after_two_missed_periods() {
    let mut cluster = FakeCluster::unaskable(12, &["a", "b", "c"], Profile::Cautious);
    cluster.host("n3").side = 1;
    cluster.run(secs(100));
    assert_eq!(cluster.verdict("n3"), Verdict::MeshCutOff);
    let failed_at = cluster.now;
    cluster.kill("n3");
    cluster.run_until(secs(90), |cluster| !cluster.marks("n3").is_empty());
    assert!(cluster.marked_after("n3", failed_at).unwrap() >= secs(15));
}

#[test]
fn a_node_without_an_agent_is_unmonitored() {
    let mut cluster = FakeCluster::of(6, &["a", "b", "c"], Profile::Default);
    cluster.add("virtual", "a");
    let host = cluster.host("virtual");
    host.agent = AgentState::Absent;
    host.power = false;
    cluster.send_node("virtual");
    for accuser in ["n1", "n2", "n3"] {
        cluster.accuse(key(Role::Agent, accuser), "virtual", secs(5));
    }
    cluster.run(secs(300));
    assert_eq!(cluster.decided_marks, []);
    assert_eq!(cluster.verdict("virtual"), Verdict::Unmonitored);
}

/// Scenario 36.
#[test]
fn silence_on_paths_that_never_worked_is_no_evidence() {
    let mut cluster = FakeCluster::unaskable(12, &["a", "b", "c"], Profile::Default);
    cluster.host("n3").agent_baseline = false;
    cluster.host("n3").port_baseline = false;
    cluster.kill("n3");
    cluster.run(secs(120));
    assert_eq!(cluster.decided_marks, []);
    assert_eq!(cluster.verdict("n3"), Verdict::Unverifiable);
}

#[test]
fn failure_reports_from_degraded_verifiers_are_ignored() {
    let mut cluster = FakeCluster::unaskable(12, &["a", "b", "c"], Profile::Default);
    cluster.aggregators.clear(); // No aggregator answers as a verifier.
    cluster.update_hosts(0..12, |host| host.health = 8);
    cluster.kill("n3");
    cluster.run(secs(60));
    assert_eq!(cluster.decided_marks, []);
    assert_eq!(cluster.verdict("n3"), Verdict::Unverifiable);
    cluster.update_hosts(0..12, |host| host.health = 0);
    cluster.run_until(secs(30), |cluster| cluster.writes.len() == 1);
}

/// The verifier is in the node's own zone, and all others find the node silent.
#[test]
fn one_answer_through_a_degraded_verifier_prevents_a_mark() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    let neighbour = cluster.host("n0");
    (neighbour.health, neighbour.reaches_all) = (8, true);
    let isolated = cluster.host("n3");
    (isolated.side, isolated.heartbeats_stopped) = (1, true);
    // Stop before 50 s, when the missing heartbeats alone would mark the node.
    cluster.run(secs(45));
    assert_eq!(cluster.decided_marks, []);
    cluster.host("n0").reaches_all = false;
    cluster.run_until(secs(60), |cluster| !cluster.marks("n3").is_empty());
}

/// The node still sends heartbeats, and the verifiers of the other zones are frozen.
#[test]
fn witnesses_from_its_own_zone_alone_do_not_mark_a_live_node() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.update_hosts((0..12).filter(|index| index % 3 != 0), |host| {
        host.frozen_verifier = true;
    });
    cluster.host("n3").side = 1;
    cluster.run(secs(300));
    assert_eq!(cluster.decided_marks, []);
}

/// The path between two zones fails, and later the node crashes. Accusers behind that path missed
/// it earlier, so the silence must start when the other verifiers last reached it.
#[test]
fn a_silence_begins_no_earlier_than_a_verifier_reached_the_node() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Default);
    cluster.sends_reports = false;
    cluster.kill("n5");
    let (failed_at, subject) = (cluster.now, cluster.hosts["n5"].key);
    for host in cluster.hosts.values_mut().filter(|host| host.zone != "a") {
        host.reached.insert(subject, failed_at);
    }
    for accuser in ["n0", "n3", "n6"] {
        cluster.accuse(key(Role::Agent, accuser), "n5", secs(3));
    }
    cluster.run_until(NODE_FOLLOWS.end, |cluster| cluster.node_marks() == 1);
    for (_, decision) in &cluster.decisions {
        assert!(decision.evidence.began >= failed_at, "{decision:?}");
    }
    let took = cluster.node_marked_after("n5", failed_at).unwrap();
    assert!(NODE_FOLLOWS.contains(&took), "{took:?}");
}

#[test]
fn verifiers_come_mostly_from_other_zones() {
    let mut cluster = FakeCluster::of(30, &["a", "b", "c"], Profile::Default);
    cluster.kill("n0");
    cluster.run_until(secs(10), |cluster| cluster.writes.len() == 1);
    let subject = key(Role::Agent, "n0");
    let answers = |zone: &str| -> u32 {
        let inside = cluster.hosts.values().filter(|host| host.zone == zone);
        inside
            .filter_map(|host| cluster.answered.get(&(host.key, subject)))
            .sum()
    };
    let (own, others) = (answers("a"), [answers("b"), answers("c")]);
    assert!(own > 0, "a verifier of the node's own zone is asked");
    assert!(
        others.iter().all(|zone| *zone >= own * 2),
        "each other zone is asked twice as often: {own} {others:?}"
    );
}

/// Rounds that are due within `ROUND_SLACK` share datagrams.
#[test]
fn verification_requests_are_batched_in_a_mass_failure() {
    let mut cluster = FakeCluster::of(60, &["a", "b", "c"], Profile::Default);
    cluster.update_hosts((0..60).filter(|index| index % 3 == 0), |host| {
        host.power = false;
    });
    cluster.run_until(secs(20), |cluster| cluster.writes.len() == 20);
    let (subjects, datagrams) = (
        cluster.answered.values().sum::<u32>(),
        cluster.verifications,
    );
    assert!(
        subjects >= datagrams * 2,
        "{subjects} subjects in {datagrams} datagrams"
    );
}
