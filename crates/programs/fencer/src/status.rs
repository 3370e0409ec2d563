//! Stores a [`Fence`] in its `NodeFence`, and reports each change as an Event.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{DeleteParams, PostParams, Preconditions};
use kube::runtime::events::{Event, EventType};
use kube::{Api, Resource, ResourceExt};
use swimlet_fence::{Fence, Phase, Reason, Record, Repair};
use swimlet_kube_io::{Fault, timed};
use swimlet_policy::{self as api, Condition, NodeFence, NodeFenceSpec, NodeFenceStatus};

use crate::observed::Observed;
use crate::{CALL_TIMEOUT, Context};

/// An Event's note may have 1,024 bytes.
const NOTE_BYTES_MAX: usize = 1000;
/// The length of `remainingPods` that the CRD allows.
const REMAINING_PODS_MAX: usize = 64;
const STALLED: &str = "Stalled";

const PHASES: [(Phase, api::Phase); 8] = [
    (Phase::Pending, api::Phase::Pending),
    (Phase::Admitted, api::Phase::Admitted),
    (Phase::PoweringOff, api::Phase::PoweringOff),
    (Phase::Releasing, api::Phase::Releasing),
    (Phase::Released, api::Phase::Released),
    (Phase::Returning, api::Phase::Returning),
    (Phase::Completed, api::Phase::Completed),
    (Phase::Aborted, api::Phase::Aborted),
];

/// Returns the stored state; `None` if the object has no status yet.
pub(crate) fn fence(node_fence: &NodeFence) -> Option<Fence> {
    let status = node_fence.status.as_ref()?;
    Some(Fence {
        phase: PHASES.iter().find(|(_, stored)| *stored == status.phase)?.0,
        // A later release may have written a reason that this one does not know.
        reason: Reason::parse(&status.reason).unwrap_or(Reason::NotConfirmed),
        episode: status.episode,
        heartbeat: status.heartbeat.clone(),
        boot_id: status.boot_id.clone(),
        policy: status.policy.clone(),
        method: status.method.clone(),
        power_off_time: status
            .power_off_time
            .as_ref()
            .map(|time| time.0.as_second()),
        start_times: status
            .start_times
            .iter()
            .map(|time| time.0.as_second())
            .collect(),
        repair: status.repair.as_ref().map(|repair| Repair {
            condition: repair.condition.clone(),
            silent_time: repair.silent_time.as_ref().map(|time| time.0.as_second()),
        }),
        last_repair_time: (status.last_repair_time.as_ref()).map(|time| time.0.as_second()),
    })
}

/// Returns what was stored beside the fence's state.
pub(crate) fn record(node_fence: &NodeFence) -> Record {
    let mut record = Record::default();
    if let Some(status) = &node_fence.status {
        record.planned = status.planned;
        record.repaired_onsets.clone_from(&status.repaired_onsets);
    }
    record
}

/// Returns whether the stored reason, after the time in its phase, stalls the fence now.
fn is_stalled_now(status: &NodeFenceStatus) -> bool {
    let since = status.phase_time.as_ref();
    let in_phase =
        since.and_then(|since| Duration::try_from(Timestamp::now().duration_since(since.0)).ok());
    Reason::parse(&status.reason)
        .is_some_and(|reason| reason.is_stalled_after(in_phase.unwrap_or_default()))
}

fn has_stalled_condition(status: &NodeFenceStatus) -> bool {
    let mut conditions = status.conditions.iter();
    conditions.any(|condition| condition.type_ == STALLED && condition.status == true.into())
}

/// Returns whether the fence is unlikely to continue without an operator.
pub(crate) fn is_stalled(node_fence: &NodeFence) -> bool {
    node_fence.status.as_ref().is_some_and(is_stalled_now)
}

/// Returns whether the status must be stored again, although its phase and reason are the same.
pub(crate) fn is_outdated(node_fence: &NodeFence, message: &str) -> bool {
    let status = node_fence.status.as_ref();
    status.is_some_and(|status| {
        status.message != message || has_stalled_condition(status) != is_stalled_now(status)
    })
}

/// Writes the fence into the status, with the time of its phase and its conditions.
fn update(status: &mut NodeFenceStatus, fence: &Fence, message: &str) {
    let now = Time(Timestamp::now());
    let time = |second| Time(Timestamp::from_second(second).unwrap_or_default());
    let phase = PHASES.iter().find(|(phase, _)| *phase == fence.phase);
    let phase = phase.map(|(_, stored)| *stored).unwrap_or_default();
    if status.phase != phase || status.phase_time.is_none() {
        status.phase_time = Some(now.clone());
    }
    status.phase = phase;
    status.reason = fence.reason.as_str().to_owned();
    status.message = message.to_owned();
    status.episode = fence.episode;
    status.heartbeat.clone_from(&fence.heartbeat);
    status.boot_id.clone_from(&fence.boot_id);
    status.policy.clone_from(&fence.policy);
    status.method.clone_from(&fence.method);
    status.power_off_time = fence.power_off_time.map(time);
    status.start_times = fence.start_times.iter().copied().map(time).collect();
    status.repair = fence.repair.as_ref().map(|repair| {
        let mut stored = api::RepairStatus::default();
        stored.condition.clone_from(&repair.condition);
        stored.silent_time = repair.silent_time.map(time);
        stored
    });
    status.last_repair_time = fence.last_repair_time.map(time);
    let released = matches!(fence.phase, Phase::Released | Phase::Returning);
    for (type_, applies) in [("Released", released), (STALLED, is_stalled_now(status))] {
        Condition::new(type_, applies, &status.reason, message, now.clone())
            .set_in(&mut status.conditions);
    }
}

/// Stores the state, and records an Event if it has changed. Creates the `NodeFence` if needed, and
/// fails with a conflict if that has changed since it was read.
pub(crate) async fn save(
    context: &Context,
    observed: &Observed,
    fence: &Fence,
    message: &str,
) -> Result<(), Fault> {
    let (fences, params) = (Api::all(context.client.clone()), PostParams::default());
    let (node, name) = (&observed.node, observed.node.name_any());
    let mut node_fence = match &observed.node_fence {
        Some(node_fence) => node_fence.clone(),
        None => {
            let mut new = NodeFence::new(&name, NodeFenceSpec::new(node.uid().unwrap_or_default()));
            // The garbage collector deletes the fence with its Node.
            new.owner_references_mut().extend(node.owner_ref(&()));
            timed(CALL_TIMEOUT, fences.create(&params, &new)).await?
        }
    };
    let status = node_fence.status.get_or_insert_default();
    let summary = |status: &NodeFenceStatus| {
        (
            status.phase,
            status.reason.clone(),
            has_stalled_condition(status),
        )
    };
    let before = summary(status);
    update(status, fence, message);
    let record = observed.record_for(fence);
    (status.planned, status.repaired_onsets) = (record.planned, record.repaired_onsets);
    let remaining = observed
        .remaining_pods(fence)
        .iter()
        .take(REMAINING_PODS_MAX);
    status.remaining_pods = remaining.cloned().collect();
    let (changed, stalled) = (summary(status) != before, has_stalled_condition(status));
    timed(
        CALL_TIMEOUT,
        fences.replace_status(&name, &params, &node_fence),
    )
    .await?;
    if changed {
        log_and_record_event(context, node, fence, stalled, message).await;
    }
    Ok(())
}

/// Deletes the fence of an earlier Node of the same name.
pub(crate) async fn delete(context: &Context, node_fence: &NodeFence) -> Result<(), Fault> {
    let fences = Api::<NodeFence>::all(context.client.clone());
    let same_uid = Preconditions {
        uid: node_fence.uid(),
        resource_version: None,
    };
    let params = DeleteParams::default().preconditions(same_uid);
    timed(CALL_TIMEOUT, fences.delete(&node_fence.name_any(), &params))
        .await
        .map(drop)
}

/// Logs a new phase, reason or stall, and records it as an Event on the Node.
async fn log_and_record_event(
    context: &Context,
    node: &Node,
    fence: &Fence,
    stalled: bool,
    message: &str,
) {
    let (phase, reason) = (fence.phase.as_str(), fence.reason.as_str());
    tracing::info!(
        node = node.name_any(),
        phase,
        reason,
        method = fence.method,
        "{message}"
    );
    let note = format!("{reason}: {message}");
    let event = Event {
        type_: if stalled {
            EventType::Warning
        } else {
            EventType::Normal
        },
        reason: format!("Fence{phase}"),
        note: Some(note[..note.floor_char_boundary(NOTE_BYTES_MAX)].to_owned()),
        // The recorder merges Events that differ only in their note.
        action: reason.to_owned(),
        secondary: None,
    };
    if let Err(fault) = timed(
        CALL_TIMEOUT,
        context.events.publish(&event, &node.object_ref(&())),
    )
    .await
    {
        tracing::warn!(node = node.name_any(), "cannot record an Event: {fault}");
    }
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;

    #[test]
    fn a_repair_round_trips_and_a_status_of_an_earlier_release_has_none() {
        let older = serde_json::json!({"metadata": {}, "spec": {"nodeUID": "uid"}, "status": {
            "phase": "PoweringOff", "reason": "PoweringOff", "message": "",
            "episode": 1, "heartbeat": "h", "bootID": "b",
        }});
        let mut node_fence: NodeFence = serde_json::from_value(older).unwrap();
        let mut state = fence(&node_fence).unwrap();
        assert_eq!((&state.repair, state.last_repair_time), (&None, None));
        state.last_repair_time = Some(1);
        state.repair = Some(Repair {
            condition: "Ready=False".to_owned(),
            silent_time: Some(2),
        });
        update(node_fence.status.as_mut().unwrap(), &state, "m");
        assert_eq!(fence(&node_fence), Some(state));
    }

    #[test]
    fn a_long_wait_is_stored_again_as_stalled() {
        let mut node_fence = NodeFence::new("n", NodeFenceSpec::new("uid".to_owned()));
        let status = node_fence.status.get_or_insert_default();
        status.reason = "NotConfirmed".to_owned();
        let waiting = fence(&node_fence).unwrap();
        update(node_fence.status.as_mut().unwrap(), &waiting, "m");
        assert!(!is_stalled(&node_fence) && !is_outdated(&node_fence, "m"));

        let since = Time(Timestamp::now() - SignedDuration::from_mins(3));
        node_fence.status.as_mut().unwrap().phase_time = Some(since);
        assert!(is_stalled(&node_fence) && is_outdated(&node_fence, "m"));
        update(node_fence.status.as_mut().unwrap(), &waiting, "m");
        assert!(has_stalled_condition(node_fence.status.as_ref().unwrap()));
        assert!(!is_outdated(&node_fence, "m"));
    }
}
