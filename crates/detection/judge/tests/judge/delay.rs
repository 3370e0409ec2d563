//! The node mark delay: pods are marked on the verdict, and the Node later.

use std::ops::Range;
use std::time::Duration;

use swimlet_judge::{
    ApiHealth, Input, Limit, Mode, Policy, Profile, Rule, Step, Verdict, WaitingPods,
};

use super::fake_cluster::Mark::{Node, Replicas};
use super::fake_cluster::{FakeCluster, NODE_FOLLOWS, REPLICAS_LEAVE, millis, node_name, secs};

fn policy(mode: Mode) -> Policy {
    Policy::new(mode, Profile::Default)
}

fn with_delay(seconds: u64) -> Policy {
    Policy {
        node_mark_delay: secs(seconds),
        ..policy(Mode::Enforce)
    }
}

/// A cluster ten seconds after `n3` lost power.
pub(super) fn after_a_crash(mode: Mode) -> FakeCluster {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.set_policy("n3", (mode == Mode::Observe).then(|| policy(mode)));
    cluster.kill("n3");
    cluster.run(secs(10));
    assert_eq!((pod_marks(&cluster), cluster.node_marks()), (1, 0));
    cluster
}

fn pod_marks(cluster: &FakeCluster) -> usize {
    let decided = cluster.decided_marks.iter();
    decided
        .filter(|it| it.node == "n3" && !it.is_node())
        .count()
}

fn may_mark_pods(cluster: &FakeCluster) -> bool {
    cluster.order("n3").marks() && cluster.is_ready("n3")
}

/// Nine nodes whose installation has this profile and this delay in seconds.
fn installed(profile: Profile, delay: u64) -> FakeCluster {
    FakeCluster::configured(|config| {
        (config.profile, config.node_mark_delay) = (profile, secs(delay));
    })
}

/// The times are those of docs/operate/rollout.md and docs/detection-times.md.
#[test]
fn each_profile_and_delay_marks_the_replicas_and_the_node_in_time() {
    let cautious = secs(15)..secs(17);
    for (profile, delay, replicas, node) in [
        (Profile::Default, 40, REPLICAS_LEAVE, NODE_FOLLOWS),
        (Profile::Default, 10, REPLICAS_LEAVE, secs(10)..secs(13)),
        (Profile::Default, 1, REPLICAS_LEAVE, secs(4)..secs(6)),
        (Profile::Default, 0, REPLICAS_LEAVE, secs(4)..secs(6)),
        (Profile::Fast, 40, REPLICAS_LEAVE, NODE_FOLLOWS),
        (Profile::Fast, 0, REPLICAS_LEAVE, REPLICAS_LEAVE),
        (Profile::Cautious, 40, cautious.clone(), NODE_FOLLOWS),
        (Profile::Cautious, 0, cautious.clone(), cautious),
    ] {
        let mut by_policy = installed(Profile::Default, 40);
        by_policy.set_policy(
            "n3",
            Some(Policy {
                profile,
                ..with_delay(delay)
            }),
        );
        for mut cluster in [installed(profile, delay), by_policy] {
            let failed_at = cluster.now;
            cluster.kill_and_await_node_mark("n3");
            let first = cluster.marked_after("n3", failed_at).unwrap();
            let second = cluster.now.since(failed_at);
            let case = format!("{profile:?} with {delay} s: {first:?}, {second:?}");
            assert!(
                replicas.contains(&first) && node.contains(&second),
                "{case}"
            );
            let evidence = &cluster.decisions.last().unwrap().1.evidence;
            assert!(
                evidence.duration >= profile.timing(Step::Node).threshold,
                "{case}"
            );
            cluster.run(secs(2));
            let (ordered_at, _, order) = cluster.orders[0];
            assert!(
                order.marks() && ordered_at.since(failed_at + first) <= millis(50),
                "{case}"
            );
            assert!(cluster.orders.iter().all(|it| it.2.marks()), "{case}");
        }
    }
}

#[test]
fn the_first_step_the_rounds_and_the_restore_are_the_same_at_every_delay() {
    let brief_outage = |delay| {
        let mut cluster = installed(Profile::Default, delay);
        let mut rounds = Vec::new();
        for (power, steps) in [(false, 40), (true, 400)] {
            cluster.host("n3").power = power;
            for _ in 0..steps {
                cluster.run(millis(100));
                rounds.push(cluster.judge.stats().rounds);
            }
        }
        assert_eq!(
            cluster.marks("n3"),
            [Replicas(Verdict::Unreachable)],
            "{delay} s"
        );
        assert!(cluster.was_restored("n3"), "{delay} s");
        (cluster.writes, cluster.orders, rounds)
    };
    let by_default = brief_outage(40);
    assert_eq!(brief_outage(10), by_default);
    assert_eq!(brief_outage(0), by_default);
}

/// The first reads fail for so long that only the Lease window holds back each mark.
#[test]
fn each_step_compares_lease_reads_that_are_its_own_window_apart() {
    for (delay, failing_reads) in [(0, 6), (40, 45)] {
        let mut cluster = installed(Profile::Default, delay);
        cluster.failing_lease_reads = failing_reads;
        cluster.kill("n3");
        cluster.run_until(secs(70), |cluster| cluster.node_marks() == 1);
        let (first_read, _) = cluster.successful_lease_reads[0];
        let replicas = cluster.marked_after("n3", first_read).unwrap();
        let node = cluster.node_marked_after("n3", first_read).unwrap();
        assert!(
            (millis(500)..secs(2)).contains(&replicas),
            "{delay} s: {replicas:?}"
        );
        assert!((secs(2)..secs(4)).contains(&node), "{delay} s: {node:?}");
    }
}

/// Crashes `n3` during a disruption that outlasts the default delay.
type Disruption = (&'static str, fn(&mut FakeCluster));

const DISRUPTIONS: [Disruption; 3] = [
    ("an election", |cluster| {
        cluster.feed(Input::Leadership(false));
        cluster.kill("n3");
        cluster.run(secs(45));
        cluster.feed(Input::Leadership(true));
    }),
    ("an API outage", |cluster| {
        cluster.api_works = false;
        cluster.feed(Input::Api(ApiHealth::Failing));
        cluster.kill("n3");
        cluster.run(secs(45));
        cluster.api_works = true;
        cluster.feed(Input::Api(ApiHealth::Working));
    }),
    // A stall does not count towards the delay, so that must end first. The writer fails meanwhile.
    ("a stall", |cluster| {
        cluster.kill("n3");
        cluster.run(secs(4));
        cluster.write_error = Some(swimlet_judge::WriteOutcome::Failed);
        cluster.run(secs(41));
        cluster.stop(secs(5));
        cluster.write_error = None;
        cluster.feed(Input::Suspended { missed: secs(5) });
    }),
];

#[test]
fn after_a_disruption_the_replicas_wait_3_s_and_the_node_7_s() {
    let waits = |wait: u64| -> Range<Duration> { secs(wait)..secs(wait + 1) };
    for (what, disrupt) in DISRUPTIONS {
        for delay in [0, 40] {
            let mut cluster = installed(Profile::Default, delay);
            // Without a Lease, no kubelet has a renewal that the leader would wait for.
            cluster.host("n3").lease = None;
            disrupt(&mut cluster);
            let ended_at = cluster.now;
            cluster.run_until(secs(60), |cluster| cluster.node_marks() == 1);
            let replicas = cluster.marked_after("n3", ended_at).unwrap();
            let node = cluster.node_marked_after("n3", ended_at).unwrap();
            let case = format!("{what} with {delay} s: {replicas:?}, {node:?}");
            assert!(
                waits(3).contains(&replicas) && waits(7).contains(&node),
                "{case}"
            );
        }
    }
}

#[test]
fn the_node_is_marked_when_the_delay_ends() {
    let mut cluster = after_a_crash(Mode::Enforce);
    let standing = cluster.judge.standing(&node_name("n3")).unwrap();
    assert!((secs(30)..secs(32)).contains(&standing.node_mark_in.unwrap()));
    assert!(
        standing
            .summary
            .starts_with("So far only its replicas may be marked")
    );
    cluster.run(secs(29));
    assert!(may_mark_pods(&cluster) && cluster.node_marks() == 0);
    cluster.run(secs(4));
    assert_eq!(
        cluster.marks("n3"),
        [Replicas(Verdict::Unreachable), Node(Verdict::Unreachable)]
    );
    let explanation = cluster.judge.explain(&node_name("n3")).unwrap();
    assert_eq!(explanation.standing.node_mark_in, None);
    assert_eq!((pod_marks(&cluster), explanation.incidents.len()), (1, 1));
}

#[test]
fn a_pause_a_stale_cache_or_a_lost_election_stops_the_pods_until_a_new_decision() {
    use swimlet_judge::WatchHealth::{Fresh, Stale};
    for (stop, resume) in [
        (Input::Paused(true), Input::Paused(false)),
        (Input::NodeWatch(Stale), Input::NodeWatch(Fresh)),
        (Input::Leadership(false), Input::Leadership(true)),
    ] {
        let mut cluster = after_a_crash(Mode::Enforce);
        cluster.feed(stop.clone());
        cluster.run(secs(2));
        assert!(!may_mark_pods(&cluster), "{stop:?}");
        cluster.feed(resume);
        cluster.run(secs(15));
        assert!(may_mark_pods(&cluster), "{stop:?}");
        assert_eq!((pod_marks(&cluster), cluster.node_marks()), (2, 0));
    }
}

#[test]
fn a_heartbeat_without_peers_counts_as_a_reverted_mark() {
    let mut cluster = FakeCluster::unaskable(12, &["a", "b", "c"], Profile::Default);

    cluster.host("n3").side = 1;
    cluster.host("n3").reaches_api = false;
    cluster.run(secs(15));
    assert!(may_mark_pods(&cluster));
    cluster.host("n3").reaches_api = true;
    cluster.run(secs(20));
    assert!(!may_mark_pods(&cluster));
    assert_eq!(cluster.verdict("n3"), Verdict::MeshCutOff);
    cluster.run(secs(60));
    assert_eq!(cluster.judge.stats().reverts, 1);
    assert_eq!((pod_marks(&cluster), cluster.node_marks()), (1, 0));
}

#[test]
fn a_second_outage_gets_a_new_mark_and_a_whole_delay() {
    let mut cluster = after_a_crash(Mode::Enforce);
    cluster.host("n3").power = true;
    cluster.run(secs(15));
    let explanation = cluster.judge.explain(&node_name("n3")).unwrap();
    assert_eq!(explanation.incidents.len(), 1, "it counts for flap damping");
    let failed_at = cluster.now;
    cluster.kill("n3");
    cluster.run(secs(50));
    let (_, second) = cluster
        .decisions
        .iter()
        .rfind(|it| it.1.node_mark_in.is_some())
        .unwrap();
    assert_eq!(
        second.evidence.weakness,
        Some(swimlet_judge::Weakness::CameBack)
    );
    assert!(cluster.node_marked_after("n3", failed_at).unwrap() >= secs(40));
}

#[test]
fn a_new_policy_applies_during_the_delay() {
    let mut cluster = after_a_crash(Mode::Observe);
    cluster.set_policy("n3", Some(policy(Mode::Enforce)));
    cluster.run(secs(3));
    assert_eq!((pod_marks(&cluster), cluster.node_marks()), (2, 0));
    cluster.set_policy("n3", Some(with_delay(0)));
    cluster.run(secs(3));
    assert_eq!((pod_marks(&cluster), cluster.node_marks()), (3, 1));
}

#[test]
fn marked_pods_count_towards_a_pool_limit() {
    let mut cluster = FakeCluster::of(40, &["a", "b", "c"], Profile::Default);
    for name in ["n3", "n4"] {
        let policy = policy(Mode::Enforce).in_pool("db", Limit::Count(1), Mode::Enforce);
        cluster.set_policy(name, Some(policy));
    }
    cluster.kill("n3");
    cluster.run(secs(10));
    cluster.kill("n4");
    cluster.run(secs(10));
    assert_eq!(
        cluster.verdicts("n4"),
        [(Verdict::Withheld, Rule::PoolLimit)]
    );
    assert!(may_mark_pods(&cluster));
}

fn a_database_on_n3() -> WaitingPods {
    WaitingPods::Known([(node_name("n3"), "db/pg-1".to_owned())].into())
}

#[test]
fn a_waiting_pod_delays_only_its_own_node_and_shortens_no_delay() {
    for (configured, expected) in [(0, 40), (10, 40), (45, 45)] {
        let mut cluster = FakeCluster::of(40, &["a", "b", "c"], Profile::Default);
        cluster.set_policy("n3", Some(with_delay(configured)));
        cluster.set_policy("n4", Some(with_delay(0)));
        cluster.set_waiting_pods(a_database_on_n3());
        let failed_at = cluster.now;
        cluster.kill("n3");
        cluster.kill("n4");
        cluster.run(secs(10));
        assert_eq!(
            cluster.marks("n4"),
            [Replicas(Verdict::Unreachable), Node(Verdict::Unreachable)]
        );
        assert!(may_mark_pods(&cluster) && pod_marks(&cluster) == 1);
        let summary = cluster.judge.standing(&node_name("n3")).unwrap().summary;
        let names_the_pod = summary.contains("the pod db/pg-1 waits");
        assert_eq!(names_the_pod, configured < 40, "{summary}");
        cluster.run(secs(40));
        let marked = cluster.node_marked_after("n3", failed_at).unwrap();
        assert!((secs(expected)..secs(expected + 3)).contains(&marked));
    }
}

#[test]
fn a_new_leader_keeps_the_delay_of_a_waiting_pod() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.set_policy("n3", Some(with_delay(0)));
    cluster.set_waiting_pods(a_database_on_n3());
    cluster.feed(Input::Leadership(false));
    let failed_at = cluster.now;
    cluster.kill("n3");
    cluster.run(secs(20));
    cluster.feed(Input::Leadership(true));
    cluster.run(secs(30));
    let marked = cluster.node_marked_after("n3", failed_at).unwrap();
    assert!((secs(40)..secs(45)).contains(&marked), "{marked:?}");
}

fn prove_off(cluster: &mut FakeCluster, age_s: u64) -> bool {
    cluster.prove_off(&cluster.node_ref("n3"), secs(age_s))
}

#[test]
fn proof_from_before_the_silence_or_about_another_node_is_refused() {
    let mut cluster = after_a_crash(Mode::Enforce);
    assert!(!prove_off(&mut cluster, 12));
    let mut recreated = cluster.node_ref("n3");
    recreated.uid = "other".into();
    assert!(!cluster.prove_off(&recreated, secs(0)));
    cluster.run(secs(20));
    assert_eq!(cluster.node_marks(), 0);
    let observed = after_a_crash(Mode::Observe);
    assert_eq!(observed.judge.delayed_nodes().count(), 0);
}

#[test]
fn proof_does_not_overrule_a_pause() {
    let mut cluster = after_a_crash(Mode::Enforce);
    cluster.feed(Input::Paused(true));
    assert!(prove_off(&mut cluster, 0));
    cluster.run(secs(5));
    assert_eq!(cluster.node_marks(), 0);
    cluster.feed(Input::Paused(false));
    cluster.run(secs(5));
    assert_eq!(
        cluster.marks("n3"),
        [Replicas(Verdict::Unreachable), Node(Verdict::Unreachable)]
    );
}
