//! Leaders, API outages, pauses and holds.

use super::village::{Village, key, millis, node_name, secs};
use crate::{
    ApiHealth, Brake, Input, MemberChange, Notice, Profile, ReadyStatus, Rule, StepDownReason,
    Verdict, WatchHealth,
};
use swimlet_protocol::Role;

#[test]
fn who_does_not_lead_asks_nothing_and_decides_nothing() {
    let mut village = Village::of(12, &["a", "b", "c"], Profile::Fast);
    village.feed(Input::Leadership(false));
    village.kill("n3");
    village.run(secs(120));
    assert!(village.writes.is_empty() && village.decisions.is_empty());
    assert!(village.notices.is_empty());
    assert_eq!(village.lease_reads, 0);
    assert!(village.judge.standing(&node_name("n3")).unwrap().suspected);
}

/// A new leader waits one full detection before its first write, and finds the death
/// that happened before.
#[test]
fn a_new_leader_waits_one_detection_and_writes_the_earlier_death() {
    let mut village = Village::of(12, &["a", "b", "c"], Profile::Default);
    village.feed(Input::Leadership(false));
    village.kill("n3");
    village.run(secs(20));
    let leads = village.now;
    village.feed(Input::Leadership(true));
    village.run_until(secs(30), |village| !village.written("n3").is_empty());
    let took = village.written_after("n3", leads).unwrap();
    assert!(took >= Profile::Default.detection(), "{took:?}");
    assert!(took <= Profile::Default.detection() + secs(2), "{took:?}");
}

/// All aggregators restart while a node dies: state sync remembers that it had an
/// agent, and the sweep accuses it.
#[test]
fn a_death_during_a_restart_of_all_aggregators_is_written() {
    let mut village = Village::empty(Profile::Default);
    for index in 0..9 {
        village.add(&format!("n{index}"), ["a", "b", "c"][index % 3]);
    }
    village.kill("n3");
    village.host("n3").agent = super::village::AgentRuns::Never; // Nobody misses it any more.
    // The mesh tells its memory before the Nodes are listed.
    village.feed(Input::Member {
        key: key(Role::Agent, "n3"),
        change: MemberChange::Joined,
        aggregator: false,
        host: None,
        heard_age: Some(secs(600)),
    });
    village.start();
    village.feed(Input::Leadership(true));
    village.run_until(secs(90), |village| !village.written("n3").is_empty());
    village.run(secs(60));
    assert_eq!(village.writes.len(), 1);
}

/// A leader that loses the Lease with a decision on its way decides nothing more; its
/// successor, or itself, decides anew.
#[test]
fn a_lost_lease_ends_everything_at_once() {
    let mut village = Village::of(12, &["a", "b", "c"], Profile::Default);
    village.kill("n3");
    village.run(secs(4));
    assert!(village.writes.is_empty());
    village.feed(Input::Leadership(false));
    village.run(secs(30));
    assert!(village.writes.is_empty());
    village.feed(Input::Leadership(true));
    village.run_until(secs(30), |village| !village.written("n3").is_empty());
}

/// Scenario 23: the API server is away for ten minutes, five nodes die in it.
#[test]
fn deaths_in_an_api_outage_are_written_after_it_and_nothing_else() {
    let mut village = Village::of(20, &["a", "b", "c"], Profile::Default);
    village.api_works = false;
    village.feed(Input::Api(ApiHealth::Failing));
    village.feed(Input::NodeWatch(WatchHealth::Stale));
    village.run(secs(60));
    for name in ["n1", "n5", "n9", "n13", "n17"] {
        village.kill(name);
        village.run(secs(90));
    }
    assert!(village.writes.is_empty());
    let back = village.now;
    village.api_works = true;
    village.feed(Input::Api(ApiHealth::Working));
    village.feed(Input::NodeWatch(WatchHealth::Fresh));
    village.feed(Input::NodesListed);
    village.run_until(secs(60), |village| village.writes.len() == 5);
    assert!(
        village
            .writes
            .iter()
            .all(|(at, ..)| at.since(back) >= Profile::Default.detection())
    );
    village.run(secs(120));
    assert_eq!(village.writes.len(), 5);
}

/// No decision on a stale watch, however sure.
#[test]
fn a_stale_watch_stops_decisions() {
    let mut village = Village::of(12, &["a", "b", "c"], Profile::Fast);
    village.feed(Input::NodeWatch(WatchHealth::Stale));
    village.kill("n3");
    village.run(secs(60));
    assert!(village.writes.is_empty());
    village.feed(Input::NodeWatch(WatchHealth::Fresh));
    village.run_until(secs(30), |village| village.writes.len() == 1);
}

#[test]
fn a_pause_withholds_loudly_and_ends() {
    let mut village = Village::of(12, &["a", "b", "c"], Profile::Fast);
    village.feed(Input::Paused(true));
    village.kill("n3");
    village.run(secs(60));
    assert!(village.writes.is_empty());
    assert_eq!(village.said("n3"), [(Verdict::Withheld, Rule::Paused)]);
    assert!(village.notices.iter().any(|(_, notice)| matches!(
        notice,
        Notice::Withheld {
            rule: Rule::Paused,
            ..
        }
    )));
    village.feed(Input::Paused(false));
    village.run_until(secs(10), |village| village.writes.len() == 1);
}

#[test]
fn a_hold_withholds_for_its_node_alone() {
    let mut village = Village::of(12, &["a", "b", "c"], Profile::Fast);
    village.host("n3").hold = true;
    village.show("n3");
    village.kill("n3");
    village.kill("n4");
    village.run(secs(60));
    assert_eq!(village.written("n4"), [Verdict::Unreachable]);
    assert!(village.written("n3").is_empty());
    assert_eq!(village.verdict("n3"), Verdict::Withheld);
    village.host("n3").hold = false;
    village.show("n3");
    village.run_until(secs(10), |village| village.writes.len() == 2);
}

/// Scenario 30: its pods may serve until the drain ends, but its failure needs no operator.
#[test]
fn a_node_being_removed_is_marked_without_a_notice() {
    let mut village = Village::of(12, &["a", "b", "c"], Profile::Default);
    village.host("n3").deleting = true;
    village.show("n3");
    village.host("n3").agent = super::village::AgentRuns::Killed;
    village.run(secs(600));
    assert_eq!(
        village.said("n3"),
        [(Verdict::AgentMissing, Rule::PortAnswers)]
    );
    assert!(village.writes.is_empty() && village.notices.is_empty());
    assert!(
        village
            .judge
            .standing(&node_name("n3"))
            .unwrap()
            .in_maintenance
    );

    village.host("n4").deleting = true;
    village.show("n4");
    village.kill("n4");
    village.run(secs(7));
    assert_eq!(village.written("n4"), [Verdict::Unreachable]);
    assert!(village.notices.is_empty(), "{:?}", village.notices);
}

/// A follower of a leader that runs on `n3`.
fn follower() -> Village {
    let mut village = Village::of(12, &["a", "b", "c"], Profile::Default);
    village.feed(Input::Leadership(false));
    village
        .aggregators
        .insert("agg-1".to_owned(), Some("n3".to_owned()));
    village.start();
    village
}

fn silent_hosts(village: &Village) -> Vec<Vec<String>> {
    let lists = village.outputs.iter().filter_map(|output| match output {
        crate::Output::SilentHosts(hosts) => Some(hosts.iter().map(ToString::to_string).collect()),
        _ => None,
    });
    lists.collect()
}

#[test]
fn a_follower_reports_the_leaders_host_and_marks_it_first() {
    let mut village = follower();
    village.kill("n3");
    village.kill("n4");
    village.run(secs(5));
    assert_eq!(silent_hosts(&village), [["n3"]]);
    assert!(village.writes.is_empty());
    village.feed(Input::Leadership(true));
    village.run(secs(2));
    assert_eq!(village.written("n3"), [Verdict::Unreachable]);
    assert_eq!(village.written("n4"), []);
}

#[test]
fn a_follower_without_a_majority_reports_no_host() {
    let mut village = follower();
    (3..9).for_each(|index| village.kill(&format!("n{index}")));
    village.run(secs(20));
    assert!(silent_hosts(&village).is_empty());
}

/// A Node deleted while its kubelet lives never comes back by itself, and only the mesh knows: it is
/// said once. One whose host goes too was only removed.
#[test]
fn a_host_that_outlives_its_node_is_told_of() {
    let mut village = Village::of(12, &["a", "b", "c"], Profile::Fast);
    for name in ["n3", "n4"] {
        let gone = village.node_ref(name);
        village.feed(Input::NodeGone(gone));
    }
    let (living, removed) = (
        village.host("n3").key,
        village.hosts.remove("n4").unwrap().key,
    );
    village.hosts.remove("n3");
    village.feed(heard(removed));
    for _ in 0..90 {
        village.feed(heard(living));
        village.run(secs(10));
    }
    let told: Vec<_> = village.notices.iter().map(|(_, notice)| notice).collect();
    let node = node_name("n3");
    assert_eq!(told, [&Notice::NodeDeleted { node }]);
    assert!(village.writes.is_empty());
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
    let mut village = Village::of(12, &["a", "b", "c"], Profile::Default);
    village.each(0..8, |host| host.side = 1);
    village.run(secs(120));
    let isolated = village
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
    assert_eq!((isolated, village.outputs.len()), (1, 1));
    assert!(
        village.judge.may_stand(),
        "after a while it may stand again"
    );
}

/// Scenario 16: the judge's process was suspended. Its clock stood still for the
/// evidence too: what it hears on resuming comes before any decision.
#[test]
fn a_suspended_judge_decides_nothing_on_what_it_missed() {
    let mut village = Village::of(12, &["a", "b", "c"], Profile::Fast);
    for name in ["n1", "n2", "n4"] {
        village.accuse(key(Role::Agent, name), "n3", millis(500));
    }
    village.run(millis(40));
    village.now += secs(60);
    village.feed(Input::Wake);
    village.run(secs(120));
    assert!(village.writes.is_empty());
}

/// A brake that went on while nobody listened is told by the leader that takes over, so
/// that nobody hears of its end alone.
#[test]
fn a_new_leader_tells_which_brakes_are_on() {
    let mut village = Village::of(30, &["a", "b", "c"], Profile::Default);
    village.feed(Input::Leadership(false));
    village.each([0, 3, 6, 9], |host| host.power = false);
    village.run(secs(10));
    assert!(village.notices.is_empty());
    village.feed(Input::Leadership(true));
    village.run(secs(180));
    let graded = |notice: &Notice| {
        let brake = Brake::Graded;
        [Notice::BrakeOn { brake }, Notice::BrakeOff { brake }].contains(notice)
    };
    let told: Vec<Notice> = village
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
        let mut village = Village::of(9, &["a", "b", "c"], Profile::Default);
        village.host("n3").port_baseline = false;
        village.host("n3").agent_baseline = agent_baseline;
        village.feed(Input::Leadership(false));
        village.kill("n3");
        if let Some(ready) = &mut village.host("n3").ready {
            ready.status = ReadyStatus::Unknown;
            ready.reason = "NodeUnreachableFromPeers".to_owned();
            ready.ours = true;
        }
        village.show("n3");
        village.run(secs(10));
        village.feed(Input::Leadership(true));
        village.run_until(secs(60), |village| {
            village.verdict("n3") == Verdict::Unreachable
        });
        village.run(secs(60));
        assert_eq!(village.verdict("n3"), Verdict::Unreachable);
        assert!(village.writes.is_empty(), "{:?}", village.writes);
    }
}
