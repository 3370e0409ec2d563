//! Agent and kubelet failures on a live host. None is marked sooner than by the in-tree controller.

use swimlet_judge::{Notice, Profile, Rule, Verdict, WriteOutcome};
use swimlet_protocol::Check;

use super::fake_cluster::Mark::Node;
use super::fake_cluster::{AgentState, FakeCluster, Kubelet, both_steps, secs};

/// Scenario 13: only the agent is killed.
#[test]
fn a_missing_agent_never_causes_a_mark() {
    for profile in [Profile::Default, Profile::Fast, Profile::Cautious] {
        let mut cluster = FakeCluster::of(12, &["a", "b", "c"], profile);
        cluster.host("n5").agent = AgentState::Killed;
        cluster.run(secs(15));
        assert_eq!(
            cluster.verdict("n5"),
            Verdict::Alive,
            "a short restart is not reported"
        );
        cluster.run(secs(600));
        assert_eq!(cluster.decided_marks, []);
        assert_eq!(
            cluster.verdicts("n5"),
            [(Verdict::AgentMissing, Rule::PortAnswers)]
        );
        assert_eq!(
            cluster
                .notices
                .iter()
                .filter(|(_, notice)| matches!(notice, Notice::AgentMissing { .. }))
                .count(),
            1,
            "the notice is emitted once"
        );
        cluster.host("n5").agent = AgentState::Running;
        cluster.run(secs(30));
        assert_eq!(cluster.verdict("n5"), Verdict::Alive);
    }
}

#[test]
fn lease_renewals_override_the_agents_report_of_a_dead_kubelet() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.host("n5").kubelet = Kubelet::Killed;
    for _ in 0..30 {
        cluster.run(secs(10));
        let host = cluster.host("n5");
        host.lease = host.lease.map(|lease| lease + 1);
    }
    assert_eq!(cluster.decided_marks, []);
}

/// Scenario 15: many such nodes point to a fault of the control plane.
#[test]
fn many_nodes_that_lose_the_api_server_are_not_marked() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Default);
    cluster.update_hosts(0..5, |host| host.reaches_api = false);
    cluster.run(secs(300));
    assert_eq!(cluster.decided_marks, []);
    assert!(
        cluster
            .notices
            .iter()
            .any(|(_, notice)| matches!(notice, Notice::ApiCutOffMany { nodes } if *nodes >= 2))
    );
    // The remaining node's grace period starts when the shared cause ends.
    cluster.update_hosts(1..5, |host| host.reaches_api = true);
    let alone = cluster.now;
    cluster.run_until(secs(120), |cluster| !cluster.marks("n0").is_empty());
    assert!(cluster.marked_after("n0", alone).unwrap() >= secs(50));
    assert_eq!(cluster.writes.len(), 1);
}

/// Scenario 36: only the mesh port was ever reachable, so two missed heartbeat periods are needed
/// too.
#[test]
fn one_path_alone_is_weak_evidence() {
    let mut cluster = FakeCluster::unaskable(12, &["a", "b", "c"], Profile::Default);
    cluster.update_hosts(0..12, |host| {
        host.port_blocked = true;
        host.port_baseline = false;
    });
    cluster.host("n5").mesh_blocked = true;
    cluster.run(secs(120));
    assert_eq!(cluster.decided_marks, [], "the node still sends heartbeats");
    let failed_at = cluster.now;
    cluster.kill("n7");
    cluster.run_until(secs(60), |cluster| !cluster.marks("n7").is_empty());
    assert!(cluster.marked_after("n7", failed_at).unwrap() >= secs(20));
    assert_eq!(cluster.writes[0].rule, Rule::NoPacketAndHeartbeatsSilent);
    assert_eq!(cluster.writes.len(), 1);
}

/// As with an expired client certificate or a hung sync loop. Missing status reports trigger the
/// Lease reads that confirm the failure.
#[test]
fn a_kubelet_without_heartbeats_is_marked_although_its_self_checks_pass() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.run(secs(400));
    assert_eq!(cluster.lease_reads, 0);
    let stopped = cluster.now;
    cluster.host("n5").heartbeats_stopped = true;
    cluster.await_node_mark("n5", secs(900));
    assert!(cluster.marked_after("n5", stopped).unwrap() >= secs(50));
    assert_eq!(cluster.marks("n5"), both_steps(Verdict::ApiCutOff));
    assert_eq!(cluster.writes[0].rule, Rule::HeartbeatsSilent);
    assert_eq!(cluster.writes.len(), 2);
}

#[test]
fn flapping_self_checks_do_not_prevent_marking_a_kubelet_without_heartbeats() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.run(secs(400));
    cluster.host("n5").heartbeats_stopped = true;
    for _ in 0..30 {
        cluster.host("n5").reported_checks = Some((Check::Failing, Check::Passing));
        cluster.run(secs(10));
        cluster.host("n5").reported_checks = None;
        cluster.run(secs(30));
    }
    assert_eq!(cluster.marks("n5"), both_steps(Verdict::ApiCutOff));
}

#[test]
fn missing_status_reports_cause_no_mark_while_the_lease_is_renewed() {
    let mut cluster = FakeCluster::of(6, &["a", "b", "c"], Profile::Default);
    cluster.update_hosts(0..6, |host| host.reports_status = false);
    cluster.run(secs(2_000));
    assert_eq!(cluster.decided_marks, []);
    assert!(cluster.lease_reads > 0, "the Leases were read");
    assert!(cluster.lease_reads < 6 * 4 * 5, "{}", cluster.lease_reads);
}

/// Scenario 15 with slow Leases: the kubelet may use another path than the agent.
#[test]
fn a_failing_api_self_check_alone_causes_no_mark() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    let host = cluster.host("n5");
    host.lease_duration = secs(3_600);
    host.reported_checks = Some((Check::Passing, Check::Failing));
    cluster.run(secs(3_600));
    assert_eq!(cluster.decided_marks, []);
    // The node is marked once its heartbeats stop too.
    cluster.host("n5").heartbeats_stopped = true;
    cluster.await_node_mark("n5", secs(3_600));
    assert_eq!(cluster.marks("n5"), both_steps(Verdict::ApiCutOff));
}

/// A host that is out of memory accepts some connections and drops others.
#[test]
fn a_host_that_hangs_and_answers_only_at_times_does_not_lack_verifiers() {
    let mut cluster = FakeCluster::of(6, &["a"], Profile::Default);
    let host = cluster.host("n5");
    (host.agent, host.kubelet) = (AgentState::Killed, Kubelet::Hung);
    for _ in 0..10 {
        for (drops, seconds) in [(false, 4), (true, 3)] {
            cluster.host("n5").port_blocked = drops;
            cluster.run(secs(seconds));
        }
    }
    let hung = (Verdict::KubeletDown, Rule::PortDeadAndHeartbeatsSilent);
    let mut verdicts = cluster.verdicts("n5");
    // Each silence and each hang marks only the replicas, and no agent answers for a restore.
    verdicts.retain(|it| it.0 != Verdict::Unreachable && it.1 != Rule::HostHangs);
    assert_eq!(verdicts, [hung; 2], "one for each step");
    assert_eq!(
        cluster.marks("n5").last(),
        Some(&Node(Verdict::KubeletDown))
    );
    assert!(cluster.node_marks() == 1 && !cluster.was_restored("n5"));
}

/// The age of the evidence appears in the Node's condition and in the detection time metric.
#[test]
fn a_repeated_decision_keeps_the_true_age_of_its_evidence() {
    let mut cluster = FakeCluster::of(6, &["a"], Profile::Default);
    cluster.write_error = Some(WriteOutcome::Superseded);
    cluster.host("n5").kubelet = Kubelet::Killed;
    cluster.run(secs(40));
    cluster.kill("n5");
    cluster.run(secs(30));
    let mut marks = cluster.decisions.clone();
    marks.retain(|(_, it)| it.verdict.reason().is_some());
    for (at, decision) in &marks {
        assert_eq!(
            decision.evidence.duration,
            at.since(decision.evidence.began)
        );
    }
    assert!(marks.last().unwrap().1.is_overdue);
}
