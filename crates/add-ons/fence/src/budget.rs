//! The limits that fences share: the pool's budget and cool-down, and the control plane.
//!
//! The API server has no transaction across objects. So a fence first stores the phase `Admitted`,
//! then reads the other fences, and acts only if there is room for it beside all other admitted
//! ones. Of two fences that race, at least one sees the other. The limits therefore do not depend
//! on the leader election.

use crate::{Facts, Fence, Other, Phase, Policy, Reason};

/// Checks the limits against the acting fences, and the admitted ones that `counts_admitted` accepts.
pub(crate) fn check(
    facts: &Facts,
    policy: &Policy,
    counts_admitted: impl Fn(&Other) -> bool,
) -> Result<(), Reason> {
    let admitted = |other: &Other| other.phase == Phase::Admitted && counts_admitted(other);
    let uses_budget = |other: &&Other| other.phase.is_acting() || admitted(other);
    let pool = facts.others.iter().filter(|other| other.same_pool);
    if pool.filter(uses_budget).count() >= policy.max_fenced {
        return Err(Reason::BudgetExhausted);
    }
    let mut in_any_pool = facts.others.iter().filter(uses_budget);
    if facts.node.control_plane && in_any_pool.any(|other| other.control_plane) {
        return Err(Reason::ControlPlaneBusy);
    }
    Ok(())
}

/// Checks the cool-down against the same fences as [`check`].
pub(crate) fn check_cooldown(
    fence: &Fence,
    facts: &Facts,
    policy: &Policy,
    counts_admitted: impl Fn(&Other) -> bool,
) -> Result<(), Reason> {
    let admitted = |other: &Other| other.phase == Phase::Admitted && counts_admitted(other);
    let pool = || facts.others.iter().filter(|other| other.same_pool);
    let starts = pool().filter_map(|other| other.last_start);
    // A Node's fence is deleted with it. That fence started at least `after_s` before the deletion.
    let deleted_fence_start =
        (facts.deletion.last).map(|deletion| deletion.time - facts.deletion.after_s.unwrap_or(0));
    let own_start = fence.start_times.last().copied();
    let last_start = starts.chain(own_start).chain(deleted_fence_start).max();
    let is_recent = last_start.is_some_and(|start| facts.now - start < policy.cooldown_s);
    if policy.cooldown_s > 0 && (is_recent || pool().any(admitted)) {
        return Err(Reason::CoolingDown);
    }
    Ok(())
}
