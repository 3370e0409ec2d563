use super::*;
use crate::fixtures::{decision, fresh, ready};

fn after(change: impl FnOnce(&mut NodeSeen)) -> Option<WriteOutcome> {
    let mut seen = fresh();
    change(&mut seen);
    overtaken(&seen, &decision())
}

fn with_ready(change: impl FnOnce(&mut ReadyCondition)) -> Option<WriteOutcome> {
    after(|seen| change(seen.ready.as_mut().unwrap()))
}

#[test]
fn changes_that_are_no_heartbeat_leave_the_decision_valid() {
    assert_eq!(after(|_| {}), None);
    assert_eq!(with_ready(|ready| ready.reason = "Other".to_owned()), None);
    assert_eq!(after(|seen| seen.kubelet_port = 1), None);
}

/// Scenario 22, and KEP-6371's third rule for external detectors: never overwrite a newer Ready
/// condition.
#[test]
fn a_changed_missing_or_unknown_ready_condition_supersedes_the_decision() {
    let superseded = Some(WriteOutcome::Superseded);
    assert_eq!(with_ready(|ready| ready.heartbeat = Some(2)), superseded);
    assert_eq!(with_ready(|ready| ready.heartbeat = Some(0)), superseded);
    // The node was briefly not Ready, within the heartbeat's resolution of one second.
    assert_eq!(with_ready(|ready| ready.transition = Some(2)), superseded);
    for status in [ReadyStatus::False, ReadyStatus::Unknown] {
        assert_eq!(with_ready(|ready| ready.status = status), superseded);
    }
    assert_eq!(after(|seen| seen.ready = None), superseded, "startup grace");
    let mut unready = decision();
    unready.evidence.ready = None;
    assert_eq!(overtaken(&fresh(), &unready), superseded);
    let mut unknown = decision();
    unknown.evidence.ready = Some(ready(ReadyStatus::Unknown));
    let mut seen = fresh();
    seen.ready = Some(ready(ReadyStatus::Unknown));
    assert_eq!(
        overtaken(&seen, &unknown),
        superseded,
        "another writer marked it first"
    );
}

#[test]
fn a_hold_or_an_agentless_label_supersedes_the_decision() {
    let superseded = Some(WriteOutcome::Superseded);
    assert_eq!(after(|seen| seen.hold = true), superseded);
    assert_eq!(after(|seen| seen.agentless = true), superseded);
}

/// Most nodes that rely on the heartbeat fallback have no agent.
#[test]
fn an_agentless_node_may_be_marked_for_missing_heartbeats() {
    let mut seen = fresh();
    seen.agentless = true;
    let mut expired = decision();
    expired.verdict = Verdict::HeartbeatSilent;
    assert_eq!(overtaken(&seen, &expired), None);
}
