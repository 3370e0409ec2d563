//! Membership changes of agents and aggregators.

use std::time::Duration;

use swimlet_judge::{Decision, Input, MemberChange, Profile, SeenShare, StepDownReason, Verdict};
use swimlet_protocol::{MemberKey, Role};

use super::fake_cluster::{AgentState, FakeCluster, key, node_name, secs};

fn aggregator(change: MemberChange, name: &str, host: Option<&str>) -> Input {
    Input::Member {
        key: key(Role::Aggregator, name),
        change,
        aggregator: true,
        host: host.map(node_name),
        heard_age: None,
    }
}

fn agent(change: MemberChange, name: &str, heard_age: Option<Duration>) -> Input {
    Input::Member {
        key: key(Role::Agent, name),
        change,
        aggregator: false,
        host: None,
        heard_age,
    }
}

/// Kills a node and returns the decision about it.
fn crash(cluster: &mut FakeCluster, name: &str) -> Decision {
    cluster.kill(name);
    cluster.run_until(secs(30), |cluster| !cluster.marks(name).is_empty());
    let decisions = cluster.decisions.iter().rev();
    decisions
        .map(|(_, decision)| decision)
        .find(|decision| decision.node.name == node_name(name))
        .unwrap()
        .clone()
}

fn is_witness(decision: &Decision, member: MemberKey) -> bool {
    let mut witnesses = decision.evidence.witnesses.iter();
    witnesses.any(|witness| witness.member == member)
}

/// The caller derives the host from the Nodes each time, so an unknown host replaces a known one
/// too.
#[test]
fn the_latest_member_input_sets_an_aggregators_host() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    let hosts = |decision: &Decision| {
        let mut hosts: Vec<Option<String>> = decision
            .evidence
            .witnesses
            .iter()
            .filter(|witness| witness.aggregator)
            .map(|witness| witness.host.as_ref().map(|host| host.as_str().to_owned()))
            .collect();
        hosts.sort();
        hosts
    };
    let cp = |host: &str| Some(host.to_owned());
    let decision = crash(&mut cluster, "n1");
    assert_eq!(hosts(&decision), [cp("cp-0"), cp("cp-1"), cp("cp-2")]);
    cluster.feed(aggregator(MemberChange::Joined, "agg-1", Some("cp-7")));
    let decision = crash(&mut cluster, "n2");
    assert_eq!(hosts(&decision), [cp("cp-0"), cp("cp-2"), cp("cp-7")]);
    // Two aggregators with unknown hosts may share one, so they count as one witness.
    cluster.feed(aggregator(MemberChange::Joined, "agg-1", None));
    cluster.feed(aggregator(MemberChange::Joined, "agg-2", None));
    let decision = crash(&mut cluster, "n3");
    assert_eq!(hosts(&decision), [None, cp("cp-0")]);
}

#[test]
fn an_aggregator_that_rejoins_verifies_again_and_its_view_counts() {
    for change in [MemberChange::Gone, MemberChange::Left] {
        let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
        let other = key(Role::Aggregator, "agg-1");
        let view = Input::PeerView {
            aggregator: other,
            seen: SeenShare { alive: 11, of: 12 },
        };
        cluster.feed(view.clone());
        cluster.feed(aggregator(change, "agg-1", None));
        let decision = crash(&mut cluster, "n1");
        assert!(!is_witness(&decision, other), "{change:?}");
        // It is heard before the mesh reports that it rejoined.
        cluster.feed(Input::Heard {
            node: other,
            age: Duration::ZERO,
        });
        cluster.feed(aggregator(MemberChange::Joined, "agg-1", Some("cp-1")));
        let decision = crash(&mut cluster, "n2");
        assert!(is_witness(&decision, other), "{change:?}");

        cluster.update_hosts(0..8, |host| host.side = 1);
        cluster.run(secs(8));
        cluster.feed(view);
        cluster.run(secs(8));
        let stepped_down = cluster.outputs.iter().any(|output| {
            matches!(
                output,
                swimlet_judge::Output::StepDown {
                    reason: StepDownReason::AnotherSeesMore { .. }
                }
            )
        });
        assert!(stepped_down, "{change:?}: {:?}", cluster.outputs);
        cluster.feed(Input::Leadership(false));
        assert!(!cluster.judge.may_stand());
    }
}

/// The mesh may lose the other aggregators before the leader notices its minority. If it did not
/// step down, the majority side would have no leader to mark nodes.
#[test]
fn a_leader_that_lost_the_other_aggregators_steps_down() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.update_hosts(0..8, |host| host.side = 1);
    cluster.run(secs(5));
    for name in ["agg-1", "agg-2"] {
        cluster.feed(aggregator(MemberChange::Gone, name, None));
    }
    cluster.run(secs(115));
    let isolated = cluster.outputs.iter().filter(|output| {
        let reason = StepDownReason::Isolated {
            mine: SeenShare { alive: 4, of: 12 },
        };
        matches!(output, swimlet_judge::Output::StepDown { reason: actual } if *actual == reason)
    });
    assert_eq!(isolated.count(), 1, "{:?}", cluster.outputs);
}

#[test]
fn the_view_of_a_lost_aggregator_is_forgotten() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.update_hosts(0..8, |host| host.side = 1);
    cluster.run(secs(8));
    cluster.feed(Input::PeerView {
        aggregator: key(Role::Aggregator, "agg-1"),
        seen: SeenShare { alive: 11, of: 12 },
    });
    cluster.feed(Input::Leadership(false));
    assert!(!cluster.judge.may_stand());
    cluster.feed(aggregator(MemberChange::Gone, "agg-1", None));
    cluster.feed(aggregator(MemberChange::Joined, "agg-1", Some("cp-1")));
    assert!(cluster.judge.may_stand());
}

/// An entry in the member table does not prove that the agent was ever heard.
#[test]
fn a_member_without_a_heard_age_leaves_its_node_unmonitored() {
    let mut cluster = FakeCluster::empty(Profile::Default);
    for index in 0..9 {
        cluster.add(&format!("n{index}"), ["a", "b", "c"][index % 3]);
    }
    for name in ["n3", "n4"] {
        cluster.host(name).agent = AgentState::Absent;
        cluster.kill(name);
    }
    cluster.feed(agent(MemberChange::Joined, "n3", None));
    cluster.start();
    // The result is the same after the Node was listed.
    cluster.feed(agent(MemberChange::Joined, "n4", None));
    cluster.feed(Input::Leadership(true));
    cluster.run(secs(20));
    for name in ["n3", "n4"] {
        cluster.accuse(key(Role::Agent, "n0"), name, secs(1));
        cluster.accuse(key(Role::Agent, "n1"), name, secs(1));
    }
    cluster.run(secs(100));
    assert_eq!(cluster.decided_marks, []);
    assert_eq!(cluster.verdict("n3"), Verdict::Unmonitored);
    assert_eq!(cluster.verdict("n4"), Verdict::Unmonitored);
    // With an age the node is monitored, and the sweep opens a suspicion for it.
    cluster.feed(agent(MemberChange::Joined, "n4", Some(secs(600))));
    cluster.run_until(secs(60), |cluster| !cluster.marks("n4").is_empty());
    assert!(cluster.marks("n3").is_empty());
}

#[test]
fn a_rejoin_after_a_graceful_leave_needs_no_heard_age() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.leave("n3");
    cluster.run(secs(60));
    assert_eq!(cluster.verdict("n3"), Verdict::Left);
    cluster.feed(agent(MemberChange::Joined, "n3", None));
    cluster.host("n3").agent = AgentState::Running;
    cluster.run(secs(30));
    assert_eq!(cluster.verdict("n3"), Verdict::Alive);
}

/// The mesh has already removed the member when the Node is listed.
#[test]
fn a_graceful_leave_before_the_node_is_listed_is_remembered() {
    let mut cluster = FakeCluster::empty(Profile::Default);
    for index in 0..9 {
        cluster.add(&format!("n{index}"), ["a", "b", "c"][index % 3]);
    }
    cluster.host("n3").agent = AgentState::Left;
    cluster.feed(agent(MemberChange::Joined, "n3", Some(secs(60))));
    cluster.feed(agent(MemberChange::Left, "n3", None));
    cluster.feed(agent(MemberChange::Gone, "n3", None));
    cluster.start();
    cluster.feed(Input::Leadership(true));
    cluster.run(secs(60));
    assert_eq!(cluster.verdict("n3"), Verdict::Left);
    assert_eq!(cluster.decided_marks, []);
}

/// Otherwise the agents of deleted Nodes would fill the member map.
#[test]
fn members_that_are_gone_are_not_remembered() {
    let mut cluster = FakeCluster::of(3, &["a"], Profile::Default);
    let member = |index: usize, change| Input::Member {
        key: key(Role::Agent, &format!("gone-{index}")),
        change,
        aggregator: false,
        host: None,
        heard_age: None,
    };
    for index in 0..=swimlet_judge::MEMBERS_MAX {
        cluster.feed(member(index, MemberChange::Joined));
        cluster.feed(member(index, MemberChange::Gone));
    }
    assert_eq!(cluster.judge.stats().members_overflow, 0);
}
