//! The API calls, logs and Events of one write attempt. [`swimlet_kube_logic::writer::attempt`] makes the decisions.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::Api;
use serde_json::json;
use swimlet_judge::{NodeRef, NodeSeen, ReadyStatus, Regime, WriteOutcome};

use crate::Mode;
use crate::connection::fault::{self, Fault};
use crate::objects::lease::{self, NODE_LEASE_NAMESPACE};
use crate::objects::node::{NodeView, micros};
use crate::objects::policy::Labels;
use crate::tasks::clock::Clock;
use crate::watches::list_watch::Watched;
use crate::writes::context::MarkContext;
use crate::writes::events::EventContent;
use crate::writes::node_condition;
use swimlet_kube_logic::{Begun, Step, Stored, WriteEnd, WriteNow};

/// Runs one attempt to its end.
///
/// `Ok(Failed)` means that this aggregator may not write now; a fault means that a call failed.
pub(super) async fn attempt(
    context: &MarkContext,
    begun: &Begun,
    regime: Option<Regime>,
    clock: Clock,
) -> Result<WriteOutcome, Fault> {
    let (node, deadlines) = (&begun.decision.node, begun.deadlines);
    let name = node.name.as_str();
    let nodes: Api<NodeView> = Api::all(context.client.clone());
    let leases: Api<Lease> = Api::namespaced(context.client.clone(), NODE_LEASE_NAMESPACE);
    let mut labels = Labels::new();
    let now = || WriteNow {
        moment: clock.now(),
        wall_us: Timestamp::now().as_microsecond(),
        may_act: context.authority.may_act(),
        mode: context.store.mode_of(begun.decision.policy.as_ref()),
    };
    let mut next = Step::start(&begun.decision, context.authority.may_act());
    loop {
        next = match next {
            Step::ReadNode(step) => {
                let read = fault::timed(deadlines.read_call, nodes.get(name)).await;
                let read = read.and_then(|view| {
                    labels.clone_from(view.labels());
                    summarize(context, &view)
                });
                step.answer(begun, now(), read)
            }
            Step::ReadLease(step) => {
                let read = fault::timed(deadlines.read_call, leases.get(name)).await;
                let read = read.map(|lease| lease::renewed(&lease, None));
                step.answer(begun, now(), read)
            }
            Step::Patch(_) | Step::Done(WriteEnd::WouldWrite(_) | WriteEnd::PodsOnly(_))
                if context.store.resolve(&labels) != begun.decision.policy =>
            {
                Step::Done(WriteEnd::NotWritten(WriteOutcome::Superseded))
            }
            Step::Patch(step) => {
                let response = patch(&nodes, node, &step, deadlines.patch_call).await;
                step.answer(response)
            }
            Step::ReadBack(step) => {
                let read = fault::timed(deadlines.read_call, nodes.get(name)).await;
                step.answer(begun, read.as_ref().ok().and_then(stored))
            }
            Step::Done(end) => {
                record_outcome(context, begun, regime, &end);
                return end.outcome().map_err(Fault::clone);
            }
        };
    }
}

/// Returns the Node as the judge sees it, and its resourceVersion.
fn summarize(context: &MarkContext, view: &NodeView) -> Result<(NodeSeen, Option<String>), Fault> {
    let seen = view
        .seen(&context.cluster)
        .map_err(|error| Fault::Unusable(error.to_string()))?;
    let version = Some(view.resource_version().to_owned()).filter(|version| !version.is_empty());
    Ok((seen, version))
}

/// Patches one condition, merged by its `type`, on condition that the Node's UID and version are
/// unchanged. The patch omits `lastHeartbeatTime`, because any change of it would restart the node
/// lifecycle controller's clock.
async fn patch(
    nodes: &Api<NodeView>,
    node: &NodeRef,
    step: &swimlet_kube_logic::Patch<String>,
    timeout: Duration,
) -> Result<(), Fault> {
    let transition = Timestamp::from_microsecond(step.condition.transition_us)
        .map_err(|error| Fault::Unusable(error.to_string()))?;
    let condition = json!({
        "type": "Ready",
        "status": "Unknown",
        "reason": step.condition.reason,
        "message": step.condition.message,
        "lastTransitionTime": Time(transition),
    });
    node_condition::patch(nodes, node, Some(&step.version), condition, timeout).await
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

/// Logs a write, and records its Events.
fn record_outcome(context: &MarkContext, begun: &Begun, regime: Option<Regime>, end: &WriteEnd) {
    let (node, episode) = (&begun.decision.node, begun.decision.decision_id);
    let name = node.name.as_str();
    match end {
        WriteEnd::WouldWrite(unknown) => {
            let (reason, message) = (unknown.reason, &unknown.message);
            tracing::info!(
                node = name,
                episode,
                "observe mode: would mark the node Ready=Unknown, reason {reason}: {message}",
            );
            let note = EventContent::would_write(reason, message);
            context.events.node(node, note);
        }
        WriteEnd::Written(unknown, despite) => {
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
            let note = EventContent::marked(reason, message);
            context.events.node(node, note);
            let before = begun.decision.evidence.ready.as_ref();
            let was_ready = before.is_some_and(|ready| ready.status == ReadyStatus::True);
            // In the external regime, the node lifecycle controller records this Event for our marks too.
            if was_ready && regime != Some(Regime::External) {
                context.events.node(node, EventContent::not_ready(name));
            }
        }
        WriteEnd::PodsOnly(mode) => record_pods_only(context, begun, *mode),
        WriteEnd::NotWritten(_) | WriteEnd::Fault(_) => {}
    }
}

/// Like [`record_outcome`], for the first step.
fn record_pods_only(context: &MarkContext, begun: &Begun, mode: Mode) {
    let decision = &begun.decision;
    let (node, episode) = (decision.node.name.as_str(), decision.decision_id);
    let left = decision.node_mark_in.unwrap_or_default();
    let message = match left.as_secs_f64() {
        0.0 => format!("{} Its other pods and the Node follow.", decision.summary()),
        left => format!(
            "{} The Node is marked in {left:.0} s unless it recovers.",
            decision.summary()
        ),
    };
    let note = match mode {
        Mode::Observe => {
            tracing::info!(
                node,
                episode,
                "observe mode: would mark the node's replicas NotReady: {message}"
            );
            EventContent::would_mark_pods(&message)
        }
        Mode::Enforce => {
            tracing::warn!(
                node,
                episode,
                "the node has failed, so its replicas may leave their Services: {message}"
            );
            EventContent::pods_only(&message)
        }
    };
    // Without a delay, the Node's own Event follows at once.
    if !left.is_zero() {
        context.events.node(&decision.node, note);
    }
}
