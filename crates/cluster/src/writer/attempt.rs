//! The API calls, logs and Events of one write attempt. [`super::machine`] makes the decisions.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{Patch, PatchParams};
use serde_json::json;
use swimlet_verdict::{NodeRef, NodeSeen, WriteOutcome};

use super::machine::{self, End, Now, Step, Stored};
use super::schedule::Begun;
use super::{CALL_TIMEOUT, WriterContext};
use crate::FIELD_MANAGER;
use crate::clock::Clock;
use crate::events::Note;
use crate::fallen::Fallen;
use crate::fault::{self, Fault};
use crate::leases;
use crate::node::{NodeView, micros};
use crate::roster::Roster;

/// Runs one attempt to its end.
///
/// `Ok(Failed)` means that this aggregator may not write now; a fault means that a call failed.
pub(super) async fn attempt(
    context: &WriterContext,
    begun: &Begun,
    clock: Clock,
) -> Result<WriteOutcome, Fault> {
    let node = &begun.decision.node;
    let name = node.name.as_str();
    let now = || Now {
        moment: clock.now(),
        wall_us: Timestamp::now().as_microsecond(),
        may_act: context.authority.may_act(),
        mode: context.mode,
    };
    let mut next = Step::start(&begun.decision, context.authority.may_act());
    loop {
        next = match next {
            Step::ReadNode(step) => {
                let read = read_node(context, name).await;
                step.answer(begun, now(), read)
            }
            Step::ReadLease(step) => {
                let read = fault::timed(CALL_TIMEOUT, context.leases.get(name)).await;
                let read = read.map(|lease| leases::renewed(&lease, None));
                step.answer(begun, now(), read)
            }
            Step::Patch(step) => {
                let response = patch(context, node, &step).await;
                step.answer(response)
            }
            Step::ReadBack(step) => {
                let read = fault::timed(CALL_TIMEOUT, context.api.get(name)).await;
                step.answer(begun, read.as_ref().ok().and_then(stored))
            }
            Step::Done(end) => {
                announce(context, begun, &end);
                return end.outcome().map_err(Fault::clone);
            }
        };
    }
}

async fn read_node(
    context: &WriterContext,
    name: &str,
) -> Result<(NodeSeen, Option<String>), Fault> {
    let view = fault::timed(CALL_TIMEOUT, context.api.get(name)).await?;
    let seen = view
        .seen(&context.cluster)
        .map_err(|error| Fault::Unusable(error.to_string()))?;
    let version = Some(view.version().to_owned()).filter(|version| !version.is_empty());
    Ok((seen, version))
}

/// Patches one condition, merged by its `type`, on condition that the Node's UID and version are
/// unchanged. The patch omits `lastHeartbeatTime`, because any change of it would restart the node
/// lifecycle controller's clock.
async fn patch(
    context: &WriterContext,
    node: &NodeRef,
    step: &machine::Patch<String>,
) -> Result<(), Fault> {
    let transition = Timestamp::from_microsecond(step.condition.transition_us)
        .map_err(|error| Fault::Unusable(error.to_string()))?;
    let patch = Patch::Strategic(json!({
        "metadata": {
            "uid": node.uid.as_str(),
            "resourceVersion": step.version,
        },
        "status": {
            "conditions": [{
                "type": "Ready",
                "status": "Unknown",
                "reason": step.condition.reason,
                "message": step.condition.message,
                "lastTransitionTime": Time(transition),
            }],
        },
    }));
    let params = PatchParams {
        field_manager: Some(FIELD_MANAGER.to_owned()),
        ..PatchParams::default()
    };
    let patched = context
        .api
        .patch_status(node.name.as_str(), &params, &patch);
    fault::timed(CALL_TIMEOUT, patched).await.map(drop)
}

fn stored(view: &NodeView) -> Option<Stored<'_>> {
    let ready = view.ready()?;
    Some(Stored {
        uid: view.metadata.uid.as_deref()?,
        is_unknown: ready.status == "Unknown",
        reason: &ready.reason,
        message: &ready.message,
        transition_us: micros(ready.last_transition_time.as_ref()),
    })
}

/// Logs a write, records its Event and passes the Node to the pod marker.
fn announce(context: &WriterContext, begun: &Begun, end: &End) {
    let (node, episode) = (&begun.decision.node, begun.decision.episode);
    let name = node.name.as_str();
    match end {
        End::WouldWrite(unknown) => {
            let (reason, message) = (unknown.reason, &unknown.message);
            tracing::info!(
                node = name,
                episode,
                "observe mode: would mark the node Ready=Unknown, reason {reason}: {message}",
            );
            context
                .events
                .node(node, Note::would_write(reason, message));
        }
        End::Written(unknown, despite) => {
            let (reason, message) = (unknown.reason, &unknown.message);
            if let Some(fault) = despite {
                tracing::warn!(
                    node = name,
                    "the Node update was applied although the request returned an error: {fault}"
                );
            }
            tracing::warn!(
                node = name,
                episode,
                "marked the node Ready=Unknown, reason {reason}: {message}",
            );
            let transition = Some(unknown.transition_us);
            fell(&context.fallen, &context.roster, node, transition);
            if begun.is_withdrawn() {
                // The node's agent answered while the patch was in flight.
                context.fallen.spare(&node.uid);
            }
            context.events.node(node, Note::written(reason, message));
        }
        End::NotWritten(_) | End::Fault(_) => {}
    }
}

/// Takes the Node in for the pod marker, unless it is gone by now.
///
/// The watch may have shown the deletion before our patch was answered. It drops the Node from
/// the roster and then from the fallen, so to look at the roster after the entry is made leaves
/// no entry that nobody takes out, whoever comes first.
fn fell(fallen: &Fallen, roster: &Roster, node: &NodeRef, transition: Option<i64>) {
    fallen.fell(node, transition);
    if roster.find(&node.name).as_ref() != Some(node) {
        fallen.forget(&node.uid);
    }
}

#[cfg(test)]
mod tests;
