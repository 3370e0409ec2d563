//! Members that are wrong about others, and nodes that only some can reach.

use super::fake_cluster::{AgentRuns, FakeCluster, key, millis, secs};
use crate::{Finding, Input, Notice, Profile, Rule, Verdict};
use std::time::Duration;
use swimlet_protocol::Role;

/// Scenario 4: nothing happens, and nothing is done.
#[test]
fn a_quiet_cluster_is_left_in_peace() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Fast);
    cluster.run(secs(600));
    assert!(cluster.decisions.is_empty() && cluster.writes.is_empty());
    let stats = cluster.judge.stats();
    assert_eq!(
        (stats.rounds, stats.lease_reads, stats.open_cases),
        (0, 0, 0)
    );
}

/// Scenario 6: a member accuses everybody.
#[test]
fn a_liar_changes_nothing_and_cannot_hold_the_brake() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Fast);
    cluster.host("n3").liar = true;
    cluster.run(secs(120));
    assert!(cluster.writes.is_empty());
    assert!(!cluster.brakes().minority);
    assert!(cluster.judge.stats().claims_discredited > 1_000);
    cluster.kill("n9");
    cluster.run_until(secs(12), |cluster| !cluster.written("n9").is_empty());
    assert_eq!(cluster.writes.len(), 1);
}

/// Scenario 6: the accused are heard before anybody was asked about them, and that refutes as much.
#[test]
fn whoever_accuses_everybody_that_is_heard_is_not_believed_again() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Default);
    let liar = cluster.host("n3").key;
    let others: Vec<String> = (4..20).map(|i| format!("n{i}")).collect();
    for salvo in 0..4 {
        for name in &others {
            let subject = cluster.host(name).key;
            cluster.feed(Input::Claim {
                accuser: liar,
                subject,
                finding: Finding::Missed { silent: secs(6) },
                age: Duration::ZERO,
                health: 0,
            });
        }
        for name in &others {
            let node = cluster.host(name).key;
            cluster.feed(Input::Heard {
                node,
                age: Duration::ZERO,
            });
        }
        let discredited = others.len() as u64 * salvo;
        assert_eq!(cluster.judge.stats().claims_discredited, discredited);
        cluster.run(secs(12));
    }
    assert!(cluster.judge.stats().rounds <= 1);
}

/// Scenario 1: a node hears nothing, accuses everybody, and is reached by nobody.
#[test]
fn a_deaf_node_harms_itself_alone() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Default);
    cluster.host("n3").deaf = true;
    cluster.run(secs(120));
    assert!(
        cluster.writes.iter().all(|(_, node, ..)| node == "n3"),
        "{:?}",
        cluster.writes
    );
}

/// An answer to anyone resets the silence: a node that loses most packets but
/// answers some is not written.
#[test]
fn an_answer_to_anyone_resets_the_silence() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    for _ in 0..40 {
        cluster.host("n3").mesh_blocked = true;
        cluster.host("n3").port_blocked = true;
        cluster.run(millis(3_500));
        cluster.host("n3").mesh_blocked = false;
        cluster.host("n3").port_blocked = false;
        cluster.run(millis(500));
    }
    assert!(cluster.writes.is_empty());
}

/// One accuser is not enough, nor are many of one host.
#[test]
fn accusations_without_silence_are_nothing() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
    for _ in 0..30 {
        for accuser in ["n1", "n2", "n4", "n6"] {
            cluster.accuse(key(Role::Agent, accuser), "n3", secs(5));
        }
        cluster.run(secs(1));
    }
    assert!(cluster.writes.is_empty());
    assert_eq!(cluster.verdict("n3"), Verdict::Alive);
}

/// Scenario 37 in `default`: at most one Unknown, and no loop of Unknown and True.
#[test]
fn a_node_cut_off_from_its_peers_is_written_once_at_most() {
    let mut once = 0;
    for index in 0..12 {
        let mut cluster = FakeCluster::unaskable(12, &["a", "b", "c"], Profile::Default);
        let name = format!("n{index}");
        cluster.host(&name).side = 1;
        cluster.run(secs(600));
        let written = cluster.written(&name).len();
        assert!(written <= 1, "{name}: {:?}", cluster.writes);
        assert_eq!(cluster.writes.len(), written, "nobody else is written");
        assert_eq!(cluster.verdict(&name), Verdict::MeshCutOff, "{name}");
        assert!(
            cluster
                .notices
                .iter()
                .any(|(_, notice)| matches!(notice, Notice::MeshCutOff { .. }))
        );
        if written == 1 {
            let memory = (Verdict::MeshCutOff, Rule::TakenBack);
            assert!(cluster.said(&name).contains(&memory), "{name}");
        }
        once += written;
        cluster.host(&name).side = 0;
        cluster.run(secs(30));
        assert_eq!(cluster.verdict(&name), Verdict::Alive);
        // A peer reached it: a later death is written as any.
        cluster.kill(&name);
        cluster.run_until(secs(40), |cluster| cluster.written(&name).len() > written);
    }
    assert!(
        once > 0,
        "the case of a written and taken-back Unknown was exercised"
    );
}

/// Scenario 37 in `cautious`: none, because a live Lease moves within the interval.
#[test]
fn a_node_cut_off_from_its_peers_is_never_written_in_cautious() {
    for index in 0..12 {
        let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Cautious);
        let name = format!("n{index}");
        cluster.host(&name).side = 1;
        cluster.run(secs(300));
        assert!(cluster.writes.is_empty(), "{name}: {:?}", cluster.writes);
        assert_eq!(cluster.verdict(&name), Verdict::MeshCutOff);
    }
}

/// The same where the API server fails the first reads of its Lease: the reads that are
/// compared lie a whole period of a kubelet apart.
#[test]
fn cautious_waits_for_a_renewal_that_it_can_see() {
    for index in 0..12 {
        let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Cautious);
        let name = format!("n{index}");
        cluster.lease_reads_fail = 8;
        cluster.host(&name).side = 1;
        cluster.run(secs(60));
        assert!(cluster.writes.is_empty(), "{name}: {:?}", cluster.writes);
    }
}

/// The memory of a cut-off node ends when its heartbeats stop for two periods: it
/// died out of sight.
#[test]
fn a_cut_off_node_that_dies_is_written_after_two_silent_periods() {
    let mut cluster = FakeCluster::unaskable(12, &["a", "b", "c"], Profile::Cautious);
    cluster.host("n3").side = 1;
    cluster.run(secs(100));
    assert_eq!(cluster.verdict("n3"), Verdict::MeshCutOff);
    let died = cluster.now;
    cluster.kill("n3");
    cluster.run_until(secs(90), |cluster| !cluster.written("n3").is_empty());
    assert!(cluster.written_after("n3", died).unwrap() >= secs(15));
}

/// Scenario 34: two Nodes carry one address, one of them is dead.
#[test]
fn the_new_holder_of_an_address_does_not_keep_the_dead_node_alive() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.kill("n3");
    let address = cluster.hosts["n3"].address;
    cluster.add("n12", "a");
    cluster.host("n12").address = address;
    cluster.show("n12");
    cluster.run_until(secs(60), |cluster| !cluster.written("n3").is_empty());
    assert_eq!(cluster.written("n3"), [Verdict::Unreachable]);
    cluster.run(secs(60));
    assert!(cluster.written("n12").is_empty());
    // Nor the other way round.
    cluster.kill("n12");
    cluster.run_until(secs(60), |cluster| !cluster.written("n12").is_empty());
}

/// Scenario 10: an agent restarts in a loop, with goodbyes and without.
#[test]
fn an_agent_in_a_restart_loop_is_not_written() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
    for round in 0..60 {
        if round % 2 == 0 {
            cluster.leave("n3");
        } else {
            cluster.host("n3").agent = AgentRuns::Killed;
        }
        cluster.run(secs(2));
        cluster.host("n3").agent = AgentRuns::Yes;
        cluster.membership("n3", crate::MemberChange::Joined);
        cluster.run(secs(3));
    }
    cluster.run(secs(20));
    assert!(cluster.writes.is_empty());
    assert_eq!(cluster.verdict("n3"), Verdict::Alive);
}

/// Nodes that never had an agent are never called dead for it.
#[test]
fn a_node_without_an_agent_is_unmonitored() {
    let mut cluster = FakeCluster::of(6, &["a", "b", "c"], Profile::Fast);
    cluster.add("virtual", "a");
    let host = cluster.host("virtual");
    host.agent = AgentRuns::Never;
    host.power = false;
    cluster.show("virtual");
    for accuser in ["n1", "n2", "n3"] {
        cluster.accuse(key(Role::Agent, accuser), "virtual", secs(5));
    }
    cluster.run(secs(300));
    assert!(cluster.writes.is_empty());
    assert_eq!(cluster.verdict("virtual"), Verdict::Unmonitored);
}

/// Scenario 36: only a path that worked can fail. Where nobody ever had one, silence
/// is no evidence, however loud.
#[test]
fn paths_that_never_worked_do_not_count() {
    let mut cluster = FakeCluster::unaskable(12, &["a", "b", "c"], Profile::Fast);
    cluster.host("n3").agent_baseline = false;
    cluster.host("n3").port_baseline = false;
    cluster.kill("n3");
    cluster.run(secs(120));
    assert!(cluster.writes.is_empty());
    assert_eq!(cluster.verdict("n3"), Verdict::Unverifiable);
}

/// A verifier whose own health is bad speaks against nobody.
#[test]
fn silence_at_sick_verifiers_does_not_count() {
    let mut cluster = FakeCluster::unaskable(12, &["a", "b", "c"], Profile::Fast);
    cluster.aggregators.clear(); // None of them answers.
    cluster.each(0..12, |host| host.health = 8);
    cluster.kill("n3");
    cluster.run(secs(60));
    assert!(cluster.writes.is_empty(), "{:?}", cluster.writes);
    assert_eq!(cluster.verdict("n3"), Verdict::Unverifiable);
    cluster.each(0..12, |host| host.health = 0);
    cluster.run_until(secs(30), |cluster| cluster.writes.len() == 1);
}

/// Any answer that reaches the leader saves, be it through a sick verifier, one of the
/// node's own zone, and against all others' word.
#[test]
fn one_answer_through_a_sick_neighbour_saves() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
    let neighbour = cluster.host("n0");
    (neighbour.health, neighbour.reaches_all) = (8, true);
    let hidden = cluster.host("n3");
    (hidden.side, hidden.mute) = (1, true);
    // From 50 s on its silent heartbeats speak for themselves.
    cluster.run(secs(45));
    assert!(cluster.writes.is_empty(), "{:?}", cluster.writes);
    cluster.host("n0").reaches_all = false;
    cluster.run_until(secs(60), |cluster| !cluster.written("n3").is_empty());
}

/// Votes of the node's own zone alone never kill: while its heartbeats move, nothing that
/// its neighbours say is enough.
#[test]
fn its_own_zone_alone_never_kills() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
    cluster.each((0..12).filter(|index| index % 3 != 0), |host| {
        host.frozen_verifier = true;
    });
    cluster.host("n3").side = 1;
    cluster.run(secs(300));
    assert!(cluster.writes.is_empty(), "{:?}", cluster.writes);
}

/// A way is closed between two zones, and then the node dies: who missed it for the closed way alone
/// does not know since when it is silent, but whoever reached it until then does.
#[test]
fn a_silence_begins_no_earlier_than_a_verifier_reached_the_node() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Default);
    cluster.claims = false;
    cluster.kill("n5");
    let (died, subject) = (cluster.now, cluster.hosts["n5"].key);
    for host in cluster.hosts.values_mut().filter(|host| host.zone != "a") {
        host.reached.insert(subject, died);
    }
    for accuser in ["n0", "n3", "n6"] {
        cluster.accuse(key(Role::Agent, accuser), "n5", secs(3));
    }
    cluster.run_until(secs(20), |cluster| !cluster.written("n5").is_empty());
    let took = cluster.written_after("n5", died).unwrap();
    assert!(took >= secs(4), "{took:?}");
}

/// Verifiers are chosen over the zones: others first, and one of the node's own.
#[test]
fn verifiers_are_chosen_over_the_zones() {
    let mut cluster = FakeCluster::of(30, &["a", "b", "c"], Profile::Default);
    cluster.kill("n0");
    cluster.run_until(secs(10), |cluster| cluster.writes.len() == 1);
    let subject = key(Role::Agent, "n0");
    let answers = |zone: &str| -> u32 {
        let inside = cluster.hosts.values().filter(|host| host.zone == zone);
        inside
            .filter_map(|host| cluster.answered.get(&(host.key, subject)))
            .sum()
    };
    let (own, others) = (answers("a"), [answers("b"), answers("c")]);
    assert!(own > 0, "one of its own zone is asked");
    assert!(
        others.iter().all(|zone| *zone >= own * 2),
        "twice as many of each other zone: {own} {others:?}"
    );
}

/// Many nodes at once share datagrams: rounds that are due within a slack go together, so
/// that a verifier gets a few datagrams a second, and not one a node.
#[test]
fn verification_of_many_is_batched() {
    let mut cluster = FakeCluster::of(60, &["a", "b", "c"], Profile::Default);
    cluster.each((0..60).filter(|index| index % 3 == 0), |host| {
        host.power = false;
    });
    cluster.run_until(secs(20), |cluster| cluster.writes.len() == 20);
    let (subjects, datagrams) = (
        cluster.answered.values().sum::<u32>(),
        cluster.verifications,
    );
    assert!(
        subjects >= datagrams * 2,
        "{subjects} subjects in {datagrams} datagrams"
    );
}
