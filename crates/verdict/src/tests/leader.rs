//! Leaders, API outages, pauses and holds.

use super::fake_cluster::{FakeCluster, key, millis, node_name, secs};
use crate::{
    ApiHealth, Brake, Input, MemberChange, Notice, Profile, ReadyStatus, Rule, StepDownReason,
    Verdict, WatchHealth,
};
use swimlet_protocol::Role;

#[test]
fn who_does_not_lead_asks_nothing_and_decides_nothing() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
    cluster.feed(Input::Leadership(false));
    cluster.kill("n3");
    cluster.run(secs(120));
    assert!(cluster.writes.is_empty() && cluster.decisions.is_empty());
    assert!(cluster.notices.is_empty());
    assert_eq!(cluster.lease_reads, 0);
    assert!(cluster.judge.standing(&node_name("n3")).unwrap().suspected);
}

/// A new leader waits one full detection before its first write, and finds the death
/// that happened before.
#[test]
fn a_new_leader_waits_one_detection_and_writes_the_earlier_death() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.feed(Input::Leadership(false));
    cluster.kill("n3");
    cluster.run(secs(20));
    let leads = cluster.now;
    cluster.feed(Input::Leadership(true));
    cluster.run_until(secs(30), |cluster| !cluster.written("n3").is_empty());
    let took = cluster.written_after("n3", leads).unwrap();
    assert!(took >= Profile::Default.detection(), "{took:?}");
    assert!(took <= Profile::Default.detection() + secs(2), "{took:?}");
}

/// All aggregators restart while a node dies: state sync remembers that it had an
/// agent, and the sweep accuses it.
#[test]
fn a_death_during_a_restart_of_all_aggregators_is_written() {
    let mut cluster = FakeCluster::empty(Profile::Default);
    for index in 0..9 {
        cluster.add(&format!("n{index}"), ["a", "b", "c"][index % 3]);
    }
    cluster.kill("n3");
    cluster.host("n3").agent = super::fake_cluster::AgentRuns::Never; // Nobody misses it any more.
    // The mesh tells its memory before the Nodes are listed.
    cluster.feed(Input::Member {
        key: key(Role::Agent, "n3"),
        change: MemberChange::Joined,
        aggregator: false,
        host: None,
        heard_age: Some(secs(600)),
    });
    cluster.start();
    cluster.feed(Input::Leadership(true));
    cluster.run_until(secs(90), |cluster| !cluster.written("n3").is_empty());
    cluster.run(secs(60));
    assert_eq!(cluster.writes.len(), 1);
}

/// A leader that loses the Lease with a decision on its way decides nothing more; its
/// successor, or itself, decides anew.
#[test]
fn a_lost_lease_ends_everything_at_once() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.kill("n3");
    cluster.run(secs(4));
    assert!(cluster.writes.is_empty());
    cluster.feed(Input::Leadership(false));
    cluster.run(secs(30));
    assert!(cluster.writes.is_empty());
    cluster.feed(Input::Leadership(true));
    cluster.run_until(secs(30), |cluster| !cluster.written("n3").is_empty());
}

/// Scenario 23: the API server is away for ten minutes, five nodes die in it.
#[test]
fn deaths_in_an_api_outage_are_written_after_it_and_nothing_else() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Default);
    cluster.api_works = false;
    cluster.feed(Input::Api(ApiHealth::Failing));
    cluster.feed(Input::NodeWatch(WatchHealth::Stale));
    cluster.run(secs(60));
    for name in ["n1", "n5", "n9", "n13", "n17"] {
        cluster.kill(name);
        cluster.run(secs(90));
    }
    assert!(cluster.writes.is_empty());
    let back = cluster.now;
    cluster.api_works = true;
    cluster.feed(Input::Api(ApiHealth::Working));
    cluster.feed(Input::NodeWatch(WatchHealth::Fresh));
    cluster.feed(Input::NodesListed);
    cluster.run_until(secs(60), |cluster| cluster.writes.len() == 5);
    assert!(
        cluster
            .writes
            .iter()
            .all(|(at, ..)| at.since(back) >= Profile::Default.detection())
    );
    cluster.run(secs(120));
    assert_eq!(cluster.writes.len(), 5);
}

/// No decision on a stale watch, however sure.
#[test]
fn a_stale_watch_stops_decisions() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
    cluster.feed(Input::NodeWatch(WatchHealth::Stale));
    cluster.kill("n3");
    cluster.run(secs(60));
    assert!(cluster.writes.is_empty());
    cluster.feed(Input::NodeWatch(WatchHealth::Fresh));
    cluster.run_until(secs(30), |cluster| cluster.writes.len() == 1);
}

#[test]
fn a_pause_withholds_loudly_and_ends() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
    cluster.feed(Input::Paused(true));
    cluster.kill("n3");
    cluster.run(secs(60));
    assert!(cluster.writes.is_empty());
    assert_eq!(cluster.said("n3"), [(Verdict::Withheld, Rule::Paused)]);
    assert!(cluster.notices.iter().any(|(_, notice)| matches!(
        notice,
        Notice::Withheld {
            rule: Rule::Paused,
            ..
        }
    )));
    cluster.feed(Input::Paused(false));
    cluster.run_until(secs(10), |cluster| cluster.writes.len() == 1);
}

#[test]
fn a_hold_withholds_for_its_node_alone() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
    cluster.host("n3").hold = true;
    cluster.show("n3");
    cluster.kill("n3");
    cluster.kill("n4");
    cluster.run(secs(60));
    assert_eq!(cluster.written("n4"), [Verdict::Unreachable]);
    assert!(cluster.written("n3").is_empty());
    assert_eq!(cluster.verdict("n3"), Verdict::Withheld);
    cluster.host("n3").hold = false;
    cluster.show("n3");
    cluster.run_until(secs(10), |cluster| cluster.writes.len() == 2);
}

/// Scenario 30: its pods may serve until the drain ends, but its failure needs no operator.
#[test]
fn a_node_being_removed_is_marked_without_a_notice() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.host("n3").deleting = true;
    cluster.show("n3");
    cluster.host("n3").agent = super::fake_cluster::AgentRuns::Killed;
    cluster.run(secs(600));
    assert_eq!(
        cluster.said("n3"),
        [(Verdict::AgentMissing, Rule::PortAnswers)]
    );
    assert!(cluster.writes.is_empty() && cluster.notices.is_empty());
    assert!(
        cluster
            .judge
            .standing(&node_name("n3"))
            .unwrap()
            .in_maintenance
    );

    cluster.host("n4").deleting = true;
    cluster.show("n4");
    cluster.kill("n4");
    cluster.run(secs(7));
    assert_eq!(cluster.written("n4"), [Verdict::Unreachable]);
    assert!(cluster.notices.is_empty(), "{:?}", cluster.notices);
}

/// A follower of a leader that runs on `n3`.
fn follower() -> FakeCluster {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.feed(Input::Leadership(false));
    cluster
        .aggregators
        .insert("agg-1".to_owned(), Some("n3".to_owned()));
    cluster.start();
    cluster
}

fn silent_hosts(cluster: &FakeCluster) -> Vec<Vec<String>> {
    let lists = cluster.outputs.iter().filter_map(|output| match output {
        crate::Output::SilentHosts(hosts) => Some(hosts.iter().map(ToString::to_string).collect()),
        _ => None,
    });
    lists.collect()
}

#[test]
fn a_follower_reports_the_leaders_host_and_marks_it_first() {
    let mut cluster = follower();
    cluster.kill("n3");
    cluster.kill("n4");
    cluster.run(secs(5));
    assert_eq!(silent_hosts(&cluster), [["n3"]]);
    assert!(cluster.writes.is_empty());
    cluster.feed(Input::Leadership(true));
    cluster.run(secs(2));
    assert_eq!(cluster.written("n3"), [Verdict::Unreachable]);
    assert_eq!(cluster.written("n4"), []);
}

#[test]
fn a_follower_without_a_majority_reports_no_host() {
    let mut cluster = follower();
    (3..9).for_each(|index| cluster.kill(&format!("n{index}")));
    cluster.run(secs(20));
    assert!(silent_hosts(&cluster).is_empty());
}

/// A Node deleted while its kubelet lives never comes back by itself, and only the mesh knows: it is
/// said once. One whose host goes too was only removed.
#[test]
fn a_host_that_outlives_its_node_is_told_of() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
    for name in ["n3", "n4"] {
        let gone = cluster.node_ref(name);
        cluster.feed(Input::NodeGone(gone));
    }
    let (living, removed) = (
        cluster.host("n3").key,
        cluster.hosts.remove("n4").unwrap().key,
    );
    cluster.hosts.remove("n3");
    cluster.feed(heard(removed));
    for _ in 0..90 {
        cluster.feed(heard(living));
        cluster.run(secs(10));
    }
    let told: Vec<_> = cluster.notices.iter().map(|(_, notice)| notice).collect();
    let node = node_name("n3");
    assert_eq!(told, [&Notice::NodeDeleted { node }]);
    assert!(cluster.writes.is_empty());
}

fn heard(node: swimlet_protocol::MemberKey) -> Input {
    Input::Heard {
        node,
        age: std::time::Duration::ZERO,
    }
}

/// A leader that sees a minority and no other aggregator makes way once.
#[test]
fn an_isolated_leader_makes_way_once() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.each(0..8, |host| host.side = 1);
    cluster.run(secs(120));
    let isolated = cluster
        .outputs
        .iter()
        .filter(|output| {
            matches!(
                output,
                crate::Output::StepDown {
                    reason: StepDownReason::Isolated { .. }
                }
            )
        })
        .count();
    assert_eq!((isolated, cluster.outputs.len()), (1, 1));
    assert!(
        cluster.judge.may_stand(),
        "after a while it may stand again"
    );
}

/// Scenario 16: the judge's process was suspended. Its clock stood still for the
/// evidence too: what it hears on resuming comes before any decision.
#[test]
fn a_suspended_judge_decides_nothing_on_what_it_missed() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
    for name in ["n1", "n2", "n4"] {
        cluster.accuse(key(Role::Agent, name), "n3", millis(500));
    }
    cluster.run(millis(40));
    cluster.now += secs(60);
    cluster.feed(Input::Wake);
    cluster.run(secs(120));
    assert!(cluster.writes.is_empty());
}

/// A brake that went on while nobody listened is told by the leader that takes over, so
/// that nobody hears of its end alone.
#[test]
fn a_new_leader_tells_which_brakes_are_on() {
    let mut cluster = FakeCluster::of(30, &["a", "b", "c"], Profile::Default);
    cluster.feed(Input::Leadership(false));
    cluster.each([0, 3, 6, 9], |host| host.power = false);
    cluster.run(secs(10));
    assert!(cluster.notices.is_empty());
    cluster.feed(Input::Leadership(true));
    cluster.run(secs(180));
    let graded = |notice: &Notice| {
        let brake = Brake::Graded;
        [Notice::BrakeOn { brake }, Notice::BrakeOff { brake }].contains(notice)
    };
    let told: Vec<Notice> = cluster
        .notices
        .iter()
        .map(|(_, notice)| notice.clone())
        .filter(graded)
        .collect();
    let brake = Brake::Graded;
    assert_eq!(
        told,
        [Notice::BrakeOn { brake }, Notice::BrakeOff { brake }]
    );
}

/// Scenario 13 on weak evidence, as in a mesh that is too young to know the ways to its kubelets: a
/// dead node that the last leader wrote is dead to the next one, too, though no Lease is read for it.
#[test]
fn a_new_leader_finds_dead_whom_the_last_one_wrote() {
    // Long after the death nobody has a path to it that worked lately.
    for agent_baseline in [true, false] {
        let mut cluster = FakeCluster::of(9, &["a", "b", "c"], Profile::Default);
        cluster.host("n3").port_baseline = false;
        cluster.host("n3").agent_baseline = agent_baseline;
        cluster.feed(Input::Leadership(false));
        cluster.kill("n3");
        if let Some(ready) = &mut cluster.host("n3").ready {
            ready.status = ReadyStatus::Unknown;
            ready.reason = "NodeUnreachableFromPeers".to_owned();
            ready.ours = true;
        }
        cluster.show("n3");
        cluster.run(secs(10));
        cluster.feed(Input::Leadership(true));
        cluster.run_until(secs(60), |cluster| {
            cluster.verdict("n3") == Verdict::Unreachable
        });
        cluster.run(secs(60));
        assert_eq!(cluster.verdict("n3"), Verdict::Unreachable);
        assert!(cluster.writes.is_empty(), "{:?}", cluster.writes);
    }
}
