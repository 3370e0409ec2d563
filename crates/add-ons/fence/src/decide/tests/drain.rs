//! Tests that the conditions of `kubectl drain` protect the machine, and do not keep its pods down.

use super::*;

fn drained(fence: &Fence, facts: &Facts) -> Action {
    let mut facts = facts.clone();
    facts.circumstances.has_drain_condition = true;
    decide(Some(fence), &facts)
}

#[test]
fn a_machine_that_is_proven_off_is_released() {
    let mut facts = facts(&[Power::Off]);
    let mut fence = fence(Phase::Pending, Reason::Maintenance);
    while let Action::Save(next) = drained(&fence, &facts) {
        fence = next;
    }
    assert_eq!(drained(&fence, &facts), Action::Taint);
    facts.node.taint.ours = true;
    assert_eq!(drained(&fence, &facts), Action::ReleasePods);
}

#[test]
fn no_power_is_switched_and_no_node_is_deleted() {
    let is_blocked = |phase, reason, facts: &Facts, otherwise| {
        assert_eq!(decide(Some(&fence(phase, reason)), facts), otherwise);
        let blocked = Action::Save(fence(phase, Reason::Maintenance));
        assert_eq!(drained(&fence(phase, reason), facts), blocked);
    };
    let on = facts(&[Power::On]);
    let admit = Action::Save(fence(Phase::Admitted, Reason::Admitted));
    is_blocked(Phase::Pending, Reason::NotConfirmed, &on, admit);
    let cut = Action::PowerOff("m0".into());
    is_blocked(Phase::PoweringOff, Reason::PoweringOff, &on, cut);

    let mut off = facts(&[Power::Off]);
    (off.node.taint.ours, off.node.has_pods) = (true, false);
    (off.deletion.after_s, off.deletion.permitted) = (Some(0), true);
    let delete = Action::ReserveDeletion;
    is_blocked(Phase::Released, Reason::DeletingNode, &off, delete);
    off.policy.as_mut().unwrap().power_on = PowerOn::Always;
    let start = Action::PowerOn("m0".into());
    is_blocked(Phase::Released, Reason::AwaitingReturn, &off, start);
}
