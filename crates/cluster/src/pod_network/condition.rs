//! Writes the Node condition, under the same mode, pause and holds as every other write.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::Api;
use serde_json::json;
use swimlet_protocol::NodeName;
use swimlet_verdict::NodeRef;
use tokio::time::sleep;

use super::{CONDITION, PodNetwork, Problem};
use crate::context::Context;
use crate::events::Note;
use crate::fault::Fault;
use crate::mode::Mode;
use crate::node_condition;

const PASS_INTERVAL: Duration = Duration::from_millis(500);
/// At most five writes per second.
const WRITE_INTERVAL: Duration = Duration::from_millis(200);
const RETRY_DELAY: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(3);

/// A condition that differs from the findings.
struct Update {
    node: NodeRef,
    problem: Option<Problem>,
    /// Whether the status changes, and not only the reason.
    is_transition: bool,
}

/// Keeps the conditions equal to the problems of `shared`, for ever.
pub(super) async fn reconcile(context: &Context, shared: &PodNetwork) {
    let mut observed = BTreeMap::new();
    loop {
        sleep(PASS_INTERVAL).await;
        let reported = std::mem::take(&mut observed);
        let names: Vec<_> = updates(shared, None)
            .into_iter()
            .map(|it| it.node)
            .collect();
        for node in names {
            // An earlier write may have taken long, so the finding is read again.
            let Some(update) = updates(shared, Some(&node)).pop() else {
                continue;
            };
            if context.store.mode(&node.name) == Mode::Observe {
                let Some(problem) = update.problem else {
                    continue;
                };
                if reported.get(&node.name) != Some(&problem.reason) {
                    let note = Note::pod_network(Some(&problem), Mode::Observe);
                    context.events.remark(&node, note);
                }
                observed.insert(node.name, problem.reason);
            } else if context.authority.may_act()
                && context.store.hold(&node.name).is_none()
                && *context.backlog.borrow() == 0
            {
                sleep(write(context, shared, update).await).await;
            }
        }
    }
}

fn updates(shared: &PodNetwork, only: Option<&NodeRef>) -> Vec<Update> {
    let state = shared.lock();
    let Some(problems) = &state.problems else {
        return Vec::new();
    };
    let nodes = match only {
        Some(node) => state.nodes.range(node.name.clone()..=node.name.clone()),
        None => state.nodes.range::<NodeName, _>(..),
    };
    let updates = nodes.filter_map(|(name, node)| {
        let problem = problems.get(name).filter(|it| it.uid == node.node.uid);
        (problem.map(|it| it.reason) != node.reason.as_deref()).then(|| Update {
            node: node.node.clone(),
            problem: problem.cloned(),
            is_transition: problem.is_some() != node.reason.is_some(),
        })
    });
    updates.collect()
}

/// Returns the delay before the next write.
async fn write(context: &Context, shared: &PodNetwork, update: Update) -> Duration {
    let node = update.node.name.as_str();
    if let Err(error) = patch(context, &update).await {
        tracing::warn!(node, %error, "cannot update the {CONDITION} condition; retrying");
        return RETRY_DELAY;
    }
    let reason = update.problem.as_ref().map(|it| it.reason);
    // The watch may lag, and the write must not be repeated meanwhile.
    if let Some(known) = shared.lock().nodes.get_mut(&update.node.name) {
        known.reason = reason.map(str::to_owned);
    }
    let status = if reason.is_some() { "True" } else { "False" };
    tracing::info!(node, reason, "set the Node condition {CONDITION}={status}");
    let note = Note::pod_network(update.problem.as_ref(), Mode::Enforce);
    context.events.remark(&update.node, note);
    WRITE_INTERVAL
}

async fn patch(context: &Context, update: &Update) -> Result<(), Fault> {
    let now = Time(Timestamp::now());
    let (status, reason, message) = match &update.problem {
        Some(problem) => ("True", problem.reason, problem.message.as_str()),
        None => (
            "False",
            "Healthy",
            "swimlet has no pod-network finding for this node",
        ),
    };
    let mut condition = json!({
        "type": CONDITION,
        "status": status,
        "reason": reason,
        "message": message,
        "lastHeartbeatTime": now,
    });
    if update.is_transition {
        condition["lastTransitionTime"] = json!(now);
    }
    let nodes = Api::all(context.clients.main.clone());
    node_condition::patch(&nodes, &update.node, None, condition, TIMEOUT).await
}
