//! Leader changes, API outages, operator pauses and holds.

use swimlet_judge::{
    ApiHealth, Breaker, Input, Notice, Profile, ReadyStatus, Rule, Step, StepDownReason, Verdict,
    WatchHealth,
};
use swimlet_protocol::Role;

use super::fake_cluster::Mark::Replicas;
use super::fake_cluster::{FakeCluster, REPLICAS_LEAVE, key, millis, node_name, secs};

#[test]
fn a_follower_reads_no_lease_and_makes_no_decision() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.feed(Input::Leadership(false));
    cluster.kill("n3");
    cluster.run(secs(120));
    assert!(cluster.writes.is_empty() && cluster.decisions.is_empty());
    assert!(cluster.notices.is_empty());
    assert_eq!(cluster.lease_reads, 0);
    assert!(cluster.judge.standing(&node_name("n3")).unwrap().suspected);
}

#[test]
fn a_new_leader_marks_an_earlier_crash_after_one_detection_interval() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.feed(Input::Leadership(false));
    cluster.kill("n3");
    cluster.run(secs(20));
    let elected_at = cluster.now;
    cluster.feed(Input::Leadership(true));
    cluster.run_until(secs(30), |cluster| !cluster.marks("n3").is_empty());
    let took = cluster.marked_after("n3", elected_at).unwrap();
    let wait = Profile::Default.timing(Step::Replicas).settling;
    assert!((wait..=wait + secs(2)).contains(&took), "{took:?}");
}

#[test]
fn losing_leadership_stops_an_open_suspicion_until_the_next_election() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.kill("n3");
    cluster.run(secs(2));
    assert_eq!(cluster.decided_marks, []);
    cluster.feed(Input::Leadership(false));
    cluster.run(secs(30));
    assert_eq!(cluster.decided_marks, []);
    cluster.feed(Input::Leadership(true));
    cluster.run_until(secs(30), |cluster| !cluster.marks("n3").is_empty());
}

/// Scenario 23: five nodes crash during a long API outage.
#[test]
fn only_the_nodes_that_crashed_in_an_api_outage_are_marked_after_it() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Default);
    cluster.api_works = false;
    cluster.feed(Input::Api(ApiHealth::Failing));
    cluster.feed(Input::NodeWatch(WatchHealth::Stale));
    cluster.run(secs(60));
    for name in ["n1", "n5", "n9", "n13", "n17"] {
        cluster.kill(name);
        cluster.run(secs(90));
    }
    assert_eq!(cluster.decided_marks, []);
    let recovered_at = cluster.now;
    cluster.api_works = true;
    cluster.feed(Input::Api(ApiHealth::Working));
    cluster.feed(Input::NodeWatch(WatchHealth::Fresh));
    cluster.feed(Input::NodesListed);
    cluster.run_until(secs(60), |cluster| cluster.node_marks() == 5);
    for write in &cluster.writes {
        let step = if write.is_node() {
            Step::Node
        } else {
            Step::Replicas
        };
        let wait = Profile::Default.timing(step).settling;
        assert!(write.at.since(recovered_at) >= wait, "{write:?}");
    }
    cluster.run(secs(120));
    assert_eq!((cluster.marked_nodes(), cluster.node_marks()), (5, 5));
}

#[test]
fn a_stale_watch_stops_decisions() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.feed(Input::NodeWatch(WatchHealth::Stale));
    cluster.kill("n3");
    cluster.run(secs(60));
    assert_eq!(cluster.decided_marks, []);
    cluster.feed(Input::NodeWatch(WatchHealth::Fresh));
    cluster.run_until(secs(30), |cluster| cluster.writes.len() == 1);
}

/// Scenario 30: its pods may serve until the drain ends, but its failure needs no operator.
#[test]
fn a_node_being_removed_is_marked_without_a_notice() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.host("n3").deleting = true;
    cluster.send_node("n3");
    cluster.host("n3").agent = super::fake_cluster::AgentState::Killed;
    cluster.run(secs(600));
    assert_eq!(
        cluster.verdicts("n3"),
        [(Verdict::AgentMissing, Rule::PortAnswers)]
    );
    assert!(cluster.writes.is_empty() && cluster.notices.is_empty());
    let standing = cluster.judge.standing(&node_name("n3")).unwrap();
    assert_eq!(standing.account.plan, Some(swimlet_judge::Plan::Removal));

    cluster.host("n4").deleting = true;
    cluster.send_node("n4");
    cluster.kill("n4");
    cluster.run(REPLICAS_LEAVE.end);
    assert_eq!(cluster.marks("n4"), [Replicas(Verdict::Unreachable)]);
    cluster.run_until(secs(40), |cluster| cluster.node_marks() == 1);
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
        swimlet_judge::Output::SilentHosts(hosts) => {
            Some(hosts.iter().map(ToString::to_string).collect())
        }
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
    assert_eq!(cluster.decided_marks, []);
    cluster.feed(Input::Leadership(true));
    cluster.run(secs(2));
    assert_eq!(cluster.marks("n3"), [Replicas(Verdict::Unreachable)]);
    assert_eq!(cluster.marks("n4"), []);
}

#[test]
fn a_follower_without_a_majority_reports_no_host() {
    let mut cluster = follower();
    (3..9).for_each(|index| cluster.kill(&format!("n{index}")));
    cluster.run(secs(20));
    assert!(silent_hosts(&cluster).is_empty());
}

/// Such a kubelet never registers again by itself. A host that goes down with its Node needs no
/// notice.
#[test]
fn a_host_that_outlives_its_node_is_reported_once() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    for name in ["n3", "n4"] {
        let gone = cluster.node_ref(name);
        cluster.feed(Input::NodeGone(gone));
    }
    let (running, removed) = (
        cluster.host("n3").key,
        cluster.hosts.remove("n4").unwrap().key,
    );
    cluster.hosts.remove("n3");
    cluster.feed(heard(removed));
    for _ in 0..90 {
        cluster.feed(heard(running));
        cluster.run(secs(10));
    }
    let notices: Vec<_> = cluster.notices.iter().map(|(_, notice)| notice).collect();
    let node = node_name("n3");
    assert_eq!(notices, [&Notice::NodeDeleted { node }]);
    assert_eq!(cluster.decided_marks, []);
}

fn heard(node: swimlet_protocol::MemberKey) -> Input {
    Input::Heard {
        node,
        age: std::time::Duration::ZERO,
    }
}

/// The leader sees a minority of the nodes and no other aggregator.
#[test]
fn an_isolated_leader_steps_down_once() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.update_hosts(0..8, |host| host.side = 1);
    cluster.run(secs(120));
    let isolated = cluster
        .outputs
        .iter()
        .filter(|output| {
            matches!(
                output,
                swimlet_judge::Output::StepDown {
                    reason: StepDownReason::Isolated { .. }
                }
            )
        })
        .count();
    assert_eq!((isolated, cluster.outputs.len()), (1, 1));
    assert!(
        cluster.judge.may_stand(),
        "it may run for leader again later"
    );
}

/// Scenario 16.
#[test]
fn accusations_from_before_a_process_pause_cause_no_mark() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    for name in ["n1", "n2", "n4"] {
        cluster.accuse(key(Role::Agent, name), "n3", millis(500));
    }
    cluster.run(millis(40));
    cluster.now += secs(60);
    cluster.feed(Input::Wake);
    cluster.run(secs(120));
    assert_eq!(cluster.decided_marks, []);
}

/// Otherwise operators would see a breaker reset without having seen it trip.
#[test]
fn a_new_leader_reports_breakers_that_tripped_before_its_election() {
    let mut cluster = FakeCluster::of(30, &["a", "b", "c"], Profile::Default);
    cluster.feed(Input::Leadership(false));
    cluster.update_hosts([0, 3, 6, 9], |host| host.power = false);
    cluster.run(secs(10));
    assert!(cluster.notices.is_empty());
    cluster.feed(Input::Leadership(true));
    cluster.run(secs(180));
    let is_zone_confirmation = |notice: &Notice| {
        let breaker = Breaker::ZoneConfirmation;
        [Notice::BrakeOn { breaker }, Notice::BrakeOff { breaker }].contains(notice)
    };
    let notices: Vec<Notice> = cluster
        .notices
        .iter()
        .map(|(_, notice)| notice.clone())
        .filter(is_zone_confirmation)
        .collect();
    let breaker = Breaker::ZoneConfirmation;
    assert_eq!(
        notices,
        [Notice::BrakeOn { breaker }, Notice::BrakeOff { breaker }]
    );
}

/// Scenario 13 with weak evidence, as in a new mesh that has not reached its kubelet ports yet. A
/// marked node's Lease is not read, so its silence cannot be measured again.
#[test]
fn a_new_leader_keeps_the_verdict_of_an_already_marked_node() {
    // Long after a crash, no verifier has a recent baseline for the agent.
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
        cluster.send_node("n3");
        cluster.run(secs(10));
        cluster.feed(Input::Leadership(true));
        cluster.run_until(secs(60), |cluster| {
            cluster.verdict("n3") == Verdict::Unreachable
        });
        cluster.run(secs(60));
        assert_eq!(cluster.verdict("n3"), Verdict::Unreachable);
        assert_eq!(cluster.decided_marks, []);
    }
}

#[test]
fn only_a_silent_control_plane_node_is_reported_to_the_client_and_at_most_twice() {
    for leads in [true, false] {
        let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
        cluster.feed(Input::Leadership(leads));
        cluster.feed(Input::ControlPlaneNode(cluster.node_ref("n1")));
        let mut reports_after_crash = |name| {
            cluster.kill(name);
            let each_second = (1..=120).filter_map(|second| {
                cluster.run(secs(1));
                cluster.outputs.drain(..).find_map(|output| match output {
                    swimlet_judge::Output::ApiHostSilent(host) => Some((second, host)),
                    _ => None,
                })
            });
            each_second.collect::<Vec<_>>()
        };
        assert_eq!(reports_after_crash("n3"), []);
        let reports = reports_after_crash("n1");
        assert!((1..=2).contains(&reports.len()), "{reports:?}");
        for (second, host) in reports {
            assert!(second <= 3 && host == node_name("n1"), "{second} {host}");
        }
    }
}
