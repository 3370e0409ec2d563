//! What forbids a write takes the decision back that waits at the writer.

use swimlet_protocol::Role;

use super::fake_cluster::{FakeCluster, key, millis, secs};
use crate::{ApiHealth, Input, Profile, ReadyStatus, Rule, Verdict, WatchHealth, WriteOutcome};

/// A node that died, with its decision at a writer that takes a long time.
fn waiting() -> FakeCluster {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.writer_takes = secs(8);
    cluster.kill("n3");
    cluster.run_until(secs(10), |cluster| !cluster.decisions.is_empty());
    assert_eq!(
        cluster.said("n3"),
        [(Verdict::Unreachable, Rule::NoPacketFromHost)]
    );
    cluster
}

/// Whatever forbids a write, and how.
type Forbids = (&'static str, fn(&mut FakeCluster));

const AT_ONCE: [Forbids; 10] = [
    ("a hold", |cluster| {
        cluster.host("n3").hold = true;
        cluster.show("n3");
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
        cluster.kubelet_writes("n3", ReadyStatus::True);
    }),
    ("an answer", |cluster| {
        cluster.feed(Input::Heard {
            node: key(Role::Agent, "n3"),
            age: millis(1),
        });
    }),
    ("another's Unknown", |cluster| {
        if let Some(ready) = &mut cluster.host("n3").ready {
            ready.status = ReadyStatus::Unknown;
            ready.reason = "NodeStatusUnknown".to_owned();
        }
        cluster.show("n3");
    }),
    ("a pause of our process", |cluster| {
        cluster.feed(Input::Suspended { missed: secs(2) });
    }),
    ("a Node that is gone", |cluster| {
        let gone = cluster.node_ref("n3");
        cluster.feed(Input::NodeGone(gone));
    }),
];

/// Guards every write that is queued when something forbids it: the newest decision about
/// the node writes nothing, at once.
#[test]
fn what_forbids_a_write_takes_back_the_one_that_waits() {
    for (what, forbid) in AT_ONCE {
        let mut cluster = waiting();
        forbid(&mut cluster);
        let (_, newest) = cluster.decisions.last().unwrap();
        assert_eq!(newest.verdict.reason(), None, "{what}: {newest:?}");
        cluster.run(secs(8));
        assert!(cluster.writes.is_empty(), "{what}: {:?}", cluster.writes);
    }
}

/// Scenario 9: the object that the decision spoke of is another one now.
#[test]
fn a_new_uid_takes_back_the_decision_about_the_old_one() {
    let mut cluster = waiting();
    let old = cluster.node_ref("n3");
    cluster.hosts.remove("n3");
    cluster.add("n3", "a");
    cluster.host("n3").power = false;
    cluster.show("n3");
    let (_, newest) = cluster.decisions.last().unwrap();
    assert_eq!((newest.verdict, &newest.node), (Verdict::Withheld, &old));
}

/// Guards the brakes against a slow writer: the first of many waits when the others fall.
#[test]
fn a_brake_takes_back_what_waits() {
    let mut cluster = waiting();
    cluster.each([0, 1, 2, 4, 5, 6], |host| host.power = false);
    cluster.run(secs(5));
    let said = cluster.said("n3");
    let (verdict, rule) = said.last().unwrap();
    assert_eq!(*verdict, Verdict::Withheld, "{said:?}");
    assert!(matches!(
        rule,
        Rule::BrakeMinority | Rule::BrakeGraded | Rule::BrakeShare
    ));
}

/// What was taken back is decided again once nothing forbids it any more.
#[test]
fn what_was_taken_back_is_decided_again_after_the_hold() {
    let mut cluster = waiting();
    cluster.host("n3").hold = true;
    cluster.show("n3");
    cluster.run(secs(30));
    assert_eq!(
        cluster.said("n3").last(),
        Some(&(Verdict::Withheld, Rule::Hold))
    );
    cluster.host("n3").hold = false;
    cluster.show("n3");
    cluster.writer_takes = secs(0);
    cluster.run_until(secs(10), |cluster| cluster.writes.len() == 1);
}

/// The word may come too late: what was written then is known as ours, should the kubelet
/// take it back.
#[test]
fn a_decision_that_was_written_before_it_was_taken_back_is_remembered() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.kill("n3");
    cluster.run_until(secs(10), |cluster| !cluster.decisions.is_empty());
    assert_eq!(cluster.writes.len(), 1, "its outcome is on its way");
    cluster.feed(Input::Paused(true));
    assert_eq!(cluster.verdict("n3"), Verdict::Withheld);
    cluster.run(secs(5));
    cluster.feed(Input::Paused(false));
    cluster.kubelet_writes("n3", ReadyStatus::True);
    assert_eq!(cluster.judge.stats().taken_back, 1);
}

/// What becomes of a withdrawn decision is not taken for what becomes of its successor,
/// which could not be withdrawn then.
#[test]
fn the_outcome_of_a_withdrawn_decision_does_not_end_the_next_one() {
    let mut cluster = waiting();
    let first = cluster.decisions[0].1.clone();
    cluster.feed(Input::NodeWatch(WatchHealth::Stale));
    cluster.feed(Input::NodeWatch(WatchHealth::Fresh));
    let writes = |cluster: &FakeCluster| {
        let mut decided = cluster.decisions.iter();
        decided.any(|(_, decision)| {
            decision.verdict.reason().is_some() && decision.episode != first.episode
        })
    };
    cluster.run_until(secs(60), writes);
    cluster.feed(Input::Written {
        node: first.node.clone(),
        episode: first.episode,
        outcome: WriteOutcome::Superseded,
    });
    cluster.feed(Input::Api(ApiHealth::Failing));
    let (_, newest) = cluster.decisions.last().unwrap();
    assert_eq!(newest.verdict.reason(), None, "{newest:?}");
    cluster.run(secs(20));
    assert!(cluster.writes.is_empty(), "{:?}", cluster.writes);
}
