//! Which marks use up a pool's limit.

use super::*;
use crate::tests::{node, queued};
use crate::{Limit, Policy, Profile, Verdict};

#[test]
fn a_mark_uses_up_the_limit_unless_it_is_only_observed_in_an_enforced_pool() {
    use Mode::{Enforce, Observe};
    for (marked_mode, pool_mode, is_full) in [
        (Enforce, Enforce, true),
        (Enforce, Observe, true),
        (Observe, Observe, true),
        (Observe, Enforce, false),
    ] {
        let member = |number, mode| {
            let policy = Policy::new(mode, Profile::Default);
            let policy = policy.in_pool("pool", Limit::Count(1), pool_mode);
            let mut member = node(number);
            member.policy = Some(Box::new(policy));
            member
        };
        let (mut pools, mut nodes) = (Pools::default(), Nodes::default());
        let marked = nodes.insert(member(1, marked_mode));
        let next = nodes.insert(member(2, pool_mode));
        nodes[marked].marks.decide(queued(Verdict::Unreachable));
        nodes[next].pools().for_each(|pool| pools.register(pool));
        pools.recount(&nodes);
        let exceeds = pools.would_exceed_limit(&nodes[next]);
        assert_eq!(exceeds, is_full, "{marked_mode} in {pool_mode}");
    }
}
