//! Mass failures and partitions: the circuit breakers, and what lifts them.

use std::net::IpAddr;
use std::ops::Range;
use std::time::Duration;

use swimlet_judge::{Breaker, Input, Notice, Output, Profile, Rule, Step, Verdict};
use swimlet_protocol::{Check, Role};

use super::fake_cluster::Mark::Replicas;
use super::fake_cluster::{AgentState, FakeCluster, both_steps, key, millis, secs};

/// Whether the judge has emitted a notice that the breaker tripped.
fn tripped(cluster: &FakeCluster, breaker: Breaker) -> bool {
    cluster
        .notices
        .iter()
        .any(|(_, notice)| *notice == Notice::BrakeOn { breaker })
}

/// Scenario 19.
#[test]
fn one_failed_zone_of_three_is_marked_within_8_s() {
    let mut cluster = FakeCluster::of(30, &["a", "b", "c"], Profile::Default);
    let failed_at = cluster.now;
    let zone: Vec<usize> = (0..30).filter(|index| index % 3 == 1).collect();
    cluster.update_hosts(zone.clone(), |host| host.power = false);
    cluster.run_until(secs(20), |cluster| cluster.marked_nodes() == 10);
    for index in &zone {
        let name = format!("n{index}");
        assert_eq!(cluster.marks(&name), [Replicas(Verdict::Unreachable)]);
        let took = cluster.marked_after(&name, failed_at).unwrap();
        assert!(took <= secs(8), "{name}: {took:?}");
    }
    let breaker = Breaker::ZoneConfirmation;
    let mut notices = cluster.notices.iter();
    let warning = notices.find(|(_, notice)| *notice == Notice::BrakeOn { breaker });
    assert!(
        warning.is_some_and(|(at, _)| *at < cluster.writes[0].at),
        "the notice precedes the first mark"
    );
    cluster.run(secs(60));
    assert_eq!(
        (cluster.marked_nodes(), cluster.node_marks()),
        (10, 10),
        "healthy zones are untouched"
    );
}

/// Scenario 19: the quorum does not wait for the agents' next self-check reports.
#[test]
fn verifier_replies_count_towards_the_quorum() {
    let mut cluster = FakeCluster::of(15, &["a", "b", "c"], Profile::Default);
    let failed_at = cluster.now;
    let (zone, rest): (Vec<usize>, Vec<usize>) = (0..15).partition(|index| index % 3 == 1);
    cluster.update_hosts(zone, |host| host.power = false);
    cluster.update_hosts(rest, |host| host.reports_lost = true);
    cluster.run_until(secs(10), |cluster| cluster.marked_nodes() == 5);
    let threshold = Profile::Default.timing(Step::Replicas).threshold;
    assert!(cluster.writes[0].at.since(failed_at) > threshold);
}

/// Scenario 19: all observers of some nodes were in the failed zone.
#[test]
fn the_rest_of_a_failing_zone_is_verified_without_failure_reports() {
    let mut cluster = FakeCluster::of(30, &["a", "b", "c"], Profile::Default);
    let failed_at = cluster.now;
    cluster.update_hosts((0..30).filter(|index| index % 3 == 1), |host| {
        host.power = false;
    });
    cluster.update_hosts([1, 16, 28], |host| host.unobserved = true);
    cluster.run_until(secs(20), |cluster| cluster.marked_nodes() == 10);
    for name in ["n1", "n16", "n28"] {
        let took = cluster.marked_after(name, failed_at).unwrap();
        assert!(took <= secs(9), "{name}: {took:?}");
    }
    cluster.run(secs(60));
    assert_eq!(
        (cluster.marked_nodes(), cluster.node_marks()),
        (10, 10),
        "no live node is marked"
    );
}

/// Two aggregators, and 33 nodes. `n18` and its ten observers, the first by name, make up one of three zones.
fn with_all_observers_in_one_zone() -> (FakeCluster, Vec<usize>) {
    let zone = Vec::from_iter([0, 1].into_iter().chain(10..=18));
    let mut cluster = FakeCluster::empty(Profile::Default);
    cluster.aggregators.remove("agg-2");
    for index in 0..33 {
        let others = ["a", "b"][index % 2];
        let name = if zone.contains(&index) { "c" } else { others };
        cluster.add(&format!("n{index}"), name);
    }
    cluster.warm_up();
    cluster.update_hosts(0..33, |host| host.lease = None);
    cluster.host("n18").unobserved = true;
    (cluster, zone)
}

#[test]
fn two_aggregators_witness_a_node_whose_observers_fail_with_it() {
    let (mut cluster, zone) = with_all_observers_in_one_zone();
    let failed_at = cluster.now;
    cluster.update_hosts(zone, |host| host.power = false);
    cluster.run_until(secs(60), |cluster| cluster.marked_nodes() == 11);
    let took = cluster.marked_after("n18", failed_at).unwrap();
    assert!(took <= secs(9), "{took:?}");
    let mut decisions = cluster.decisions.iter().map(|(_, decision)| decision);
    let decision = decisions
        .rfind(|it| it.node.name.as_str() == "n18")
        .unwrap();
    assert_eq!(decision.evidence.witnesses.len(), 2);
    assert_eq!(decision.evidence.need, 2);
}

#[test]
fn a_node_that_is_cut_off_together_with_its_observers_is_not_marked() {
    let (mut cluster, zone) = with_all_observers_in_one_zone();
    cluster.update_hosts(zone, |host| host.side = 1);
    cluster.run(secs(90));
    assert_eq!(cluster.verdict("n18"), Verdict::MeshCutOff);
    assert_eq!(cluster.decided_marks, []);
}

/// Otherwise the leader of a two-zone cluster would lose its quorum by verifying one zone.
#[test]
fn a_node_that_is_verified_without_an_accuser_counts_as_alive() {
    let mut cluster = FakeCluster::of(20, &["a", "b"], Profile::Default);
    let failed_at = cluster.now;
    cluster.update_hosts([1, 3, 5, 7, 9, 11], |host| host.power = false);
    cluster.run_until(secs(20), |cluster| cluster.marked_nodes() == 6);
    assert!(
        cluster.now.since(failed_at) <= secs(9),
        "{:?}",
        cluster.now.since(failed_at)
    );
    assert!(!tripped(&cluster, Breaker::Quorum));
    cluster.run(secs(60));
    assert_eq!((cluster.marked_nodes(), cluster.node_marks()), (6, 6));
}

/// Exactly half is no majority, so each mark needs two missed heartbeat periods.
#[test]
fn one_failed_zone_of_two_is_marked_after_heartbeats_stop() {
    let mut cluster = FakeCluster::unaskable(20, &["a", "b"], Profile::Default);
    let failed_at = cluster.now;
    cluster.update_hosts((0..20).filter(|index| index % 2 == 1), |host| {
        host.power = false;
    });
    cluster.run(secs(15));
    assert_eq!(cluster.decided_marks, []);
    assert!(tripped(&cluster, Breaker::Quorum));
    cluster.run_until(secs(60), |cluster| cluster.marked_nodes() == 10);
    assert!(
        cluster
            .writes
            .iter()
            .all(|write| write.at.since(failed_at) >= secs(20))
    );
    cluster.run(secs(60));
    assert_eq!((cluster.marked_nodes(), cluster.node_marks()), (10, 10));
}

/// The nodes cannot be asked for a heartbeat, so the evidence is weak.
#[test]
fn simultaneous_failures_in_a_single_zone_are_marked_after_heartbeats_stop() {
    let mut cluster = FakeCluster::unaskable(20, &["a"], Profile::Default);
    let failed_at = cluster.now;
    cluster.update_hosts(0..4, |host| host.power = false);
    cluster.run_until(secs(90), |cluster| cluster.marked_nodes() == 4);
    let fastest = cluster
        .writes
        .iter()
        .map(|write| write.at.since(failed_at))
        .min();
    assert!(fastest >= Some(secs(20)), "{fastest:?}");
    assert!(cluster.decisions.iter().any(
        |(_, decision)| decision.evidence.weakness == Some(swimlet_judge::Weakness::ManyAtOnce)
    ));
}

/// A failover would only lose time.
#[test]
fn a_leader_stays_if_no_other_aggregator_sees_more() {
    let mut cluster = FakeCluster::of(30, &["a", "b", "c"], Profile::Default);
    cluster.update_hosts(0..20, |host| host.power = false);
    for _ in 0..90 {
        for name in ["agg-1", "agg-2"] {
            let aggregator = key(Role::Aggregator, name);
            cluster.feed(Input::Heard {
                node: aggregator,
                age: secs(0),
            });
        }
        cluster.run(secs(1));
    }
    (cluster.outputs).retain(|output| !matches!(output, Output::SuspectedNodes(_)));
    assert!(cluster.outputs.is_empty(), "{:?}", cluster.outputs);
    assert_eq!((cluster.marked_nodes(), cluster.node_marks()), (20, 20));
}

/// Scenario 33: all agents leave within minutes.
#[test]
fn an_uninstall_is_reported_and_marks_nothing() {
    let mut cluster = FakeCluster::unaskable(20, &["a", "b", "c"], Profile::Default);
    for index in 0..20 {
        cluster.leave(&format!("n{index}"));
        cluster.run(secs(5));
    }
    assert!(tripped(&cluster, Breaker::AgentsLeft));
    cluster.run(secs(900));
    assert_eq!(cluster.decided_marks, []);
    assert!(cluster.breakers().agents_left, "the state does not expire");
    cluster.kill("n3");
    cluster.run_until(secs(60), |cluster| cluster.marks("n3").len() == 1);
}

/// For 6.5 s, three members report the `missed` nodes, and no member reports any other.
fn miss_only(cluster: &mut FakeCluster, missed: Range<usize>) {
    cluster.sends_reports = false;
    let accusers = ["n0", "n1", "n2"].map(|name| cluster.hosts[name].key);
    for step in 1..14 {
        for subject in missed.clone().map(|index| format!("n{index}")) {
            for accuser in accusers {
                cluster.accuse(accuser, &subject, millis(500 * step));
            }
        }
        cluster.run(millis(500));
    }
}

/// Scenario 18, in its first seconds: the leader has just heard all nodes, and misses them one by
/// one.
#[test]
fn the_quorum_check_detects_a_partition_before_most_nodes_are_missed() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Default);
    cluster.update_hosts(9..20, |host| {
        (host.side, host.heartbeats_stopped) = (1, true)
    });
    miss_only(&mut cluster, 9..16);
    assert!(cluster.breakers().seen.is_majority(), "it misses 7 of 20");
    assert_eq!(cluster.decided_marks, []);
}

/// Scenario 18, at its end: most nodes are heard again before the suspects are verified again.
#[test]
fn rounds_from_a_partition_do_not_mark_a_node_after_it_heals() {
    let mut cluster = FakeCluster::of(24, &["a", "b", "c"], Profile::Default);
    cluster.update_hosts(9..24, |host| {
        (host.side, host.heartbeats_stopped) = (1, true)
    });
    miss_only(&mut cluster, 9..11);
    assert!(cluster.breakers().seen.is_majority(), "it misses 2 of 24");
    cluster.update_hosts(9..24, |host| host.side = 0);
    for index in 11..24 {
        cluster.feed(Input::Report {
            node: key(Role::Agent, &format!("n{index}")),
            age: Duration::ZERO,
            kubelet_healthz: Check::Passing,
            kubelet_port: Check::Passing,
            api: Check::Passing,
        });
    }
    cluster.run(secs(10));
    assert_eq!(cluster.decided_marks, []);
}

/// Scenario 18: the quorum from when the silence began is no longer valid.
#[test]
fn a_partition_that_begins_during_an_open_suspicion_prevents_the_mark() {
    let mut cluster = FakeCluster::of(24, &["a", "b", "c"], Profile::Default);
    cluster.host("n9").power = false;
    cluster.run(secs(1));
    assert_eq!(cluster.judge.stats().suspects, 1);
    cluster.host("n9").power = true;
    cluster.update_hosts(9..24, |host| {
        (host.side, host.heartbeats_stopped) = (1, true)
    });
    // No observer has reported the other nodes yet.
    cluster.sends_reports = false;
    cluster.run(secs(10));
    assert_eq!(cluster.decided_marks, []);
}

#[test]
fn without_a_quorum_a_crash_is_marked_once_the_kubelet_is_silent() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Default);
    cluster.update_hosts(0..12, |host| host.frozen_verifier = true);
    cluster.kill("n15");
    cluster.run(secs(10));
    assert_eq!(cluster.decided_marks, []);
    cluster.run_until(secs(50), |cluster| !cluster.writes.is_empty());
    assert_eq!(cluster.marks("n15"), [Replicas(Verdict::Unreachable)]);
}

/// An old suspicion is verified only every 10 s, but a quorum check expires within 2 s.
#[test]
fn an_old_suspicion_gets_a_new_quorum_check_when_its_hold_ends() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Default);
    cluster.update_hosts(0..20, |host| host.lease = None);
    cluster.run(secs(20));
    cluster.host("n15").hold = true;
    cluster.send_node("n15");
    cluster.kill("n15");
    cluster.run(secs(200));
    assert_eq!(cluster.decided_marks, []);
    cluster.host("n15").hold = false;
    cluster.send_node("n15");
    cluster.await_node_mark("n15", secs(20));
    assert_eq!(cluster.marks("n15"), both_steps(Verdict::Unreachable));
}

#[test]
fn nodes_that_fail_one_by_one_are_marked_even_after_the_quorum_is_lost() {
    let mut cluster = FakeCluster::of(10, &["a", "b", "c"], Profile::Default);
    for index in 0..7 {
        cluster.kill(&format!("n{index}"));
        cluster.run(secs(120));
    }
    assert_eq!((cluster.marked_nodes(), cluster.node_marks()), (7, 7));
    let withheld: Vec<Rule> = cluster
        .decisions
        .iter()
        .filter(|(_, decision)| decision.verdict == Verdict::Withheld)
        .map(|(_, decision)| decision.rule)
        .collect();
    assert!(!withheld.is_empty());
    assert!(
        withheld
            .iter()
            .all(|rule| matches!(rule, Rule::BrakeMinority))
    );
}

#[test]
fn a_mass_failure_needs_a_witness_in_every_other_zone() {
    let mut cluster = without_many_at_once();
    for index in 0..30 {
        cluster.add(&format!("n{index}"), ["a", "b", "c"][index % 3]);
    }
    cluster.update_hosts(0..30, |host| host.lease_duration = secs(480));
    cluster.warm_up();
    cluster.remove_pods();
    cluster.update_hosts((0..30).filter(|index| index % 3 == 2), |host| {
        host.frozen_verifier = true;
    });
    cluster.update_hosts([0, 3, 6, 9], |host| host.power = false);
    cluster.run(secs(100));
    assert_eq!(cluster.decided_marks, []);
    assert!(
        cluster
            .verdicts("n0")
            .contains(&(Verdict::Withheld, Rule::BrakeGraded))
    );
    cluster.update_hosts((0..30).filter(|index| index % 3 == 2), |host| {
        host.frozen_verifier = false;
    });
    cluster.run_until(secs(30), |cluster| cluster.marked_nodes() == 4);
}

/// An empty cluster in which only zone confirmation holds back many nodes that cannot be asked.
fn without_many_at_once() -> FakeCluster {
    let mut cluster = FakeCluster::empty(Profile::Default);
    let config = swimlet_judge::Config::new(key(Role::Aggregator, "agg-0"));
    let switches = swimlet_judge::Switches::default().without(swimlet_judge::Off::ManyAtOnce);
    cluster.judge = swimlet_judge::Judge::with_switches(cluster.now, config, switches);
    cluster
}

/// Forty nodes with slow Leases. Zone c is cut off from the leader, but zone b reaches every node.
/// The observers are the first ten nodes by name.
fn zone_c_cut_off(is_in_c: fn(usize) -> bool, aggregator_host: Option<&str>) -> FakeCluster {
    let mut cluster = without_many_at_once();
    for index in 0..40 {
        let zone = if is_in_c(index) {
            "c"
        } else {
            ["a", "b"][index % 2]
        };
        cluster.add(&format!("n{index:02}"), zone);
    }
    if let Some(host) = aggregator_host {
        cluster
            .aggregators
            .insert("agg-2".to_owned(), Some(host.to_owned()));
    }
    for host in cluster.hosts.values_mut() {
        host.lease_duration = secs(480);
        host.reaches_all = host.zone == "b";
    }
    cluster.warm_up();
    for host in cluster.hosts.values_mut() {
        host.side = u8::from(host.zone == "c");
    }
    cluster
}

/// Zone c's only observer is silent to the leader, but may still reach the suspects. Its zone must
/// confirm until the rules find that observer dead.
#[test]
fn a_zone_that_is_cut_off_only_from_the_leader_must_still_confirm() {
    let mut cluster = zone_c_cut_off(|index| index == 9 || index >= 30, None);
    cluster.remove_pods();
    cluster.run(secs(5));
    let missed = ["n11", "n13", "n15", "n17"];
    for name in missed {
        cluster.host(name).mesh_blocked = true;
        cluster.host(name).port_blocked = true;
        cluster.host(name).heartbeats_stopped = true;
    }
    cluster.run(secs(30));
    cluster.host("n09").declared_down = true;
    for name in missed {
        cluster.send_observers(key(Role::Agent, name));
    }
    cluster.run(secs(30));
    assert_eq!(cluster.decided_marks, []);
    let withheld = (Verdict::Withheld, Rule::BrakeGraded);
    for name in missed {
        assert!(cluster.verdicts(name).contains(&withheld), "{name}");
    }
}

#[test]
fn a_zone_must_still_confirm_after_the_mesh_declares_its_aggregator_down() {
    let mut cluster = zone_c_cut_off(|index| index >= 30, Some("n30"));
    cluster.remove_pods();
    let host = cluster.host("n30");
    (
        host.mesh_blocked,
        host.port_blocked,
        host.heartbeats_stopped,
    ) = (true, true, true);
    cluster.run(secs(3));
    cluster.report_status("n30", swimlet_judge::ReadyStatus::True);
    cluster.feed(Input::Member {
        key: key(Role::Aggregator, "agg-2"),
        change: swimlet_judge::MemberChange::Gone,
        aggregator: true,
        host: None,
        heard_age: None,
    });
    let missed = ["n11", "n13", "n15", "n17"];
    for name in missed {
        let host = cluster.host(name);
        (
            host.mesh_blocked,
            host.port_blocked,
            host.heartbeats_stopped,
        ) = (true, true, true);
    }
    cluster.run(secs(60));
    for name in missed {
        assert_eq!(cluster.marks(name), [], "{:?}", cluster.writes);
    }
}

#[test]
fn zone_confirmation_is_reported_once_while_nodes_come_and_go() {
    let mut cluster = FakeCluster::of(30, &["a", "b", "c"], Profile::Cautious);
    for _ in 0..5 {
        cluster.update_hosts([0, 3, 6, 9], |host| host.power = false);
        cluster.run_until(secs(10), |cluster| cluster.breakers().zone_confirmation);
        cluster.run(secs(3));
        cluster.update_hosts([0, 3, 6, 9], |host| host.power = true);
        cluster.run(secs(3));
        assert!(cluster.breakers().zone_confirmation);
    }
    cluster.run(secs(70));
    assert!(!cluster.breakers().zone_confirmation);
}

/// Zone confirmation counts only the failures of the last minute.
#[test]
fn an_earlier_mass_failure_does_not_delay_a_later_single_crash() {
    let mut cluster = FakeCluster::of(30, &["a", "b", "c"], Profile::Default);
    cluster.update_hosts([0, 3, 6, 9], |host| host.power = false);
    cluster.run_until(secs(20), |cluster| cluster.marked_nodes() == 4);
    cluster.run(secs(120));
    assert!(!cluster.breakers().zone_confirmation);
    cluster.update_hosts((0..30).filter(|index| index % 3 == 2), |host| {
        host.frozen_verifier = true;
    });
    let failed_at = cluster.now;
    cluster.kill("n12");
    cluster.run_until(secs(30), |cluster| !cluster.marks("n12").is_empty());
    assert!(cluster.marked_after("n12", failed_at).unwrap() <= secs(8));
}

/// There are more zones than verifiers in a round, so the zones take turns.
#[test]
fn all_six_zones_confirm_a_mass_failure_in_time() {
    let zones = ["a", "b", "c", "d", "e", "f"];
    let mut cluster = FakeCluster::of(60, &zones, Profile::Default);
    let failed_at = cluster.now;
    let rack: Vec<usize> = (19..60).filter(|index| index % 6 == 1).collect();
    cluster.update_hosts(rack.clone(), |host| host.power = false);
    cluster.run_until(secs(30), |cluster| cluster.marked_nodes() == rack.len());
    assert!(
        tripped(&cluster, Breaker::ZoneConfirmation),
        "the failure trips zone confirmation"
    );
    let slowest = cluster
        .writes
        .iter()
        .map(|write| write.at.since(failed_at))
        .max();
    assert!(slowest <= Some(secs(12)), "{slowest:?}");
}

#[test]
fn a_zone_without_observers_need_not_confirm() {
    let mut cluster = FakeCluster::empty(Profile::Default);
    // The cluster's observers are the first ten by name.
    for index in 0..30 {
        let zone = if index < 20 {
            ["a", "b"][index % 2]
        } else {
            "c"
        };
        cluster.add(&format!("n{index:02}"), zone);
    }
    cluster.warm_up();
    let failed_at = cluster.now;
    for name in ["n10", "n12", "n14", "n16"] {
        cluster.kill(name);
    }
    cluster.run_until(secs(30), |cluster| cluster.marked_nodes() == 4);
    assert!(
        tripped(&cluster, Breaker::ZoneConfirmation),
        "the failure trips zone confirmation"
    );
    let slowest = cluster
        .writes
        .iter()
        .map(|write| write.at.since(failed_at))
        .max();
    assert!(slowest <= Some(secs(12)), "{slowest:?}");
}

#[test]
fn a_zone_whose_verifiers_never_had_a_path_need_not_confirm() {
    let mut cluster = FakeCluster::of(30, &["a", "b", "c"], Profile::Default);
    cluster.update_hosts((0..30).filter(|index| index % 3 == 2), |host| {
        host.has_no_baseline = true;
    });
    let failed_at = cluster.now;
    cluster.update_hosts([0, 3, 6, 9], |host| host.power = false);
    cluster.run_until(secs(30), |cluster| cluster.marked_nodes() == 4);
    assert!(
        tripped(&cluster, Breaker::ZoneConfirmation),
        "the failure trips zone confirmation"
    );
    let slowest = cluster
        .writes
        .iter()
        .map(|write| write.at.since(failed_at))
        .max();
    assert!(slowest <= Some(secs(12)), "{slowest:?}");
}

/// With many open suspicions, the observers' own probes count as one round. Their answers as verifiers
/// must not be counted that way too.
#[test]
fn verifier_answers_are_not_counted_twice_in_a_mass_failure() {
    let mut cluster = FakeCluster::of(120, &["a", "b", "c"], Profile::Default);
    // Only the sweep notices the failures.
    cluster.sends_reports = false;
    cluster.update_hosts((0..120).filter(|index| index % 2 == 0), |host| {
        host.power = false;
    });
    let mut seen = 0;
    while cluster.decisions.len() < 60 {
        cluster.run(millis(20));
        for (_, decision) in cluster.decisions.iter().skip(seen) {
            let subject = key(Role::Agent, decision.node.name.as_str());
            let answers = cluster
                .answered
                .iter()
                .filter(|((_, node), _)| *node == subject);
            let rounds = answers.map(|(_, times)| *times).max().unwrap_or(0);
            assert!(
                decision.evidence.rounds <= rounds,
                "{} rounds of {rounds}: {}",
                decision.evidence.rounds,
                decision.evidence.summary()
            );
        }
        seen = cluster.decisions.len();
    }
}

/// A node's two addresses are split across two datagrams, and the second is lost.
#[test]
fn a_verifier_that_checked_only_one_of_two_addresses_is_no_witness() {
    let mut cluster = FakeCluster::of(60, &["a", "b", "c"], Profile::Default);
    for index in 0..21_u8 {
        let name = format!("n{index}");
        let host = cluster.host(&name);
        host.dead_address = (index > 0).then(|| IpAddr::from([10, 9, 9, index]));
        host.power = false;
        cluster.send_node(&name);
    }
    // This node's kubelet answers at its second address, and sends no heartbeat that would prevent
    // a mark.
    let live_host = cluster.host("n8");
    (
        live_host.power,
        live_host.agent,
        live_host.heartbeats_stopped,
    ) = (true, AgentState::Killed, true);
    cluster.sends_reports = false;
    cluster.drops_extra_datagrams = true;
    // Only aggregators verify. The first suspicion gets its own round. Later rounds are in name order,
    // so a datagram's 38 entries end between the live node's two addresses.
    cluster.update_hosts([50, 51], |host| host.frozen_verifier = true);
    for index in [9].into_iter().chain((0..21).filter(|index| *index != 9)) {
        for accuser in ["n50", "n51"] {
            cluster.accuse(key(Role::Agent, accuser), &format!("n{index}"), secs(1));
        }
    }
    cluster.run(secs(40));
    let is_found_silent = |name: &str| {
        matches!(
            cluster.verdict(name),
            Verdict::Unreachable | Verdict::Withheld
        )
    };
    assert!(
        is_found_silent("n1"),
        "a dead node is found silent, even if its mark is suppressed"
    );
    assert_eq!(cluster.marks("n8"), []);
    let verdicts = cluster.verdicts("n8");
    let withheld = verdicts
        .iter()
        .any(|(verdict, _)| *verdict == Verdict::Withheld);
    assert!(
        !withheld,
        "the live node must not depend on a breaker: {verdicts:?}"
    );
}

/// Scenario 17, seen from the majority: nine nodes lose their peers but still reach the API server.
/// One renewal weakens the evidence against all of them, long before a mark could be reverted.
#[test]
fn few_nodes_of_a_partitioned_minority_are_marked() {
    let mut marks = 0;
    for offset in 0..10 {
        let mut cluster = FakeCluster::of(30, &["a", "b", "c"], Profile::Default);
        cluster.run(secs(offset));
        cluster.update_hosts((0..9).map(|index| index * 3 + 1), |host| host.side = 1);
        cluster.run(secs(120));
        assert_eq!(cluster.node_marks(), 0, "{offset}");
        marks += cluster.writes.len();
    }
    assert!(marks <= 10, "{marks} of 90 live nodes were marked");
}
