//! The limits that fences share: the pool's budget and cool-down, and the control plane.
//!
//! The API server has no transaction across objects. So a fence first stores the phase `Admitted`,
//! then reads the other fences, and acts only if there is room for it beside all other admitted
//! ones. Of two fences that race, at least one sees the other. The limits therefore do not depend
//! on the leader election.

use crate::{Facts, Fence, Other, Phase, Policy, Reason};

/// Checks the limits against the acting fences, and those admitted ones that `counts` accepts.
pub(crate) fn check(
    facts: &Facts,
    policy: &Policy,
    counts: impl Fn(&Other) -> bool,
) -> Result<(), Reason> {
    let admitted = |other: &Other| other.phase == Phase::Admitted && counts(other);
    let has_place = |other: &&Other| other.phase.is_acting() || admitted(other);
    let pool = facts.others.iter().filter(|other| other.same_pool);
    if pool.filter(has_place).count() >= policy.max_fenced {
        return Err(Reason::BudgetExhausted);
    }
    let mut everywhere = facts.others.iter().filter(has_place);
    if facts.node.control_plane && everywhere.any(|other| other.control_plane) {
        return Err(Reason::ControlPlaneBusy);
    }
    Ok(())
}

/// Checks the cool-down against the same fences as [`check`].
pub(crate) fn check_cooldown(
    fence: &Fence,
    facts: &Facts,
    policy: &Policy,
    counts: impl Fn(&Other) -> bool,
) -> Result<(), Reason> {
    let admitted = |other: &Other| other.phase == Phase::Admitted && counts(other);
    let pool = || facts.others.iter().filter(|other| other.same_pool);
    let starts = pool().filter_map(|other| other.last_start);
    // A deleted Node takes its fence along, which started before the wait for the deletion.
    let deleted = (facts.deletion.last).map(|it| it.time - facts.deletion.after_s.unwrap_or(0));
    let own = fence.start_times.last().copied();
    let last_start = starts.chain(own).chain(deleted).max();
    let recent = last_start.is_some_and(|start| facts.now - start < policy.cooldown_s);
    if policy.cooldown_s > 0 && (recent || pool().any(admitted)) {
        return Err(Reason::CoolingDown);
    }
    Ok(())
}
