//! Many at once: the brakes, and what lifts them.

use std::net::IpAddr;
use std::ops::Range;
use std::time::Duration;

use swimlet_protocol::Role;
use swimlet_protocol::frame::Check;

use super::fake_cluster::{AgentRuns, FakeCluster, key, millis, secs};
use crate::{Brake, Input, Notice, Profile, Rule, Verdict};

fn told(cluster: &FakeCluster, brake: Brake) -> bool {
    cluster
        .notices
        .iter()
        .any(|(_, notice)| *notice == Notice::BrakeOn { brake })
}

/// Scenario 19: a third of the nodes loses power, all of it in one zone of three.
#[test]
fn a_lost_zone_of_three_is_written_quickly_and_whole() {
    let mut cluster = FakeCluster::of(30, &["a", "b", "c"], Profile::Default);
    let died = cluster.now;
    let zone: Vec<usize> = (0..30).filter(|index| index % 3 == 1).collect();
    cluster.each(zone.clone(), |host| host.power = false);
    cluster.run_until(secs(20), |cluster| cluster.writes.len() == 10);
    for index in &zone {
        let name = format!("n{index}");
        assert_eq!(cluster.written(&name), [Verdict::Unreachable]);
        let took = cluster.written_after(&name, died).unwrap();
        assert!(took <= secs(8), "{name}: {took:?}");
    }
    let brake = Brake::Graded;
    let mut notices = cluster.notices.iter();
    let warned = notices.find(|(_, notice)| *notice == Notice::BrakeOn { brake });
    assert!(
        warned.is_some_and(|(at, _)| *at < cluster.writes[0].0),
        "people are warned before the first write"
    );
    cluster.run(secs(60));
    assert_eq!(cluster.writes.len(), 10, "healthy zones are untouched");
}

/// Scenario 19: that most of the cluster is there is known by who answers, before its next reports.
#[test]
fn verifiers_that_answer_are_there() {
    let mut cluster = FakeCluster::of(15, &["a", "b", "c"], Profile::Default);
    let died = cluster.now;
    let (zone, rest): (Vec<usize>, Vec<usize>) = (0..15).partition(|index| index % 3 == 1);
    cluster.each(zone, |host| host.power = false);
    cluster.each(rest, |host| host.reports_lost = true);
    cluster.run_until(secs(10), |cluster| cluster.writes.len() == 5);
    assert!(
        cluster
            .writes
            .iter()
            .all(|(at, ..)| at.since(died) > secs(4))
    );
}

/// Scenario 19: some nodes of a lost zone were watched by nodes of that zone alone.
#[test]
fn the_rest_of_a_lost_zone_is_asked_after_before_anybody_misses_it() {
    let mut cluster = FakeCluster::of(30, &["a", "b", "c"], Profile::Default);
    let died = cluster.now;
    cluster.each((0..30).filter(|index| index % 3 == 1), |host| {
        host.power = false;
    });
    cluster.each([1, 16, 28], |host| host.unobserved = true);
    cluster.run_until(secs(20), |cluster| cluster.writes.len() == 10);
    for name in ["n1", "n16", "n28"] {
        let took = cluster.written_after(name, died).unwrap();
        assert!(took <= secs(9), "{name}: {took:?}");
    }
    cluster.run(secs(60));
    assert_eq!(cluster.writes.len(), 10, "whoever answers is left alone");
}

/// While the rest of a zone is asked after, it counts as alive until anybody finds it silent:
/// otherwise a leader of two zones would take itself for the small side.
#[test]
fn who_is_only_asked_after_is_alive() {
    let mut cluster = FakeCluster::of(20, &["a", "b"], Profile::Default);
    let died = cluster.now;
    cluster.each([1, 3, 5, 7, 9, 11], |host| host.power = false);
    cluster.run_until(secs(20), |cluster| cluster.writes.len() == 6);
    assert!(
        cluster.now.since(died) <= secs(9),
        "{:?}",
        cluster.now.since(died)
    );
    assert!(!told(&cluster, Brake::Minority));
    cluster.run(secs(60));
    assert_eq!(cluster.writes.len(), 6);
}

/// One of two zones is exactly half, and has witnesses in one zone only: written
/// once the nodes' own heartbeats have been silent for two periods.
#[test]
fn a_lost_zone_of_two_waits_for_the_heartbeats() {
    let mut cluster = FakeCluster::unaskable(20, &["a", "b"], Profile::Fast);
    let died = cluster.now;
    cluster.each((0..20).filter(|index| index % 2 == 1), |host| {
        host.power = false;
    });
    cluster.run(secs(15));
    assert!(cluster.writes.is_empty());
    assert!(told(&cluster, Brake::Minority));
    cluster.run_until(secs(60), |cluster| cluster.writes.len() == 10);
    assert!(
        cluster
            .writes
            .iter()
            .all(|(at, ..)| at.since(died) >= secs(20))
    );
    cluster.run(secs(60));
    assert_eq!(cluster.writes.len(), 10);
}

/// A rack of 40 of 60 is a majority: held by brakes 1 and 2, lifted by silence.
#[test]
fn a_rack_of_40_of_60_waits_for_the_heartbeats() {
    let mut cluster = FakeCluster::unaskable(60, &["a", "b", "c"], Profile::Fast);
    let died = cluster.now;
    cluster.each(0..40, |host| host.power = false);
    cluster.run(secs(15));
    assert!(cluster.writes.is_empty());
    assert!(cluster.brakes().minority);
    cluster.run_until(secs(90), |cluster| cluster.writes.len() == 40);
    assert!(
        cluster
            .writes
            .iter()
            .all(|(at, ..)| at.since(died) >= secs(20))
    );
    cluster.run(secs(30));
    assert_eq!(cluster.writes.len(), 40);
}

/// A rack of 40 of 100 leaves a majority, and every other zone confirms.
#[test]
fn a_rack_of_40_of_100_is_written_quickly() {
    let mut cluster = FakeCluster::of(100, &["a", "b", "c"], Profile::Default);
    let died = cluster.now;
    cluster.each(0..40, |host| host.power = false);
    cluster.run_until(secs(60), |cluster| cluster.writes.len() == 40);
    let slowest = cluster.writes.iter().map(|(at, ..)| at.since(died)).max();
    assert!(slowest <= Some(secs(10)), "{slowest:?}");
}

/// Many at once in a cluster of one zone are weak evidence.
#[test]
fn many_at_once_in_one_zone_wait_for_the_heartbeats() {
    let mut cluster = FakeCluster::unaskable(20, &["a"], Profile::Fast);
    let died = cluster.now;
    cluster.each(0..4, |host| host.power = false);
    cluster.run_until(secs(90), |cluster| cluster.writes.len() == 4);
    let quickest = cluster.writes.iter().map(|(at, ..)| at.since(died)).min();
    assert!(quickest >= Some(secs(20)), "{quickest:?}");
    assert!(
        cluster
            .decisions
            .iter()
            .any(|(_, decision)| decision.evidence.weakness == Some(crate::Weakness::ManyAtOnce))
    );
}

/// Scenario 20: a firewall rule takes 60 % out of the mesh; kubelets answer.
#[test]
fn a_mesh_port_blocked_for_most_is_braked_and_not_written() {
    let mut cluster = FakeCluster::of(30, &["a", "b", "c"], Profile::Fast);
    cluster.each(0..18, |host| host.mesh_blocked = true);
    cluster.run(secs(300));
    assert!(cluster.writes.is_empty());
    assert!(told(&cluster, Brake::Minority), "loud");
    assert!(cluster.brakes().minority);
    cluster.each(0..18, |host| host.mesh_blocked = false);
    cluster.run(secs(30));
    assert!(!cluster.brakes().minority);
}

/// Scenario 20, worse: the mesh port and the kubelet's are both blocked, so that no
/// peer reaches 60 % of the nodes; their Leases move.
#[test]
fn most_nodes_unreachable_with_moving_leases_are_not_written() {
    let mut cluster = FakeCluster::of(30, &["a", "b", "c"], Profile::Fast);
    cluster.each(0..18, |host| host.side = 1);
    cluster.run(secs(300));
    assert!(cluster.writes.is_empty(), "{:?}", cluster.writes);
}

/// Scenarios 17 and 18: the aggregator is on the small side of a partition and still
/// reaches the API server; kubelets on the other side do too.
#[test]
fn the_small_side_writes_nothing_and_makes_way() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Fast);
    let other = key(Role::Aggregator, "agg-1");
    cluster.each(4..20, |host| host.side = 1);
    for _ in 0..60 {
        cluster.feed(Input::PeerView {
            aggregator: other,
            seen: crate::SeenShare { alive: 16, of: 20 },
        });
        cluster.run(secs(1));
    }
    assert!(cluster.writes.is_empty(), "{:?}", cluster.writes);
    assert!(!cluster.outputs.is_empty(), "it steps down");
    assert!(
        cluster.judge.may_stand(),
        "only by stepping down, not at once"
    );
    cluster.feed(Input::Leadership(false));
    assert!(
        !cluster.judge.may_stand(),
        "and does not stand while another sees more"
    );
    cluster.each(4..20, |host| host.side = 0);
    cluster.run(secs(60));
    assert!(cluster.judge.may_stand());
    assert!(cluster.writes.is_empty());
}

/// Where no other aggregator sees more, a new leader would only lose time.
#[test]
fn a_leader_that_sees_as_much_as_all_others_stays() {
    let mut cluster = FakeCluster::of(30, &["a", "b", "c"], Profile::Default);
    cluster.each(0..20, |host| host.power = false);
    for _ in 0..90 {
        for name in ["agg-1", "agg-2"] {
            let aggregator = key(Role::Aggregator, name);
            cluster.feed(Input::Heard {
                node: aggregator,
                age: secs(0),
            });
        }
        cluster.run(secs(1));
    }
    assert!(cluster.outputs.is_empty(), "{:?}", cluster.outputs);
    assert_eq!(cluster.writes.len(), 20);
}

/// Scenario 33: all agents leave within minutes.
#[test]
fn an_uninstalled_mesh_writes_nothing_and_says_so() {
    let mut cluster = FakeCluster::unaskable(20, &["a", "b", "c"], Profile::Fast);
    for index in 0..20 {
        cluster.leave(&format!("n{index}"));
        cluster.run(secs(5));
    }
    assert!(told(&cluster, Brake::CoveredByNone));
    cluster.run(secs(900));
    assert!(cluster.writes.is_empty());
    assert!(
        cluster.brakes().covered_by_none,
        "time alone does not end it"
    );
    cluster.kill("n3");
    cluster.run_until(secs(60), |cluster| cluster.written("n3").len() == 1);
}

/// Scenario 12: agents are rolled, each says goodbye first.
#[test]
fn a_roll_out_of_agents_writes_nothing() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Fast);
    for index in 0..20 {
        let name = format!("n{index}");
        cluster.leave(&name);
        cluster.run(secs(12));
        cluster.host(&name).agent = AgentRuns::Yes;
        cluster.membership(&name, crate::MemberChange::Joined);
        cluster.run(secs(3));
    }
    cluster.run(secs(15));
    assert!(cluster.writes.is_empty());
    assert!(!told(&cluster, Brake::CoveredByNone));
    for index in 0..20 {
        assert_eq!(cluster.verdict(&format!("n{index}")), Verdict::Alive);
    }
}

/// Brake 1: whoever is on the small side of a partition sees every node that an autoscaler adds
/// there, and must not take itself for the majority.
#[test]
fn nodes_that_join_the_small_side_make_no_majority() {
    let mut cluster = FakeCluster::of(13, &["a", "b", "c"], Profile::Default);
    cluster.each(5..13, |host| (host.side, host.mute) = (1, true));
    cluster.run(secs(7));
    for (index, zone) in ["a", "b", "c", "a", "b"].into_iter().enumerate() {
        let name = format!("new{index}");
        cluster.add(&name, zone);
        cluster.show(&name);
    }
    cluster.run(secs(8));
    assert_eq!(cluster.verdict("new0"), Verdict::Alive);
    assert_eq!(cluster.writes.len(), 0);
}

/// Three of the small side miss these for some seconds, and nobody misses anybody else yet.
fn miss_only(cluster: &mut FakeCluster, missed: Range<usize>) {
    cluster.claims = false;
    let accusers = ["n0", "n1", "n2"].map(|name| cluster.hosts[name].key);
    for step in 1..14 {
        for subject in missed.clone().map(|index| format!("n{index}")) {
            for accuser in accusers {
                cluster.accuse(accuser, &subject, millis(500 * step));
            }
        }
        cluster.run(millis(500));
    }
}

/// Brake 1 in the first seconds of a partition (18): the small side misses the others one by one,
/// and has heard all of them a moment ago.
#[test]
fn the_small_side_knows_itself_before_it_misses_half() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Default);
    cluster.each(9..20, |host| (host.side, host.mute) = (1, true));
    miss_only(&mut cluster, 9..16);
    assert!(cluster.brakes().seen.is_majority(), "it misses 7 of 20");
    assert_eq!(cluster.writes, []);
}

/// The end of that partition (18): the others are heard again at once, and nobody has yet asked after
/// those who were found silent during it.
#[test]
fn a_partition_that_heals_proves_no_silence() {
    let mut cluster = FakeCluster::of(24, &["a", "b", "c"], Profile::Default);
    cluster.each(9..24, |host| (host.side, host.mute) = (1, true));
    miss_only(&mut cluster, 9..11);
    assert!(cluster.brakes().seen.is_majority(), "it misses 2 of 24");
    cluster.each(9..24, |host| host.side = 0);
    for index in 11..24 {
        cluster.feed(Input::Report {
            node: key(Role::Agent, &format!("n{index}")),
            age: Duration::ZERO,
            kubelet_healthz: Check::Passing,
            kubelet_port: Check::Passing,
            api: Check::Passing,
        });
    }
    cluster.run(secs(10));
    assert_eq!(cluster.writes, []);
}

/// It may begin while a node is silent for another reason (18): that most were there when the silence
/// began says nothing any more.
#[test]
fn a_partition_in_the_middle_of_a_silence_is_noticed() {
    let mut cluster = FakeCluster::of(24, &["a", "b", "c"], Profile::Default);
    cluster.host("n9").power = false;
    cluster.run(millis(2_200));
    cluster.host("n9").power = true;
    cluster.each(9..24, |host| (host.side, host.mute) = (1, true));
    // Nobody misses the others yet.
    cluster.claims = false;
    cluster.run(secs(10));
    assert_eq!(cluster.writes, []);
}

/// Where no majority gives a sign of life, a real death waits for its heartbeats, and no longer.
#[test]
fn without_a_majority_silent_heartbeats_decide() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Default);
    cluster.each(0..12, |host| host.frozen_verifier = true);
    cluster.kill("n15");
    cluster.run(secs(10));
    assert_eq!(cluster.writes, []);
    cluster.run_until(secs(50), |cluster| !cluster.writes.is_empty());
    assert_eq!(cluster.written("n15"), [Verdict::Unreachable]);
}

/// A node that was held back for minutes is verified each 10 s by then, and a sign of life is old
/// after two.
#[test]
fn a_majority_is_asked_for_however_old_the_case_is() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Default);
    cluster.each(0..20, |host| host.lease = None);
    cluster.run(secs(20));
    cluster.host("n15").hold = true;
    cluster.show("n15");
    cluster.kill("n15");
    cluster.run(secs(200));
    assert_eq!(cluster.writes, []);
    cluster.host("n15").hold = false;
    cluster.show("n15");
    cluster.run_until(secs(20), |cluster| !cluster.writes.is_empty());
    assert_eq!(cluster.written("n15"), [Verdict::Unreachable]);
}

/// Brake 2: nodes that die one by one are written up to the share, then held until
/// their own heartbeats are silent.
#[test]
fn beyond_the_share_only_silent_heartbeats_lift_the_brake() {
    let mut cluster = FakeCluster::of(10, &["a", "b", "c"], Profile::Fast);
    for index in 0..7 {
        cluster.kill(&format!("n{index}"));
        cluster.run(secs(120));
    }
    assert_eq!(cluster.writes.len(), 7);
    let withheld: Vec<Rule> = cluster
        .decisions
        .iter()
        .filter(|(_, decision)| decision.verdict == Verdict::Withheld)
        .map(|(_, decision)| decision.rule)
        .collect();
    assert!(!withheld.is_empty());
    assert!(
        withheld
            .iter()
            .all(|rule| matches!(rule, Rule::BrakeMinority | Rule::BrakeShare))
    );
}

/// Brake 3: a zone that does not confirm holds back what the others say, until its
/// verifiers speak, or the kubelets are silent.
#[test]
fn many_at_once_need_a_witness_in_every_other_zone() {
    let mut cluster = without_many_at_once();
    for index in 0..30 {
        cluster.add(&format!("n{index}"), ["a", "b", "c"][index % 3]);
    }
    cluster.each(0..30, |host| host.lease_duration = secs(480));
    cluster.settle();
    cluster.remove_pods();
    cluster.each((0..30).filter(|index| index % 3 == 2), |host| {
        host.frozen_verifier = true;
    });
    cluster.each([0, 3, 6, 9], |host| host.power = false);
    cluster.run(secs(100));
    assert!(cluster.writes.is_empty(), "{:?}", cluster.writes);
    assert!(
        cluster
            .said("n0")
            .contains(&(Verdict::Withheld, Rule::BrakeGraded))
    );
    cluster.each((0..30).filter(|index| index % 3 == 2), |host| {
        host.frozen_verifier = false;
    });
    cluster.run_until(secs(30), |cluster| cluster.writes.len() == 4);
}

/// Forty nodes with slow Leases. Zone c is cut off from the leader, but zone b reaches every node.
/// An empty cluster in which only zone confirmation holds back many nodes that cannot be asked.
fn without_many_at_once() -> FakeCluster {
    let mut cluster = FakeCluster::empty(Profile::Default);
    let config = crate::Config::new(key(Role::Aggregator, "agg-0"));
    let switches = crate::Switches::default().without(crate::Off::ManyAtOnce);
    cluster.judge = crate::Judge::with_switches(cluster.now, config, switches);
    cluster
}

/// The observers are the first ten nodes by name.
fn zone_c_cut_off(is_in_c: fn(usize) -> bool, aggregator_host: Option<&str>) -> FakeCluster {
    let mut cluster = without_many_at_once();
    for index in 0..40 {
        let zone = if is_in_c(index) {
            "c"
        } else {
            ["a", "b"][index % 2]
        };
        cluster.add(&format!("n{index:02}"), zone);
    }
    if let Some(host) = aggregator_host {
        cluster
            .aggregators
            .insert("agg-2".to_owned(), Some(host.to_owned()));
    }
    for host in cluster.hosts.values_mut() {
        host.lease_duration = secs(480);
        host.reaches_all = host.zone == "b";
    }
    cluster.settle();
    for host in cluster.hosts.values_mut() {
        host.side = u8::from(host.zone == "c");
    }
    cluster
}

/// Brake 3: the one member of a zone that watches them looks silent, but only from where the leader is. It
/// may reach whom the others miss, so its zone keeps its say for as long as it is not dead by the rules.
#[test]
fn a_zone_that_is_cut_off_from_the_leader_alone_keeps_its_say() {
    let mut cluster = zone_c_cut_off(|index| index == 9 || index >= 30, None);
    cluster.remove_pods();
    cluster.run(secs(5));
    let missed = ["n11", "n13", "n15", "n17"];
    for name in missed {
        cluster.host(name).mesh_blocked = true;
        cluster.host(name).port_blocked = true;
        cluster.host(name).mute = true;
    }
    cluster.run(secs(30));
    cluster.host("n09").taken_for_gone = true;
    for name in missed {
        cluster.learn_observers(key(Role::Agent, name));
    }
    cluster.run(secs(30));
    assert!(cluster.writes.is_empty(), "{:?}", cluster.writes);
    let withheld = (Verdict::Withheld, Rule::BrakeGraded);
    for name in missed {
        assert!(cluster.said(name).contains(&withheld), "{name}");
    }
}

#[test]
fn a_zone_keeps_its_say_when_the_mesh_declares_its_aggregator_down() {
    let mut cluster = zone_c_cut_off(|index| index >= 30, Some("n30"));
    cluster.remove_pods();
    let host = cluster.host("n30");
    (host.mesh_blocked, host.port_blocked, host.mute) = (true, true, true);
    cluster.run(secs(3));
    cluster.kubelet_writes("n30", crate::ReadyStatus::True);
    cluster.feed(Input::Member {
        key: key(Role::Aggregator, "agg-2"),
        change: crate::MemberChange::Gone,
        aggregator: true,
        host: None,
        heard_age: None,
    });
    let missed = ["n11", "n13", "n15", "n17"];
    for name in missed {
        let host = cluster.host(name);
        (host.mesh_blocked, host.port_blocked, host.mute) = (true, true, true);
    }
    cluster.run(secs(60));
    for name in missed {
        assert_eq!(cluster.written(name), [], "{:?}", cluster.writes);
    }
}

#[test]
fn zone_confirmation_is_reported_once_while_nodes_come_and_go() {
    let mut cluster = FakeCluster::of(30, &["a", "b", "c"], Profile::Cautious);
    for _ in 0..5 {
        cluster.each([0, 3, 6, 9], |host| host.power = false);
        cluster.run_until(secs(10), |cluster| cluster.brakes().graded);
        cluster.run(secs(3));
        cluster.each([0, 3, 6, 9], |host| host.power = true);
        cluster.run(secs(3));
        assert!(cluster.brakes().graded);
    }
    cluster.run(secs(70));
    assert!(!cluster.brakes().graded);
}

/// Brake 3 is about what falls within a minute: the dead that stay in the API do not hold
/// back a death that comes later and alone.
#[test]
fn the_dead_of_before_do_not_hold_a_later_death_back() {
    let mut cluster = FakeCluster::of(30, &["a", "b", "c"], Profile::Default);
    cluster.each([0, 3, 6, 9], |host| host.power = false);
    cluster.run_until(secs(20), |cluster| cluster.writes.len() == 4);
    cluster.run(secs(120));
    assert!(!cluster.brakes().graded);
    cluster.each((0..30).filter(|index| index % 3 == 2), |host| {
        host.frozen_verifier = true;
    });
    let died = cluster.now;
    cluster.kill("n12");
    cluster.run_until(secs(30), |cluster| !cluster.written("n12").is_empty());
    assert!(cluster.written_after("n12", died).unwrap() <= secs(8));
}

/// Brake 3 with more zones than one round asks: each has its turn, so all confirm.
#[test]
fn many_at_once_are_confirmed_by_six_zones() {
    let zones = ["a", "b", "c", "d", "e", "f"];
    let mut cluster = FakeCluster::of(60, &zones, Profile::Default);
    let died = cluster.now;
    let rack: Vec<usize> = (19..60).filter(|index| index % 6 == 1).collect();
    cluster.each(rack.clone(), |host| host.power = false);
    cluster.run_until(secs(30), |cluster| cluster.writes.len() == rack.len());
    assert!(told(&cluster, Brake::Graded), "there were enough of them");
    let slowest = cluster.writes.iter().map(|(at, ..)| at.since(died)).max();
    assert!(slowest <= Some(secs(12)), "{slowest:?}");
}

/// Brake 3 asks for the word of those who can be asked: a zone in which nobody watches a
/// node has no path to it, and holds nothing back.
#[test]
fn a_zone_without_a_path_holds_nothing_back() {
    let mut cluster = FakeCluster::empty(Profile::Default);
    // The cluster's observers are the first ten by name.
    for index in 0..30 {
        let zone = if index < 20 {
            ["a", "b"][index % 2]
        } else {
            "c"
        };
        cluster.add(&format!("n{index:02}"), zone);
    }
    cluster.settle();
    let died = cluster.now;
    for name in ["n10", "n12", "n14", "n16"] {
        cluster.kill(name);
    }
    cluster.run_until(secs(30), |cluster| cluster.writes.len() == 4);
    assert!(told(&cluster, Brake::Graded), "there were enough of them");
    let slowest = cluster.writes.iter().map(|(at, ..)| at.since(died)).max();
    assert!(slowest <= Some(secs(12)), "{slowest:?}");
}

/// The same of a zone whose members are asked, and never had a path.
#[test]
fn a_zone_whose_verifiers_never_had_a_path_holds_nothing_back() {
    let mut cluster = FakeCluster::of(30, &["a", "b", "c"], Profile::Default);
    cluster.each((0..30).filter(|index| index % 3 == 2), |host| {
        host.pathless = true;
    });
    let died = cluster.now;
    cluster.each([0, 3, 6, 9], |host| host.power = false);
    cluster.run_until(secs(30), |cluster| cluster.writes.len() == 4);
    assert!(told(&cluster, Brake::Graded), "there were enough of them");
    let slowest = cluster.writes.iter().map(|(at, ..)| at.since(died)).max();
    assert!(slowest <= Some(secs(12)), "{slowest:?}");
}

/// What verifiers found is counted once: with many open cases, what co-observers found by
/// themselves counts as a round, and a verifier is none for having answered.
#[test]
fn one_round_of_many_cases_is_one_round() {
    let mut cluster = FakeCluster::of(120, &["a", "b", "c"], Profile::Fast);
    // Their silence is noticed by the sweep alone.
    cluster.claims = false;
    cluster.each((0..120).filter(|index| index % 2 == 0), |host| {
        host.power = false;
    });
    let mut seen = 0;
    while cluster.decisions.len() < 60 {
        cluster.run(millis(20));
        for (_, decision) in cluster.decisions.iter().skip(seen) {
            let subject = key(Role::Agent, decision.node.name.as_str());
            let answers = cluster
                .answered
                .iter()
                .filter(|((_, node), _)| *node == subject);
            let rounds = answers.map(|(_, times)| *times).max().unwrap_or(0);
            assert!(
                decision.evidence.rounds <= rounds,
                "{} rounds of {rounds}: {}",
                decision.evidence.rounds,
                decision.evidence.summary()
            );
        }
        seen = cluster.decisions.len();
    }
}

/// A verifier that heard of one of two addresses only did not find the node silent on
/// every address, however its requests were cut into datagrams.
#[test]
fn a_node_cut_over_two_datagrams_is_not_silent_by_the_first() {
    let mut cluster = FakeCluster::of(60, &["a", "b", "c"], Profile::Fast);
    for index in 0..21_u8 {
        let name = format!("n{index}");
        let host = cluster.host(&name);
        host.dead_address = (index > 0).then(|| IpAddr::from([10, 9, 9, index]));
        host.power = false;
        cluster.show(&name);
    }
    // Of this one the kubelet answers at its second address; it has no heartbeat that
    // would speak for it.
    let lives = cluster.host("n8");
    (lives.power, lives.agent, lives.mute) = (true, AgentRuns::Killed, true);
    cluster.claims = false;
    cluster.loses_rest = true;
    // Aggregators alone verify. The first case is asked about at once; from the next round
    // on, by name, the 38 entries of a datagram end between the two of the living one.
    cluster.each([50, 51], |host| host.frozen_verifier = true);
    for index in [9].into_iter().chain((0..21).filter(|index| *index != 9)) {
        for accuser in ["n50", "n51"] {
            cluster.accuse(key(Role::Agent, accuser), &format!("n{index}"), secs(1));
        }
    }
    cluster.run(secs(40));
    let held = |name: &str| {
        matches!(
            cluster.verdict(name),
            Verdict::Unreachable | Verdict::Withheld
        )
    };
    assert!(
        held("n1"),
        "nobody of the others' zones confirms, and it is silent"
    );
    assert_eq!(cluster.written("n8"), []);
    let said = cluster.said("n8");
    let withheld = said
        .iter()
        .any(|(verdict, _)| *verdict == Verdict::Withheld);
    assert!(!withheld, "not even but for a brake: {said:?}");
}

/// Brake 3 where no other zone is left to ask: one of two zones died, and part of the other
/// with it. Witnesses of one zone are weak, so it waits for the heartbeats, and no longer.
#[test]
fn many_at_once_with_no_other_zone_left_wait_for_the_heartbeats() {
    let mut cluster = FakeCluster::unaskable(20, &["a", "b"], Profile::Fast);
    let died = cluster.now;
    cluster.each(0..20, |host| host.power = host.zone == "a");
    cluster.each([0, 2, 4], |host| host.power = false);
    cluster.run_until(secs(120), |cluster| cluster.writes.len() == 13);
    let quickest = cluster.writes.iter().map(|(at, ..)| at.since(died)).min();
    assert!(quickest >= Some(secs(20)), "{quickest:?}");
}

/// Scenario 17, from the larger side: nine nodes lose their peers and not their way to the API
/// server. One Lease that is renewed speaks for all of them, long before the first Unknown
/// is taken back.
#[test]
fn of_many_that_lost_their_peers_hardly_any_is_written() {
    let mut written = 0;
    for apart in 0..10 {
        let mut cluster = FakeCluster::of(30, &["a", "b", "c"], Profile::Default);
        cluster.run(secs(apart));
        cluster.each((0..9).map(|index| index * 3 + 1), |host| host.side = 1);
        cluster.run(secs(120));
        written += cluster.writes.len();
    }
    assert!(written <= 10, "{written} of 90 live nodes were written");
}
