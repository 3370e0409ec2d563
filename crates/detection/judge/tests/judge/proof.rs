//! Proof of life: a failed check only causes a request, and the silence after it marks the node.

use std::time::Duration;

use swimlet_judge::{Input, MemberChange, Notice, Output, Profile, ProofStatus, Rule, Verdict};
use swimlet_protocol::{Check, Role};

use super::fake_cluster::Mark::{Node, Replicas};
use super::fake_cluster::{AgentState, FakeCluster, both_steps, key, node_name, secs};

/// Nodes without Leases whose proof checks pass.
fn leases_off(nodes: usize) -> FakeCluster {
    let mut cluster = FakeCluster::of(nodes, &["a", "b", "c"], Profile::Default);
    cluster.update_hosts(0..nodes, |host| host.lease = None);
    cluster.feed(Input::LeasesSuffice(false));
    run(&mut cluster, 20, &[]);
    cluster
}

/// How long ago a proof check last passed, and for how long it has failed.
type Report = (Duration, Option<Duration>);
const PASSING: Report = (Duration::ZERO, None);

/// Runs for some seconds, in which the checks of the `failing` nodes fail.
fn run(cluster: &mut FakeCluster, seconds: u64, failing: &[&str]) {
    run_with(cluster, seconds, |name, elapsed| {
        let failed = (elapsed + secs(1), Some(elapsed));
        Some(if failing.contains(&name) {
            failed
        } else {
            PASSING
        })
    });
}

/// Runs for some seconds, in each of which every reachable agent sends its `report`, if it has one.
fn run_with(
    cluster: &mut FakeCluster,
    seconds: u64,
    report: impl Fn(&str, Duration) -> Option<Report>,
) {
    for second in 0..seconds {
        for name in cluster.hosts.keys().cloned().collect::<Vec<_>>() {
            if cluster.hosts[&name].answers_mesh()
                && let Some((passed, failing)) = report(&name, secs(second))
            {
                cluster.feed(Input::Proof {
                    node: key(Role::Agent, &name),
                    passed: Some(passed),
                    failing,
                });
            }
        }
        cluster.run(secs(1));
    }
}

#[test]
fn agents_are_asked_for_proof_only_where_leases_do_not_suffice() {
    let mut cluster = FakeCluster::of(3, &["a"], Profile::Default);
    let (node, age) = (key(Role::Agent, "n1"), Duration::ZERO);
    let status = |cluster: &FakeCluster| cluster.judge.proof_status(&node_name("n1"));
    cluster.feed(Input::Heard { node, age });
    assert_eq!(
        (cluster.outputs.len(), status(&cluster)),
        (0, ProofStatus::NotNeeded)
    );
    cluster.feed(Input::LeasesSuffice(false));
    cluster.feed(Input::Heard { node, age });
    cluster.feed(Input::Heard { node, age });
    assert_eq!(cluster.outputs, [Output::RequestProof(node)]);
    assert_eq!(status(&cluster), ProofStatus::NoAnswer);
}

#[test]
fn a_kubelet_that_alone_loses_the_api_server_is_marked_50_s_after_its_first_failed_check() {
    let mut cluster = leases_off(20);
    cluster.host("n5").heartbeats_stopped = true;
    run(&mut cluster, 30, &[]);
    assert_eq!(cluster.requests, [], "a cached denial is still proof");
    let failed = cluster.now;
    run(&mut cluster, 60, &["n5"]);
    assert_eq!(cluster.marks("n5"), both_steps(Verdict::ApiCutOff));
    let took = cluster.marked_after("n5", failed).unwrap();
    assert!((secs(50)..secs(53)).contains(&took), "{took:?}");
}

/// The check may have failed for another reason, and the kubelet only just before the request.
#[test]
fn the_grace_period_starts_at_the_request_but_at_most_a_second_after_the_failed_check() {
    for (report_age_ms, marked_ms) in [(900, 50_000), (3_000, 48_000)] {
        let mut cluster = leases_off(20);
        cluster.run(secs(4));
        cluster.host("n5").heartbeats_stopped = true;
        let reported = cluster.now;
        cluster.feed(Input::Proof {
            node: key(Role::Agent, "n5"),
            passed: Some(secs(5)),
            failing: Some(Duration::from_millis(report_age_ms)),
        });
        run_with(&mut cluster, 60, |name, _| {
            (name != "n5").then_some(PASSING)
        });
        let took = cluster.marked_after("n5", reported).unwrap().as_millis();
        assert!((marked_ms..=marked_ms + 1_000).contains(&took), "{took}");
    }
}

/// A roll-out must not cost a request per node.
#[test]
fn a_pass_expires_early_only_after_two_restarts_within_a_minute() {
    for (gap, is_asked) in [(20, true), (70, false)] {
        let mut cluster = leases_off(20);
        for _ in 0..2 {
            run(&mut cluster, gap, &[]);
            assert_eq!(cluster.requests, []);
            cluster.membership("n5", MemberChange::Joined);
            run_with(&mut cluster, 10, |name, elapsed| {
                (name != "n5" || elapsed.is_zero()).then_some(PASSING)
            });
        }
        assert_eq!(!cluster.requests.is_empty(), is_asked, "{gap}");
    }
}

#[test]
fn an_old_pass_from_a_returning_agent_does_not_restart_the_grace_period() {
    let mut cluster = leases_off(20);
    cluster.host("n5").heartbeats_stopped = true;
    cluster.host("n5").agent = AgentState::Killed;
    let failed = cluster.now;
    let others = |name: &str, _| (name != "n5").then_some(PASSING);
    run_with(&mut cluster, 45, others);
    cluster.feed(Input::Proof {
        node: key(Role::Agent, "n5"),
        passed: Some(secs(20)),
        failing: Some(Duration::ZERO),
    });
    run_with(&mut cluster, 15, others);
    assert!(cluster.node_marked_after("n5", failed).is_some());
}

#[test]
fn a_check_that_fails_on_a_live_node_marks_nothing() {
    for askable in [true, false] {
        let mut cluster = leases_off(20);
        if !askable {
            cluster.remove_pods();
        }
        cluster.host("n6").reported_checks = Some((Check::Passing, Check::Failing));
        run(&mut cluster, 300, &["n5", "n6"]);
        assert_eq!(cluster.decided_marks, []);
        assert_eq!(cluster.requests.is_empty(), !askable);
    }
}

#[test]
fn an_agent_that_wrongly_finds_its_kubelet_dead_is_refuted_by_the_echo() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    let host = cluster.host("n5");
    host.lease_duration = secs(7_200);
    host.reported_checks = Some((Check::Failing, Check::Passing));
    cluster.run(secs(300));
    assert_eq!(cluster.decided_marks, []);
}

#[test]
fn a_shared_cause_is_reported_and_holds_back_all_but_a_crash() {
    let mut cluster = leases_off(20);
    cluster.update_hosts(5..8, |host| host.heartbeats_stopped = true);
    cluster.kill("n9");
    run(&mut cluster, 200, &["n5", "n6", "n7"]);
    assert_eq!(cluster.marked_nodes(), 1);
    assert_eq!(
        cluster.marks("n9"),
        [Replicas(Verdict::Unreachable), Node(Verdict::Unreachable)]
    );
    assert_eq!(cluster.judge.shared_cause(), Some(3));
    assert_eq!(
        cluster.verdicts("n5"),
        [(Verdict::Withheld, Rule::SharedCause)]
    );
    let notices = cluster.notices.iter();
    let reported = notices.filter(|(_, it)| *it == Notice::ApiCutOffMany { nodes: 3 });
    assert_eq!(reported.count(), 1);
}

#[test]
fn nodes_without_an_agent_pod_count_neither_for_nor_against_a_shared_cause() {
    let mut cluster = leases_off(40);
    for name in (25..40).map(|index| format!("n{index}")) {
        let host = cluster.host(&name);
        (host.agent, host.pod) = (AgentState::Killed, None);
        cluster.send_pod(&name);
    }
    run(&mut cluster, 100, &[]);
    assert_eq!(cluster.judge.shared_cause(), None);
    cluster.update_hosts(5..8, |host| host.heartbeats_stopped = true);
    run(&mut cluster, 100, &["n5", "n6", "n7"]);
    assert_eq!(cluster.judge.shared_cause(), Some(3));
    assert_eq!(cluster.decided_marks, []);
}

/// Nodes without Leases whose agents answer each request for their proof check, and nothing else.
fn answering_requests(nodes: usize) -> FakeCluster {
    let mut cluster = leases_off(nodes);
    for _ in 0..40 {
        cluster.run(secs(1));
        for output in std::mem::take(&mut cluster.outputs) {
            if let Output::RequestProof(node) = output {
                let (passed, failing) = (Some(PASSING.0), PASSING.1);
                cluster.feed(Input::Proof {
                    node,
                    passed,
                    failing,
                });
            }
        }
    }
    assert_eq!(cluster.requests, []);
    cluster
}

#[test]
fn requests_stop_after_an_agent_is_rolled_back_to_a_release_without_proof_checks() {
    let mut cluster = answering_requests(20);
    cluster.run(secs(80));
    assert!(!cluster.requests.is_empty());
    cluster.requests.clear();
    cluster.run(secs(60));
    assert_eq!((cluster.requests.len(), cluster.writes.len()), (0, 0));
}

#[test]
fn a_rollback_during_a_pause_leaves_no_shared_cause() {
    let mut cluster = answering_requests(20);
    cluster.update_hosts(0..20, |host| host.reports_status = false);
    cluster.feed(Input::Paused(true));
    cluster.run(secs(55));
    assert_eq!(cluster.judge.shared_cause(), Some(20));
    cluster.run(secs(25));
    assert_eq!(cluster.judge.shared_cause(), None);
}

/// After `swimlet.dev/pause` is removed, kubelets get time to answer a heartbeat request.
#[test]
fn silent_nodes_are_not_marked_right_after_the_pause_annotation_is_removed() {
    let mut cluster = leases_off(20);
    cluster.feed(Input::LeasesSuffice(true));
    cluster.feed(Input::Paused(true));
    let host = cluster.host("n5");
    (host.reported_checks, host.stalled_watch) = (Some((Check::Failing, Check::Passing)), true);
    let host = cluster.host("n6");
    (host.side, host.port_baseline, host.stalled_watch) = (1, false, true);
    cluster.update_hosts(0..20, |host| host.reports_status = false);
    cluster.run(secs(120));
    cluster.feed(Input::Paused(false));
    cluster.run(secs(3));
    assert_eq!(cluster.decided_marks, []);
}

#[test]
fn a_silent_node_that_was_not_ready_is_marked_without_witnesses() {
    let mut cluster = leases_off(20);
    cluster.report_status("n5", swimlet_judge::ReadyStatus::False);
    cluster.update_hosts(0..20, |host| host.has_no_baseline = true);
    cluster.aggregators.clear();
    cluster.kill("n5");
    run(&mut cluster, 85, &[]);
    assert_eq!(cluster.marks("n5"), both_steps(Verdict::HeartbeatSilent));
}
