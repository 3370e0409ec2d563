//! Policies: a profile for each pool, changes during a suspicion, and the limit on marked nodes.

use swimlet_judge::{Input, Limit, Mode, Percent, Policy, Profile, Rule, Step, Verdict};

use super::fake_cluster::Mark::Replicas;
use super::fake_cluster::{FakeCluster, both_steps, secs};

fn enforce(profile: Profile) -> Policy {
    Policy::new(Mode::Enforce, profile)
}

/// Forty nodes. The first ten are a pool with this limit, and the next ten are another pool.
fn with_limit(limit: Limit) -> FakeCluster {
    let mut cluster = FakeCluster::of(40, &["a", "b", "c"], Profile::Default);
    for index in 0..20 {
        let pool = if index < 10 { "db" } else { "web" };
        let policy = enforce(Profile::Default).in_pool(pool, limit, Mode::Enforce);
        cluster.set_policy(&format!("n{index}"), Some(policy));
    }
    cluster
}

#[test]
fn a_new_leader_waits_one_detection_of_each_nodes_profile() {
    let mut cluster = FakeCluster::of(30, &["a", "b", "c"], Profile::Default);
    cluster.set_policy("n11", Some(enforce(Profile::Cautious)));
    cluster.feed(Input::Leadership(false));
    cluster.update_hosts(10..12, |host| host.power = false);
    cluster.run(secs(20));
    let elected = cluster.now;
    cluster.feed(Input::Leadership(true));
    cluster.run(secs(30));
    let took = |name| cluster.marked_after(name, elected).unwrap();
    let wait = |profile: Profile| profile.timing(Step::Replicas).settling;
    assert!(took("n10") <= wait(Profile::Default) + secs(2));
    assert!(took("n11") >= wait(Profile::Cautious));
}

#[test]
fn an_open_suspicion_continues_under_a_new_profile() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.kill("n3");
    cluster.run(secs(2));
    cluster.set_policy("n3", Some(enforce(Profile::Cautious)));
    cluster.run(secs(8));
    assert_eq!(cluster.decided_marks, []);
    cluster.set_policy("n3", None);
    cluster.run(secs(2));
    assert_eq!(cluster.marks("n3"), [Replicas(Verdict::Unreachable)]);
}

#[test]
fn only_a_changed_policy_withdraws_a_queued_decision() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.writer_latency = secs(3);
    cluster.set_policy("n3", Some(enforce(Profile::Default)));
    cluster.kill("n3");
    cluster.run_until(secs(10), |cluster| !cluster.decisions.is_empty());
    cluster.set_policy("n3", Some(enforce(Profile::Default)));
    assert_eq!(cluster.verdict("n3"), Verdict::Unreachable);
    cluster.set_policy("n3", Some(Policy::new(Mode::Observe, Profile::Default)));
    let withdrawn = (Verdict::Withheld, Rule::Overtaken);
    assert_eq!(cluster.verdicts("n3").last(), Some(&withdrawn));
    cluster.run(secs(20));
    assert_eq!(cluster.verdict("n3"), Verdict::Unreachable);
    assert_eq!(cluster.writes, []);
}

#[test]
fn a_recreated_node_does_not_inherit_the_policy() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    let (old, policy) = (cluster.node_ref("n3"), enforce(Profile::Fast));
    cluster.set_policy("n3", Some(policy.clone()));
    assert_eq!(cluster.judge.policy(&old), Some(&policy));
    cluster.host("n3").uid += 100;
    cluster.send_node("n3");
    cluster.judge.handle(
        cluster.now,
        Input::Policy {
            node: old.clone(),
            policy: Some(policy),
        },
    );
    assert_eq!(cluster.judge.policy(&cluster.node_ref("n3")), None);
}

#[test]
fn a_pool_limit_suppresses_marks_until_heartbeats_stop() {
    let percent = |share| Limit::Percent(Percent::new(share).unwrap());
    for (limit, allowed) in [(Limit::Count(1), 1), (percent(10), 1), (percent(11), 2)] {
        let mut cluster = with_limit(limit);
        cluster.update_hosts([0, 1, 2, 13], |host| host.power = false);
        cluster.run(secs(15));
        assert_eq!(cluster.marks("n13").len(), 1, "another pool");
        assert_eq!(cluster.writes.len(), allowed + 1, "{limit:?}");
        assert!(cluster.breakers().pool_limit);
        cluster.run(secs(20));
        assert_eq!(cluster.writes.len(), 4, "{limit:?}");
        assert!(!cluster.breakers().pool_limit);
    }
}

/// Forty nodes. The first twenty are an enforced pool with this limit. The first ten are also in a
/// pool with the mode `inner` and a limit of five.
fn overlapping(limit: Limit, inner: Mode) -> FakeCluster {
    let mut cluster = FakeCluster::of(40, &["a", "b", "c"], Profile::Default);
    for index in 0..20 {
        let policy = match index {
            0..10 => Policy::new(inner, Profile::Default).in_pool("inner", Limit::Count(5), inner),
            _ => enforce(Profile::Default),
        };
        let policy = policy.in_pool("outer", limit, Mode::Enforce);
        cluster.set_policy(&format!("n{index}"), Some(policy));
    }
    cluster
}

#[test]
fn a_node_counts_towards_the_size_and_the_limit_of_each_of_its_pools() {
    let tenth = Limit::Percent(Percent::new(10).unwrap());
    for dead in [[0, 1, 2], [0, 1, 13], [0, 12, 13], [11, 12, 13]] {
        let mut cluster = overlapping(tenth, Mode::Enforce);
        cluster.update_hosts(dead, |host| host.power = false);
        cluster.run(secs(15));
        assert_eq!(cluster.writes.len(), 2, "{dead:?}");
    }
}

#[test]
fn an_observed_node_does_not_use_up_the_limit_of_an_enforced_pool() {
    let mut cluster = overlapping(Limit::Count(1), Mode::Observe);
    cluster.kill("n0");
    cluster.run(secs(10));
    assert_eq!(cluster.verdict("n0"), Verdict::Unreachable);
    cluster.kill("n13");
    cluster.run(secs(10));
    assert_eq!(cluster.marks("n13"), [Replicas(Verdict::Unreachable)]);
}

#[test]
fn a_node_that_recovers_frees_its_place_in_the_limit() {
    let mut cluster = with_limit(Limit::Count(1));
    cluster.kill("n0");
    cluster.run(secs(10));
    cluster.kill("n1");
    cluster.run(secs(10));
    assert_eq!(
        cluster.verdicts("n1"),
        [(Verdict::Withheld, Rule::PoolLimit)]
    );
    cluster.host("n0").power = true;
    cluster.report_status("n0", swimlet_judge::ReadyStatus::True);
    cluster.run(secs(3));
    assert_eq!(cluster.marks("n1"), [Replicas(Verdict::Unreachable)]);
}

#[test]
fn without_leases_a_dead_node_above_the_limit_is_still_marked() {
    let mut cluster = with_limit(Limit::Count(0));
    cluster.remove_pods();
    cluster.update_hosts(0..40, |host| host.lease = None);
    cluster.kill("n1");
    cluster.run(secs(60));
    assert_eq!(
        cluster.verdicts("n1"),
        [(Verdict::Withheld, Rule::PoolLimit)]
    );
    cluster.await_node_mark("n1", secs(900));
    assert_eq!(cluster.marks("n1"), both_steps(Verdict::Unreachable));
}
