//! Policies: a profile for each pool, changes during a case, and the limit on marked nodes.

use super::village::{Village, secs};
use crate::{Input, Limit, Mode, Percent, Policy, Profile, Rule, Verdict};

fn enforce(profile: Profile) -> Policy {
    Policy::new(Mode::Enforce, profile)
}

/// Forty nodes. The first ten are a pool with this limit, and the next ten are another pool.
fn with_limit(limit: Limit) -> Village {
    let mut village = Village::of(40, &["a", "b", "c"], Profile::Default);
    for index in 0..20 {
        let pool = if index < 10 { "db" } else { "web" };
        let policy = enforce(Profile::Default).in_pool(pool, limit);
        village.set_policy(&format!("n{index}"), Some(policy));
    }
    village
}

#[test]
fn each_node_is_judged_with_the_profile_of_its_pool() {
    let mut village = Village::of(30, &["a", "b", "c"], Profile::Default);
    village.set_policy("n10", Some(enforce(Profile::Fast)));
    village.set_policy("n11", Some(enforce(Profile::Cautious)));
    let died = village.now;
    village.each(10..13, |host| host.power = false);
    village.run(secs(20));
    let took = |name| village.written_after(name, died).unwrap();
    assert!(took("n10") < secs(4), "fast: {:?}", took("n10"));
    assert!(took("n11") >= secs(15), "cautious: {:?}", took("n11"));
    assert!((secs(4)..secs(8)).contains(&took("n12")), "default");
}

#[test]
fn a_new_leader_waits_one_detection_of_each_nodes_profile() {
    let mut village = Village::of(30, &["a", "b", "c"], Profile::Fast);
    village.set_policy("n11", Some(enforce(Profile::Cautious)));
    village.feed(Input::Leadership(false));
    village.each(10..12, |host| host.power = false);
    village.run(secs(20));
    let elected = village.now;
    village.feed(Input::Leadership(true));
    village.run(secs(30));
    let took = |name| village.written_after(name, elected).unwrap();
    assert!(took("n10") < Profile::Default.detection());
    assert!(took("n11") >= Profile::Cautious.detection());
}

#[test]
fn an_open_case_continues_under_a_new_profile() {
    let mut village = Village::of(12, &["a", "b", "c"], Profile::Default);
    village.kill("n3");
    village.run(secs(3));
    village.set_policy("n3", Some(enforce(Profile::Cautious)));
    village.run(secs(7));
    assert_eq!(village.writes, []);
    village.set_policy("n3", None);
    village.run(secs(2));
    assert_eq!(village.written("n3"), [Verdict::Unreachable]);
}

#[test]
fn only_a_changed_policy_withdraws_a_queued_decision() {
    let mut village = Village::of(12, &["a", "b", "c"], Profile::Default);
    village.writer_takes = secs(3);
    village.set_policy("n3", Some(enforce(Profile::Default)));
    village.kill("n3");
    village.run_until(secs(10), |village| !village.decisions.is_empty());
    village.set_policy("n3", Some(enforce(Profile::Default)));
    assert_eq!(village.verdict("n3"), Verdict::Unreachable);
    village.set_policy("n3", Some(Policy::new(Mode::Observe, Profile::Default)));
    let withdrawn = (Verdict::Withheld, Rule::Overtaken);
    assert_eq!(village.said("n3").last(), Some(&withdrawn));
    village.run(secs(20));
    assert_eq!(village.verdict("n3"), Verdict::Unreachable);
    assert_eq!(village.writes, []);
}

#[test]
fn a_node_that_was_only_reported_is_marked_once_its_pool_enforces() {
    let mut village = Village::of(12, &["a", "b", "c"], Profile::Default);
    village.set_policy("n3", Some(Policy::new(Mode::Observe, Profile::Default)));
    village.kill("n3");
    village.run(secs(120));
    assert_eq!(village.writes, []);
    village.set_policy("n3", Some(enforce(Profile::Default)));
    village.run(secs(10));
    assert_eq!(village.written("n3"), [Verdict::Unreachable]);
}

#[test]
fn a_recreated_node_does_not_inherit_the_policy() {
    let mut village = Village::of(12, &["a", "b", "c"], Profile::Default);
    let (old, policy) = (village.node_ref("n3"), enforce(Profile::Fast));
    village.set_policy("n3", Some(policy.clone()));
    assert_eq!(village.judge.policy(&old), Some(&policy));
    village.host("n3").uid += 100;
    village.show("n3");
    village.judge.set_policy(village.now, &old, Some(policy));
    assert_eq!(village.judge.policy(&village.node_ref("n3")), None);
}

#[test]
fn a_pool_limit_suppresses_marks_until_heartbeats_stop() {
    let percent = |share| Limit::Percent(Percent::new(share).unwrap());
    for (limit, allowed) in [(Limit::Count(1), 1), (percent(10), 1), (percent(11), 2)] {
        let mut village = with_limit(limit);
        village.each([0, 1, 2, 13], |host| host.power = false);
        village.run(secs(15));
        assert_eq!(village.written("n13").len(), 1, "another pool");
        assert_eq!(village.writes.len(), allowed + 1, "{limit:?}");
        assert!(village.brakes().share);
        village.run(secs(20));
        assert_eq!(village.writes.len(), 4, "{limit:?}");
        assert!(!village.brakes().share);
    }
}

#[test]
fn a_node_that_recovers_frees_its_place_in_the_limit() {
    let mut village = with_limit(Limit::Count(1));
    village.kill("n0");
    village.run(secs(10));
    village.kill("n1");
    village.run(secs(10));
    assert_eq!(village.said("n1"), [(Verdict::Withheld, Rule::BrakeShare)]);
    village.host("n0").power = true;
    village.kubelet_writes("n0", crate::ReadyStatus::True);
    village.run(secs(3));
    assert_eq!(village.written("n1"), [Verdict::Unreachable]);
}

#[test]
fn without_leases_a_dead_node_above_the_limit_is_still_marked() {
    let mut village = with_limit(Limit::Count(0));
    village.each(0..40, |host| host.lease = None);
    village.kill("n1");
    village.run(secs(60));
    assert_eq!(village.said("n1"), [(Verdict::Withheld, Rule::BrakeShare)]);
    village.run_until(secs(900), |village| !village.writes.is_empty());
    assert_eq!(village.written("n1"), [Verdict::Unreachable]);
}
