//! What voids evidence: a kubelet that spoke, a new UID, a refused write.

use super::fake_cluster::{FakeCluster, secs};
use crate::{Input, Profile, ReadyStatus, Rule, Verdict, WriteOutcome};

/// Scenario 22: the kubelet writes True between the evidence and the decision.
#[test]
fn a_kubelet_that_spoke_after_the_evidence_began_wins() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.host("n3").side = 1;
    cluster.run(secs(3));
    cluster.kubelet_writes("n3", ReadyStatus::True);
    cluster.run(secs(15));
    assert!(cluster.writes.is_empty());
    assert_eq!(cluster.verdict("n3"), Verdict::MeshCutOff);
    assert_eq!(
        cluster.said("n3"),
        [(Verdict::MeshCutOff, Rule::HeartbeatAfterEvidence)]
    );
}

/// A Node object that merely changed its version voids nothing.
#[test]
fn a_change_of_version_alone_voids_nothing() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    let died = cluster.now;
    cluster.kill("n3");
    for _ in 0..7 {
        cluster.run(secs(1));
        cluster.show("n3");
    }
    assert!(cluster.written_after("n3", died).unwrap() <= secs(7));
}

/// Scenario 9: re-created under its name with a new UID while it was suspected.
#[test]
fn a_new_uid_voids_everything() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.kill("n3");
    cluster.run(secs(4));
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
    cluster.host("n3").agent = super::fake_cluster::AgentRuns::Never; // Not started yet.
    cluster.show("n3");
    // The mesh still misses the old agent of that name.
    for _ in 0..60 {
        for accuser in ["n1", "n2", "n4", "n5"] {
            let accuser = super::fake_cluster::key(swimlet_protocol::Role::Agent, accuser);
            cluster.accuse(accuser, "n3", secs(5));
        }
        cluster.run(secs(1));
    }
    assert!(cluster.writes.is_empty());
    assert_eq!(cluster.verdict("n3"), Verdict::Unmonitored);
    // A late word about the old object does not reach the new one.
    cluster.feed(Input::NodeGone(old));
    assert!(
        cluster
            .judge
            .standing(&super::fake_cluster::node_name("n3"))
            .is_some()
    );
}

/// Nothing is written over an Unknown, whoever wrote it.
#[test]
fn an_unknown_of_somebody_else_stands() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.kill("n3");
    cluster.run(secs(3));
    if let Some(ready) = &mut cluster.host("n3").ready {
        ready.status = ReadyStatus::Unknown;
        ready.reason = "NodeStatusUnknown".to_owned();
    }
    cluster.show("n3");
    cluster.run(secs(120));
    assert!(cluster.writes.is_empty());
    assert_eq!(
        cluster.verdict("n3"),
        Verdict::Unreachable,
        "known all the same"
    );
}

/// A Node without a Ready condition is left to the startup grace.
#[test]
fn a_node_without_a_ready_condition_is_not_written() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
    cluster.host("n3").ready = None;
    cluster.show("n3");
    cluster.kill("n3");
    cluster.run(secs(120));
    assert!(cluster.writes.is_empty());
}

/// A `Ready=False` is a living kubelet's word; a death after it is written.
#[test]
fn false_becomes_unknown_on_fresh_evidence_only() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.kubelet_writes("n3", ReadyStatus::False);
    cluster.run(secs(60));
    assert!(cluster.writes.is_empty());
    cluster.kill("n3");
    cluster.run_until(secs(10), |cluster| cluster.writes.len() == 1);
}

/// The same node comes back as it was: its kubelet's `False` stands, and is no new episode.
#[test]
fn false_dead_unknown_and_false_again() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.kubelet_writes("n3", ReadyStatus::False);
    cluster.kill("n3");
    cluster.run_until(secs(10), |cluster| cluster.writes.len() == 1);
    cluster.run(secs(5));
    cluster.host("n3").power = true;
    cluster.kubelet_writes("n3", ReadyStatus::False);
    cluster.run(secs(120));
    assert_eq!(cluster.writes.len(), 1);
    assert_eq!(cluster.verdict("n3"), Verdict::Alive);
}

/// A kubelet with a stalled watch reports a heartbeat and leaves our Unknown in place: that is no
/// recovery, and no reason to write again either. Its `True` is.
#[test]
fn a_heartbeat_alone_is_no_recovery() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.kill("n3");
    cluster.run_until(secs(10), |cluster| cluster.writes.len() == 1);
    cluster.run(secs(5));
    for _ in 0..6 {
        let ready = cluster.host("n3").ready.as_mut().unwrap();
        assert_eq!(ready.status, ReadyStatus::Unknown);
        ready.heartbeat = ready.heartbeat.map(|at| at + 10_000_000);
        cluster.show("n3");
        cluster.run(secs(10));
    }
    assert_eq!(cluster.writes.len(), 1);
    assert_ne!(cluster.verdict("n3"), Verdict::Alive);
    cluster.host("n3").power = true;
    cluster.kubelet_writes("n3", ReadyStatus::True);
    cluster.run_until(secs(30), |cluster| cluster.verdict("n3") == Verdict::Alive);
}

/// A refused write is never replayed: it is decided anew, on rounds asked after the
/// refusal, under a number of its own.
#[test]
fn a_refused_write_is_decided_anew_while_the_evidence_stands() {
    for outcome in [
        WriteOutcome::Conflict,
        WriteOutcome::Superseded,
        WriteOutcome::Failed,
    ] {
        let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
        cluster.kill("n3");
        cluster.api_refuses = Some(outcome);
        cluster.run(secs(12));
        cluster.api_refuses = None;
        let refused = cluster.decisions.len();
        assert!((3..=8).contains(&refused), "{outcome:?}: {refused}");
        cluster.run_until(secs(10), |cluster| cluster.writes.len() == 1);
        let episodes: std::collections::BTreeSet<u64> = cluster
            .decisions
            .iter()
            .map(|(_, decision)| decision.episode)
            .collect();
        assert_eq!(episodes.len(), cluster.decisions.len());
        assert!(
            cluster.decisions[1..]
                .iter()
                .all(|(_, decision)| decision.evidence.rounds <= 3),
            "each rests on rounds of its own"
        );
        let times: Vec<_> = cluster.decisions.iter().map(|(at, _)| *at).collect();
        assert!(
            cluster
                .decisions
                .iter()
                .all(|(_, decision)| decision.verdict == Verdict::Unreachable)
        );
        assert!(
            times
                .windows(2)
                .all(|pair| pair[1].since(pair[0]) >= secs(1))
        );
    }
}

#[test]
fn a_refused_write_is_not_repeated_once_the_node_answers() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.api_refuses = Some(WriteOutcome::Conflict);
    cluster.kill("n3");
    cluster.run_until(secs(10), |cluster| !cluster.decisions.is_empty());
    cluster.host("n3").power = true;
    cluster.api_refuses = None;
    cluster.run(secs(60));
    assert!(cluster.writes.is_empty());
    assert_eq!(cluster.verdict("n3"), Verdict::Alive);
}

/// Observe mode: said once an episode, again after a recovery.
#[test]
fn observe_says_each_episode_once() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.enforce = false;
    let would = |cluster: &FakeCluster| {
        cluster
            .decisions
            .iter()
            .filter(|(_, decision)| decision.verdict == Verdict::Unreachable)
            .count()
    };
    cluster.kill("n3");
    cluster.run(secs(300));
    assert_eq!(would(&cluster), 1);
    cluster.host("n3").power = true;
    cluster.run(secs(60));
    cluster.kill("n3");
    cluster.run(secs(300));
    assert_eq!(would(&cluster), 2);
    assert!(cluster.writes.is_empty());
}

/// A previous leader's Unknown is known as ours: taken back while no peer reaches the
/// node, it is remembered, and not written again.
#[test]
fn a_previous_leader_s_unknown_that_is_taken_back_is_remembered() {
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
        change: crate::MemberChange::Joined,
        aggregator: false,
        host: None,
        heard_age: Some(secs(30)),
    });
    cluster.start();
    cluster.feed(Input::Leadership(true));
    cluster.run(secs(5));
    cluster.kubelet_writes("n3", ReadyStatus::True);
    cluster.run(secs(300));
    assert!(cluster.writes.is_empty(), "{:?}", cluster.writes);
    assert_eq!(cluster.verdict("n3"), Verdict::MeshCutOff);
}
