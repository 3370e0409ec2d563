//! True deaths: they must be written, in time, with what they rest on.

use super::fake_cluster::{AgentRuns, FakeCluster, key, millis, node_name, secs};
use crate::{Input, LeaseRead, Profile, Rule, Verdict};
use swimlet_protocol::{Moment, Role};

/// Kills one node and returns how long its Unknown took, in ms.
fn crash(cluster: &mut FakeCluster, name: &str) -> u128 {
    let died = cluster.now;
    cluster.kill(name);
    cluster.run_until(secs(60), |cluster| !cluster.written(name).is_empty());
    cluster.written_after(name, died).unwrap().as_millis()
}

#[test]
fn one_crash_of_20_is_written_within_the_design_s_time() {
    for index in 0..20 {
        let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Default);
        let name = format!("n{index}");
        let took = crash(&mut cluster, &name);
        assert!((4_000..=7_000).contains(&took), "{name}: {took} ms");
        cluster.run(secs(60));
        assert_eq!(
            cluster.writes.len(),
            1,
            "one node, one write: {:?}",
            cluster.writes
        );
        assert_eq!(cluster.written(&name), [Verdict::Unreachable]);
    }
}

#[test]
fn the_profiles_keep_their_times() {
    let mut fast = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
    let took = crash(&mut fast, "n5");
    assert!((1_000..=4_500).contains(&took), "fast: {took} ms");
    let mut cautious = FakeCluster::of(12, &["a", "b", "c"], Profile::Cautious);
    let took = crash(&mut cautious, "n5");
    assert!((15_000..=18_000).contains(&took), "cautious: {took} ms");
}

/// Guards the times of `fast`, in which nothing else hides what the judge waits for its own next look.
#[test]
fn a_case_does_not_wait_for_the_next_look() {
    for takes in [20, 40, 60, 80] {
        let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
        cluster.answer_takes = millis(takes);
        cluster.kill("n5");
        let before = cluster.judge.stats().rounds;
        let [first, second] = [1, 2].map(|round| {
            cluster.run_until(secs(60), |it| it.judge.stats().rounds == before + round);
            cluster.now
        });
        assert_eq!(second.since(first), Profile::Fast.round_interval());
        cluster.run_until(secs(60), |cluster| !cluster.written("n5").is_empty());
        let (read, _) = cluster.leases_read.last().unwrap();
        let (decided, _) = cluster.decisions.last().unwrap();
        assert!(decided.since(*read) <= millis(20), "{read:?}, {decided:?}");
    }
}

/// Guards a large cluster on a slow machine: looks leave time for the news between them.
#[test]
fn a_look_that_takes_long_is_not_repeated_as_soon() {
    for (took, gap) in [(1, 10), (10, 40), (30, 50)] {
        let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
        cluster.kill("n5");
        let before = cluster.judge.stats().rounds;
        cluster.run_until(secs(60), |it| it.judge.stats().rounds > before);
        cluster.judge.worked(millis(took));
        let (node, read) = (cluster.node_ref("n5"), LeaseRead::Failed);
        cluster.feed(Input::Lease { node, read });
        assert_eq!(cluster.judge.next_wake(), Some(cluster.now + millis(gap)));
    }
}

/// Guards the processors of followers, which would look all the time for rounds that they never ask.
#[test]
fn a_follower_does_not_wake_for_rounds() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.feed(Input::Leadership(false));
    cluster.kill("n5");
    cluster.run(secs(5));
    cluster.run_until(secs(1), |it| {
        it.judge.next_wake() >= Some(it.now + millis(100))
    });
}

#[test]
fn a_decision_says_what_it_rests_on() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Default);
    let died = cluster.now;
    crash(&mut cluster, "n7");
    let (_, decision) = cluster
        .decisions
        .iter()
        .find(|(_, decision)| decision.verdict.reason().is_some())
        .unwrap();
    let evidence = &decision.evidence;
    assert_eq!(decision.rule, Rule::NoPacketFromHost);
    assert!(
        evidence.began >= died,
        "no evidence is older than the death"
    );
    assert!(evidence.stood >= secs(4));
    assert!(evidence.rounds >= 2);
    assert!(evidence.witnesses.len() >= evidence.need && evidence.need == 3);
    assert_eq!(evidence.weakness, None);
    assert_eq!(evidence.ready, cluster_ready(&cluster, "n7", decision));
    let summary = evidence.summary();
    for part in [
        "No response",
        "hosts",
        "zones",
        "rounds",
        "No kubelet heartbeat",
    ] {
        assert!(summary.contains(part), "{part:?} in {summary:?}");
    }
}

/// The condition that the decision saw is the one from before the write.
fn cluster_ready(
    cluster: &FakeCluster,
    name: &str,
    decision: &crate::Decision,
) -> Option<crate::ReadyCondition> {
    let now = cluster.hosts[name].ready.as_ref().unwrap();
    let seen = decision.evidence.ready.clone().unwrap();
    assert_eq!(
        seen.heartbeat, now.heartbeat,
        "the heartbeat was not touched"
    );
    assert!(!seen.ours && now.ours);
    Some(seen)
}

#[test]
fn one_crash_of_three_needs_the_aggregators_hosts_too() {
    let mut cluster = FakeCluster::of(3, &["a", "b", "c"], Profile::Default);
    let took = crash(&mut cluster, "n1");
    assert!((4_000..=7_000).contains(&took), "{took} ms");
}

/// One of two is exactly half, which is no majority: the brake holds until the
/// node's own heartbeats have been silent for two periods.
#[test]
fn one_crash_of_two_is_written_once_its_heartbeats_are_silent() {
    let mut cluster = FakeCluster::unaskable(2, &["a"], Profile::Default);
    let took = crash(&mut cluster, "n1");
    assert!((20_000..=28_000).contains(&took), "{took} ms");
    assert!(
        cluster
            .said("n1")
            .contains(&(Verdict::Withheld, Rule::BrakeMinority))
    );
}

/// Two members of one host are one witness: a cluster of two whose aggregators run
/// on its two nodes has nobody to confirm a death.
#[test]
fn agent_and_aggregator_of_one_host_are_one_witness() {
    let mut cluster = FakeCluster::empty(Profile::Default);
    cluster.remove_pods();
    cluster.add("n0", "a");
    cluster.add("n1", "a");
    cluster.aggregators.clear();
    cluster
        .aggregators
        .insert("agg-0".to_owned(), Some("n0".to_owned()));
    cluster.start();
    cluster.feed(Input::Leadership(true));
    cluster.run(secs(40));
    cluster.kill("n1");
    cluster.run(secs(120));
    assert_eq!(cluster.verdict("n1"), Verdict::Unverifiable);
    assert!(cluster.writes.is_empty());
}

#[test]
fn recovery_is_the_kubelet_s_and_a_second_death_is_a_new_episode() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    crash(&mut cluster, "n3");
    cluster.run(secs(30));
    cluster.host("n3").power = true;
    cluster.run_until(secs(30), |cluster| cluster.verdict("n3") == Verdict::Alive);
    cluster.run(secs(40));
    assert_eq!(cluster.written("n3").len(), 1);
    let took = crash_again(&mut cluster, "n3");
    assert!((4_000..=7_500).contains(&took), "{took} ms");
    let episodes: std::collections::BTreeSet<u64> = cluster
        .decisions
        .iter()
        .filter(|(_, decision)| decision.verdict == Verdict::Unreachable)
        .map(|(_, decision)| decision.episode)
        .collect();
    assert_eq!(episodes.len(), 2, "two deaths, two episodes");
}

fn crash_again(cluster: &mut FakeCluster, name: &str) -> u128 {
    let before = cluster.written(name).len();
    let died = cluster.now;
    cluster.kill(name);
    cluster.run_until(secs(200), |cluster| cluster.written(name).len() > before);
    cluster.written_after(name, died).unwrap().as_millis()
}

/// Scenario 2: from the third episode within half an hour on, persistence doubles.
#[test]
fn a_node_that_keeps_dying_is_damped() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    let mut took = Vec::new();
    for _ in 0..4 {
        took.push(crash_again(&mut cluster, "n3"));
        cluster.host("n3").power = true;
        cluster.run(secs(40));
    }
    assert!(took[1] < 7_500, "{took:?}");
    assert!((8_000..12_000).contains(&took[2]), "{took:?}");
    assert!((16_000..20_000).contains(&took[3]), "{took:?}");
}

/// Scenario 2: a node that comes back for a moment between two silences of one episode is written
/// once, however fast the profile; and if it is dead at last, that is written too.
#[test]
fn a_node_that_flickers_is_written_once() {
    let mut cluster = FakeCluster::unaskable(12, &["a", "b", "c"], Profile::Fast);
    cluster.kill("n3");
    cluster.run_until(secs(10), |cluster| cluster.writes.len() == 1);
    cluster.host("n3").power = true;
    cluster.run_until(secs(30), |cluster| cluster.shows_ready("n3"));
    cluster.run(secs(2));
    cluster.kill("n3");
    cluster.run(secs(10));
    assert_eq!(cluster.writes.len(), 1, "{:?}", cluster.writes);
    cluster.run_until(secs(90), |cluster| cluster.writes.len() == 2);
}

/// Scenario 33's other half: a death after a goodbye is found by direct checks, on
/// weak evidence.
#[test]
fn a_death_after_a_goodbye_is_found_by_direct_checks() {
    let mut cluster = FakeCluster::unaskable(12, &["a", "b", "c"], Profile::Default);
    cluster.leave("n2");
    cluster.run(secs(20));
    assert_eq!(cluster.verdict("n2"), Verdict::Left);
    let died = cluster.now;
    cluster.kill("n2");
    cluster.run_until(secs(120), |cluster| !cluster.written("n2").is_empty());
    let took = cluster.written_after("n2", died).unwrap();
    assert!(took >= secs(14), "{took:?}");
    assert_eq!(cluster.writes.len(), 1);
}

/// The agent is missing first, then the host dies: silence counts from the last
/// answer of the kubelet, not from the agent's.
#[test]
fn a_death_behind_a_missing_agent_counts_from_the_kubelet_s_last_answer() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.host("n2").agent = AgentRuns::Killed;
    cluster.run(secs(60));
    assert_eq!(cluster.verdict("n2"), Verdict::AgentMissing);
    let died = cluster.now;
    cluster.kill("n2");
    cluster.run_until(secs(60), |cluster| !cluster.written("n2").is_empty());
    let took = cluster.written_after("n2", died).unwrap();
    assert!((secs(4)..secs(20)).contains(&took), "{took:?}");
}

/// Nobody misses it, nobody hears it: the sweep finds it all the same.
#[test]
fn a_death_without_any_accusation_is_found_by_the_sweep() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    let died = cluster.now;
    let host = cluster.host("n4");
    host.power = false;
    host.agent = AgentRuns::Never; // Nobody watches it.
    cluster.run_until(secs(120), |cluster| !cluster.written("n4").is_empty());
    let took = cluster.written_after("n4", died).unwrap();
    assert!(took >= secs(25), "{took:?}");
}

/// A verifier that never answers costs nothing, one more that lies changes nothing.
#[test]
fn frozen_verifiers_do_not_delay_a_death_for_long() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Default);
    cluster.each([1, 2, 4, 8], |host| host.frozen_verifier = true);
    let took = crash(&mut cluster, "n7");
    assert!(took <= 8_000, "{took} ms");
    cluster.run(secs(30));
    assert_eq!(cluster.writes.len(), 1);
}

#[test]
fn a_write_costs_few_lease_reads() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Default);
    crash(&mut cluster, "n7");
    cluster.run(secs(60));
    assert!(
        (2..=4).contains(&cluster.lease_reads),
        "{}",
        cluster.lease_reads
    );
    let accuser = key(Role::Agent, "n1");
    assert_ne!(accuser, key(Role::Aggregator, "n1"));
    let standing = cluster.judge.standing(&node_name("n7")).unwrap();
    assert_eq!(standing.verdict, Verdict::Unreachable);
    assert!(standing.since <= cluster.now.before(millis(50_000)));
}

/// An API server that takes longer for an answer than an answer may be old makes the
/// decision late, not impossible.
#[test]
fn a_death_is_written_through_a_slow_api_server() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.lease_takes = millis(2_500);
    let took = crash(&mut cluster, "n5");
    assert!((4_000..=15_000).contains(&took), "{took} ms");
}

/// A single read of the Lease shows no renewal: if the reads at the beginning of a case
/// fail, the first one that succeeds is what the next is compared with.
#[test]
fn one_read_of_the_lease_is_not_enough() {
    for failing in 0..6 {
        let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
        cluster.leases_read.clear();
        cluster.lease_reads_fail = failing;
        crash(&mut cluster, "n5");
        let (written, ..) = cluster.writes[0];
        let read = |(at, name): &(Moment, String)| (name == "n5").then_some(*at);
        let first = cluster.leases_read.iter().find_map(read).unwrap();
        assert!(cluster.leases_read.len() >= 2, "{failing} failed");
        assert!(written.since(first) >= secs(2), "{failing} failed");
    }
}

/// Where there is no Lease one answer says so, and the watch shows every heartbeat.
#[test]
fn without_a_lease_one_read_is_enough() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.host("n5").lease = None;
    cluster.lease_reads_fail = 3;
    let took = crash(&mut cluster, "n5");
    assert!((4_000..=8_000).contains(&took), "{took} ms");
}
