//! What invalidates evidence: a status report, a new UID or a rejected write.

use swimlet_judge::{Input, Profile, ReadyStatus, Rule, Verdict, WriteOutcome};

use super::fake_cluster::Mark::{Node, Replicas};
use super::fake_cluster::{FakeCluster, NODE_FOLLOWS, REPLICAS_LEAVE, secs};

/// Scenario 22: the kubelet writes True between the evidence and the decision.
#[test]
fn a_status_report_after_the_evidence_began_prevents_the_mark() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.host("n3").side = 1;
    cluster.run(secs(2));
    cluster.report_status("n3", ReadyStatus::True);
    cluster.run(secs(60));
    assert_eq!(cluster.decided_marks, []);
    assert_eq!(cluster.verdict("n3"), Verdict::MeshCutOff);
    assert_eq!(
        cluster.verdicts("n3"),
        [(Verdict::MeshCutOff, Rule::HeartbeatAfterEvidence)]
    );
}

#[test]
fn a_node_update_without_a_heartbeat_keeps_the_evidence() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    let failed_at = cluster.now;
    cluster.kill("n3");
    for _ in 0..43 {
        cluster.run(secs(1));
        cluster.send_node("n3");
    }
    assert!(REPLICAS_LEAVE.contains(&cluster.marked_after("n3", failed_at).unwrap()));
    assert_eq!(cluster.node_marks(), 1);
}

/// Scenario 9: a suspected Node is re-created under the same name.
#[test]
fn a_new_uid_discards_all_evidence() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.kill("n3");
    cluster.run(secs(2));
    assert!(
        cluster
            .judge
            .standing(&super::fake_cluster::node_name("n3"))
            .unwrap()
            .suspected
    );
    let old = cluster.node_ref("n3");
    cluster.hosts.remove("n3");
    cluster.add("n3", "a");
    cluster.host("n3").agent = super::fake_cluster::AgentState::Absent; // Not started yet.
    cluster.send_node("n3");
    // The mesh still misses the old agent of that name.
    for _ in 0..60 {
        for accuser in ["n1", "n2", "n4", "n5"] {
            let accuser = super::fake_cluster::key(swimlet_protocol::Role::Agent, accuser);
            cluster.accuse(accuser, "n3", secs(5));
        }
        cluster.run(secs(1));
    }
    assert_eq!(cluster.decided_marks, []);
    assert_eq!(cluster.verdict("n3"), Verdict::Unmonitored);
    // A late deletion of the old object does not remove the new one.
    cluster.feed(Input::NodeGone(old));
    assert!(
        cluster
            .judge
            .standing(&super::fake_cluster::node_name("n3"))
            .is_some()
    );
}

#[test]
fn an_unknown_set_by_another_controller_is_not_overwritten() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.kill("n3");
    cluster.run(secs(2));
    if let Some(ready) = &mut cluster.host("n3").ready {
        ready.status = ReadyStatus::Unknown;
        ready.reason = "NodeStatusUnknown".to_owned();
    }
    cluster.send_node("n3");
    cluster.run(secs(120));
    assert_eq!(cluster.decided_marks, []);
    assert_eq!(
        cluster.verdict("n3"),
        Verdict::Unreachable,
        "the verdict is still recorded"
    );
}

/// Such a Node is left to the in-tree controller's startup grace period.
#[test]
fn a_node_without_a_ready_condition_is_not_marked() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.host("n3").ready = None;
    cluster.send_node("n3");
    cluster.kill("n3");
    cluster.run(secs(120));
    assert_eq!(cluster.decided_marks, []);
}

/// `Ready=False` comes from a live kubelet.
#[test]
fn a_not_ready_node_is_marked_only_after_it_crashes() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.report_status("n3", ReadyStatus::False);
    cluster.run(secs(60));
    assert_eq!(cluster.decided_marks, []);
    cluster.kill_and_await_node_mark("n3");
}

#[test]
fn a_marked_node_that_returns_not_ready_is_not_marked_again() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.report_status("n3", ReadyStatus::False);
    cluster.kill_and_await_node_mark("n3");
    cluster.run(secs(5));
    cluster.host("n3").power = true;
    cluster.report_status("n3", ReadyStatus::False);
    cluster.run(secs(120));
    assert_eq!(cluster.decided_marks.len(), 2, "one for each step");
    assert_eq!(cluster.verdict("n3"), Verdict::Alive);
}

/// A kubelet with a stalled watch updates its heartbeat time and leaves the status Unknown. That
/// causes no second mark either.
#[test]
fn a_new_heartbeat_time_with_status_unknown_is_not_a_recovery() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.kill_and_await_node_mark("n3");
    cluster.run(secs(5));
    for _ in 0..6 {
        let ready = cluster.host("n3").ready.as_mut().unwrap();
        assert_eq!(ready.status, ReadyStatus::Unknown);
        ready.heartbeat = ready.heartbeat.map(|at| at + 10_000_000);
        cluster.send_node("n3");
        cluster.run(secs(10));
    }
    assert_eq!(cluster.decided_marks.len(), 2, "one for each step");
    assert_ne!(cluster.verdict("n3"), Verdict::Alive);
    cluster.host("n3").power = true;
    cluster.report_status("n3", ReadyStatus::True);
    cluster.run_until(secs(30), |cluster| cluster.verdict("n3") == Verdict::Alive);
}

/// A rejected write is never replayed. Each new decision has its own ID.
#[test]
fn a_rejected_write_is_decided_again_on_new_rounds() {
    use WriteOutcome::{Conflict, Failed, Superseded};
    for outcome in [Conflict, Superseded, Failed] {
        let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
        cluster.kill("n3");
        for (step, mark) in [Replicas(Verdict::Unreachable), Node(Verdict::Unreachable)]
            .into_iter()
            .enumerate()
        {
            cluster.decisions.clear();
            cluster.write_error = Some(outcome);
            cluster.run_until(NODE_FOLLOWS.end, |cluster| !cluster.decisions.is_empty());
            cluster.run(secs(7));
            cluster.write_error = None;
            let refused = cluster.decisions.len();
            assert!((3..=8).contains(&refused), "{outcome:?}: {refused}");
            cluster.run_until(secs(10), |cluster| cluster.writes.len() > step);
            assert_eq!(cluster.writes[step].mark, mark);
            for [(before, refused), (at, next)] in cluster.decisions.array_windows() {
                assert_eq!(
                    (refused.verdict, next.verdict),
                    (Verdict::Unreachable, Verdict::Unreachable)
                );
                assert!(next.decision_id > refused.decision_id);
                assert!(next.evidence.rounds <= 3, "each decision uses new rounds");
                assert!(at.since(*before) >= secs(1));
            }
            // The outcome reaches the judge.
            cluster.run(secs(1));
        }
    }
}

#[test]
fn a_rejected_write_is_not_repeated_once_the_node_answers() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.write_error = Some(WriteOutcome::Conflict);
    cluster.kill("n3");
    cluster.run_until(secs(10), |cluster| !cluster.decisions.is_empty());
    cluster.host("n3").power = true;
    cluster.write_error = None;
    cluster.run(secs(60));
    assert!(cluster.writes.is_empty());
    assert_eq!(cluster.verdict("n3"), Verdict::Alive);
}

#[test]
fn observe_mode_reports_each_step_of_each_incident_once() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.enforce = false;
    for _ in 0..2 {
        cluster.kill("n3");
        cluster.run(secs(300));
        cluster.host("n3").power = true;
        cluster.run(secs(60));
        let decided = Vec::from_iter(cluster.decided_marks.drain(..).map(|it| it.mark));
        assert_eq!(
            decided,
            [Replicas(Verdict::Unreachable), Node(Verdict::Unreachable)]
        );
    }
    assert_eq!(cluster.writes, []);
}

/// The node is still cut off from its peers when its kubelet reverts the mark.
#[test]
fn a_reverted_mark_of_a_previous_leader_is_not_repeated() {
    let mut cluster = FakeCluster::empty(Profile::Default);
    for index in 0..9 {
        cluster.add(&format!("n{index}"), ["a", "b", "c"][index % 3]);
    }
    cluster.host("n3").side = 1;
    if let Some(ready) = &mut cluster.host("n3").ready {
        ready.status = ReadyStatus::Unknown;
        ready.ours = true;
    }
    cluster.feed(Input::Member {
        key: super::fake_cluster::key(swimlet_protocol::Role::Agent, "n3"),
        change: swimlet_judge::MemberChange::Joined,
        aggregator: false,
        host: None,
        heard_age: Some(secs(30)),
    });
    cluster.start();
    cluster.feed(Input::Leadership(true));
    cluster.run(secs(5));
    cluster.report_status("n3", ReadyStatus::True);
    cluster.run(secs(300));
    assert_eq!(cluster.decided_marks, []);
    assert_eq!(cluster.verdict("n3"), Verdict::MeshCutOff);
}
