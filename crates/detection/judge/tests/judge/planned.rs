//! Planned work, and the notices that it needs no operator for.

use swimlet_judge::{Breaker, Lifecycle, Notice, Plan, Profile, Verdict};

use super::fake_cluster::{AgentState, FakeCluster, FakeHost, node_name, secs};

fn healthy() -> FakeCluster {
    FakeCluster::of(12, &["a", "b", "c"], Profile::Default)
}

fn prepare(cluster: &mut FakeCluster, name: &str, change: fn(&mut FakeHost)) {
    change(cluster.host(name));
    cluster.send_node(name);
}

fn plan(cluster: &FakeCluster) -> Option<Plan> {
    let standing = cluster.judge.standing(&node_name("n3"));
    standing.unwrap().account.plan
}

type Change = fn(&mut FakeHost);

#[test]
fn an_outage_is_planned_only_if_the_node_was_so_before_it_failed() {
    let changes: [(Change, _); 6] = [
        (|host| host.hold = true, Some(Plan::Hold)),
        (|host| host.cordoned = true, Some(Plan::Cordon)),
        (|host| host.deleting = true, Some(Plan::Removal)),
        (
            |host| host.lifecycle = vec![Lifecycle::MaintenanceInProgress],
            Some(Plan::Maintenance),
        ),
        (
            |host| host.lifecycle = vec![Lifecycle::MaintenancePlanned],
            None,
        ),
        (|host| host.lifecycle = vec![Lifecycle::Drained], None),
    ];
    for (change, expected) in changes {
        let (mut early, mut late) = (healthy(), healthy());
        prepare(&mut early, "n3", change);
        early.run(secs(2));
        early.kill("n3");
        late.kill("n3");
        late.run(secs(2));
        prepare(&mut late, "n3", change);
        for seconds in [5, 120] {
            early.run(secs(seconds));
            late.run(secs(seconds));
            assert_eq!((plan(&early), plan(&late)), (expected, None));
        }
    }
}

#[test]
fn a_breaker_is_planned_unless_the_other_failures_would_trip_it() {
    for (breaker, cordoned, failed, is_planned) in [
        (Breaker::ZoneConfirmation, 3, 3, true),
        (Breaker::ZoneConfirmation, 3, 5, true),
        (Breaker::ZoneConfirmation, 2, 5, false),
        (Breaker::Quorum, 7, 7, true),
        (Breaker::Quorum, 1, 7, false),
    ] {
        let (mut cluster, names) = (healthy(), Vec::from_iter((3..10).map(|n| format!("n{n}"))));
        for name in &names[..cordoned] {
            prepare(&mut cluster, name, |host| host.cordoned = true);
        }
        cluster.run(secs(2));
        names[..failed].iter().for_each(|name| cluster.kill(name));
        cluster.run(secs(30));
        let breakers = cluster.breakers();
        assert!(
            breakers.zone_confirmation && breakers.quorum == (failed == 7),
            "{breakers:?}"
        );
        assert_eq!(
            cluster.judge.is_planned(breaker),
            is_planned,
            "{cordoned} of {failed}"
        );
    }
}

#[test]
fn an_aggregator_that_is_cut_off_with_only_planned_nodes_has_a_planned_breaker() {
    for (cordoned, is_planned) in [
        (&["n1", "n2"][..], true),
        (&["n1"], false),
        (&["n2"], false),
    ] {
        let mut cluster = FakeCluster::empty(Profile::Default);
        (0..12).for_each(|n| cluster.add(&format!("n{n}"), "a"));
        (cluster.aggregators).insert("agg-0".to_owned(), Some("n1".to_owned()));
        cluster.warm_up();
        for name in cordoned {
            prepare(&mut cluster, name, |host| host.cordoned = true);
        }
        cluster.run(secs(2));
        for (name, host) in &mut cluster.hosts {
            host.side = u8::from(name != "n1" && name != "n2");
        }
        cluster.run(secs(60));
        assert!(cluster.breakers().quorum);
        assert_eq!(
            cluster.judge.is_planned(Breaker::Quorum),
            is_planned,
            "{cordoned:?}"
        );
    }
}

#[test]
fn agents_that_leave_with_their_drained_nodes_are_no_uninstall() {
    for is_cordoned in [true, false] {
        let (mut cluster, names) = (healthy(), Vec::from_iter((3..11).map(|n| format!("n{n}"))));
        for name in names.iter().filter(|_| is_cordoned) {
            prepare(&mut cluster, name, |host| host.cordoned = true);
        }
        cluster.run(secs(2));
        names.iter().for_each(|name| cluster.leave(name));
        cluster.run(secs(10));
        assert!(cluster.breakers().agents_left);
        assert_eq!(cluster.judge.is_planned(Breaker::AgentsLeft), is_cordoned);
    }
}

#[test]
fn the_agent_of_a_booting_host_is_reported_missing_only_after_two_minutes() {
    let mut cluster = healthy();
    cluster.kill_and_await_node_mark("n3");
    let host = cluster.host("n3");
    (host.power, host.agent) = (true, AgentState::Killed);
    let reports = |cluster: &FakeCluster| {
        let notices = cluster.notices.iter();
        notices
            .filter(|(_, it)| matches!(it, Notice::AgentMissing { .. }))
            .count()
    };
    cluster.run(secs(100));
    assert_eq!(
        (cluster.verdict("n3"), reports(&cluster)),
        (Verdict::AgentMissing, 0)
    );
    cluster.run(secs(300));
    assert_eq!(reports(&cluster), 1);
}

#[test]
fn holds_after_a_failure_explain_its_breaker() {
    let (mut cluster, names) = (healthy(), Vec::from_iter((3..10).map(|n| format!("n{n}"))));
    names.iter().for_each(|name| cluster.kill(name));
    cluster.run(secs(30));
    for name in &names {
        prepare(&mut cluster, name, |host| host.hold = true);
    }
    cluster.run(secs(2));
    assert!(cluster.judge.is_planned(Breaker::Quorum));
}

/// Its verdict is as old as the aggregator, and dates no failure.
#[test]
fn a_node_without_an_agent_is_planned_once_it_is_cordoned() {
    let mut cluster = healthy();
    cluster.add("bare", "a");
    cluster.host("bare").agent = AgentState::Killed;
    cluster.send_node("bare");
    cluster.run(secs(5));
    prepare(&mut cluster, "bare", |host| host.cordoned = true);
    let standing = cluster.judge.standing(&node_name("bare")).unwrap();
    assert_eq!(
        (standing.verdict, standing.account.plan),
        (Verdict::Unmonitored, Some(Plan::Cordon))
    );
}
