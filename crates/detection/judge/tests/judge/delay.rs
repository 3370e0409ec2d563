//! The node mark delay: pods are marked on the verdict, and the Node later.

use swimlet_judge::{Input, Limit, Mode, PodOrder, Policy, Profile, Rule, Verdict, WaitingPods};

use super::fake_cluster::{FakeCluster, node_name, secs};

pub(super) fn delayed(mode: Mode) -> Policy {
    let mut policy = Policy::new(mode, Profile::Default);
    policy.node_mark_delay = secs(40);
    policy
}

/// A cluster ten seconds after `n3` lost power.
pub(super) fn after_a_crash(mode: Mode) -> FakeCluster {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.set_policy("n3", Some(delayed(mode)));
    cluster.kill("n3");
    cluster.run(secs(10));
    assert_eq!((pod_marks(&cluster), cluster.writes.len()), (1, 0));
    cluster
}

fn pod_marks(cluster: &FakeCluster) -> usize {
    let decisions = cluster.decisions.iter();
    decisions.filter(|it| it.1.node_mark_in.is_some()).count()
}

fn may_mark_pods(cluster: &FakeCluster) -> bool {
    cluster.order("n3") == PodOrder::Mark && cluster.is_ready("n3")
}

#[test]
fn the_node_is_marked_when_the_delay_ends() {
    let mut cluster = after_a_crash(Mode::Enforce);
    let standing = cluster.judge.standing(&node_name("n3")).unwrap();
    assert!((secs(30)..secs(32)).contains(&standing.node_mark_in.unwrap()));
    assert!(standing.summary.starts_with("Only its replicas are marked"));
    cluster.run(secs(29));
    assert!(may_mark_pods(&cluster) && cluster.writes.is_empty());
    cluster.run(secs(4));
    assert_eq!(cluster.marks("n3"), [Verdict::Unreachable]);
    let explanation = cluster.judge.explain(&node_name("n3")).unwrap();
    assert_eq!(explanation.standing.node_mark_in, None);
    assert_eq!((pod_marks(&cluster), explanation.episodes.len()), (1, 1));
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
        assert_eq!((pod_marks(&cluster), cluster.writes.len()), (2, 0));
    }
}

#[test]
fn a_heartbeat_without_peers_counts_as_a_reverted_mark() {
    let mut cluster = FakeCluster::unaskable(12, &["a", "b", "c"], Profile::Default);
    cluster.set_policy("n3", Some(delayed(Mode::Enforce)));
    cluster.host("n3").side = 1;
    cluster.host("n3").reaches_api = false;
    cluster.run(secs(15));
    assert!(may_mark_pods(&cluster));
    cluster.host("n3").reaches_api = true;
    cluster.run(secs(20));
    assert!(!may_mark_pods(&cluster));
    assert_eq!(cluster.verdict("n3"), Verdict::MeshCutOff);
    cluster.run(secs(60));
    assert_eq!(cluster.judge.stats().taken_back, 1);
    assert_eq!((pod_marks(&cluster), cluster.writes.len()), (1, 0));
}

#[test]
fn a_second_outage_gets_a_new_mark_and_a_whole_delay() {
    let mut cluster = after_a_crash(Mode::Enforce);
    cluster.host("n3").power = true;
    cluster.run(secs(15));
    let explanation = cluster.judge.explain(&node_name("n3")).unwrap();
    assert_eq!(explanation.episodes.len(), 1, "it counts for flap damping");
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
    assert!(cluster.marked_after("n3", failed_at).unwrap() >= secs(40));
}

#[test]
fn a_new_policy_applies_during_the_delay() {
    let mut cluster = after_a_crash(Mode::Observe);
    cluster.set_policy("n3", Some(delayed(Mode::Enforce)));
    cluster.run(secs(3));
    assert_eq!((pod_marks(&cluster), cluster.writes.len()), (2, 0));
    cluster.set_policy("n3", None);
    cluster.run(secs(3));
    assert_eq!(cluster.marks("n3"), [Verdict::Unreachable]);
}

#[test]
fn marked_pods_count_towards_a_pool_limit() {
    let mut cluster = FakeCluster::of(40, &["a", "b", "c"], Profile::Default);
    for name in ["n3", "n4"] {
        let policy = delayed(Mode::Enforce).in_pool("db", Limit::Count(1), Mode::Enforce);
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
        let mut policy = delayed(Mode::Enforce);
        policy.node_mark_delay = secs(configured);
        cluster.set_policy("n3", Some(policy));
        cluster.set_waiting_pods(a_database_on_n3());
        let failed_at = cluster.now;
        cluster.kill("n3");
        cluster.kill("n4");
        cluster.run(secs(10));
        assert_eq!(cluster.marks("n4"), [Verdict::Unreachable]);
        assert!(may_mark_pods(&cluster) && pod_marks(&cluster) == 1);
        let summary = cluster.judge.standing(&node_name("n3")).unwrap().summary;
        let names_the_pod = summary.contains("the pod db/pg-1 waits");
        assert_eq!(names_the_pod, configured < 40, "{summary}");
        cluster.run(secs(40));
        let marked = cluster.marked_after("n3", failed_at).unwrap();
        assert!((secs(expected)..secs(expected + 3)).contains(&marked));
    }
}

#[test]
fn a_new_leader_keeps_the_delay_of_a_waiting_pod() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.set_waiting_pods(a_database_on_n3());
    cluster.feed(Input::Leadership(false));
    let failed_at = cluster.now;
    cluster.kill("n3");
    cluster.run(secs(20));
    cluster.feed(Input::Leadership(true));
    cluster.run(secs(30));
    let marked = cluster.marked_after("n3", failed_at).unwrap();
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
    assert!(cluster.writes.is_empty());
    let observed = after_a_crash(Mode::Observe);
    assert_eq!(observed.judge.delayed_nodes().count(), 0);
}

#[test]
fn proof_does_not_overrule_a_pause() {
    let mut cluster = after_a_crash(Mode::Enforce);
    cluster.feed(Input::Paused(true));
    assert!(prove_off(&mut cluster, 0));
    cluster.run(secs(5));
    assert!(cluster.writes.is_empty());
    cluster.feed(Input::Paused(false));
    cluster.run(secs(5));
    assert_eq!(cluster.marks("n3"), [Verdict::Unreachable]);
}
