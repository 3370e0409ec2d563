//! A queued decision is withdrawn as soon as anything forbids its write.

use swimlet_judge::{
    ApiHealth, Input, Profile, ReadyStatus, Rule, Step, Verdict, WatchHealth, WriteOutcome,
};
use swimlet_protocol::Role;

use super::fake_cluster::{FakeCluster, NODE_FOLLOWS, key, millis, secs};

const STEPS: [Step; 2] = [Step::Replicas, Step::Node];

/// A cluster in which `n3` has crashed, and the decision for this step is queued at a slow writer. The
/// record of an earlier step is cleared.
fn with_queued_decision(step: Step) -> FakeCluster {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.kill("n3");
    if step == Step::Node {
        cluster.run(secs(10));
        cluster.decisions.clear();
        cluster.writes.clear();
    }
    cluster.writer_latency = secs(8);
    cluster.run_until(NODE_FOLLOWS.end, |cluster| !cluster.decisions.is_empty());
    assert_eq!(
        cluster.verdicts("n3"),
        [(Verdict::Unreachable, Rule::NoPacketFromHost)]
    );
    let queued = cluster.decided_marks.last().unwrap();
    assert_eq!(queued.is_node(), step == Step::Node);
    cluster
}

/// An event that forbids a write: its description, and a function that causes it.
type Blocker = (&'static str, fn(&mut FakeCluster));

const BLOCKERS: [Blocker; 10] = [
    ("a hold", |cluster| {
        cluster.host("n3").hold = true;
        cluster.send_node("n3");
    }),
    ("a pause", |cluster| cluster.feed(Input::Paused(true))),
    ("a lost lease", |cluster| {
        cluster.feed(Input::Leadership(false))
    }),
    ("a stale watch", |cluster| {
        cluster.feed(Input::NodeWatch(WatchHealth::Stale));
    }),
    ("an API server that fails", |cluster| {
        cluster.feed(Input::Api(ApiHealth::Failing));
    }),
    ("a heartbeat", |cluster| {
        cluster.report_status("n3", ReadyStatus::True);
    }),
    ("an answer", |cluster| {
        cluster.feed(Input::Heard {
            node: key(Role::Agent, "n3"),
            age: millis(1),
        });
    }),
    ("another controller's Unknown", |cluster| {
        if let Some(ready) = &mut cluster.host("n3").ready {
            ready.status = ReadyStatus::Unknown;
            ready.reason = "NodeStatusUnknown".to_owned();
        }
        cluster.send_node("n3");
    }),
    ("a process pause", |cluster| {
        cluster.feed(Input::Suspended { missed: secs(2) });
    }),
    ("a Node that is gone", |cluster| {
        let gone = cluster.node_ref("n3");
        cluster.feed(Input::NodeGone(gone));
    }),
];

#[test]
fn anything_that_forbids_a_write_withdraws_the_queued_decision() {
    for step in STEPS {
        for (what, block) in BLOCKERS {
            let mut cluster = with_queued_decision(step);
            block(&mut cluster);
            let (_, newest) = cluster.decisions.last().unwrap();
            assert_eq!(
                newest.verdict.reason(),
                None,
                "{step:?}, {what}: {newest:?}"
            );
            cluster.run(secs(8));
            assert!(
                cluster.writes.is_empty(),
                "{step:?}, {what}: {:?}",
                cluster.writes
            );
        }
    }
}

/// Scenario 9.
#[test]
fn a_new_uid_withdraws_the_decision_about_the_old_node() {
    for step in STEPS {
        let mut cluster = with_queued_decision(step);
        let old = cluster.node_ref("n3");
        cluster.hosts.remove("n3");
        cluster.add("n3", "a");
        cluster.host("n3").power = false;
        cluster.send_node("n3");
        let (_, newest) = cluster.decisions.last().unwrap();
        assert_eq!((newest.verdict, &newest.node), (Verdict::Withheld, &old));
    }
}

/// The first node of a mass failure is still queued when the others fail.
#[test]
fn a_tripped_breaker_withdraws_a_queued_decision() {
    let mut cluster = with_queued_decision(Step::Replicas);
    cluster.update_hosts([0, 1, 2, 4, 5, 6], |host| host.power = false);
    cluster.run(secs(5));
    let verdicts = cluster.verdicts("n3");
    let (verdict, rule) = verdicts.last().unwrap();
    assert_eq!(*verdict, Verdict::Withheld, "{verdicts:?}");
    assert!(matches!(rule, Rule::BrakeMinority | Rule::BrakeGraded));
}

#[test]
fn a_withdrawn_decision_is_made_again_when_the_hold_ends() {
    for step in STEPS {
        let mut cluster = with_queued_decision(step);
        cluster.host("n3").hold = true;
        cluster.send_node("n3");
        cluster.run(secs(30));
        assert_eq!(
            cluster.verdicts("n3").last(),
            Some(&(Verdict::Withheld, Rule::Hold))
        );
        cluster.host("n3").hold = false;
        cluster.send_node("n3");
        cluster.writer_latency = secs(0);
        cluster.run_until(secs(10), |cluster| cluster.writes.len() == 1);
    }
}

/// The withdrawal comes too late. The judge must still track the mark to notice its revert.
#[test]
fn a_revert_is_counted_for_a_mark_applied_before_its_withdrawal() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.kill_and_await_node_mark("n3");
    // The write's outcome has not arrived yet.
    cluster.feed(Input::Paused(true));
    assert_eq!(cluster.verdict("n3"), Verdict::Withheld);
    cluster.run(secs(5));
    cluster.feed(Input::Paused(false));
    cluster.report_status("n3", ReadyStatus::True);
    assert_eq!(cluster.judge.stats().reverts, 1);
}

/// Otherwise the second decision could no longer be withdrawn.
#[test]
fn the_outcome_of_a_withdrawn_decision_does_not_end_the_next_one() {
    for step in STEPS {
        let mut cluster = with_queued_decision(step);
        let first = cluster.decisions[0].1.clone();
        cluster.feed(Input::NodeWatch(WatchHealth::Stale));
        cluster.feed(Input::NodeWatch(WatchHealth::Fresh));
        let writes = |cluster: &FakeCluster| {
            let mut decided = cluster.decisions.iter();
            decided.any(|(_, decision)| {
                decision.verdict.reason().is_some() && decision.decision_id != first.decision_id
            })
        };
        cluster.run_until(secs(60), writes);
        cluster.feed(Input::Written {
            node: first.node.clone(),
            decision_id: first.decision_id,
            outcome: WriteOutcome::Superseded,
        });
        cluster.feed(Input::Api(ApiHealth::Failing));
        let (_, newest) = cluster.decisions.last().unwrap();
        assert_eq!(newest.verdict.reason(), None, "{newest:?}");
        cluster.run(secs(20));
        assert!(cluster.writes.is_empty(), "{:?}", cluster.writes);
    }
}
