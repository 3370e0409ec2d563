//! Writes the Node condition, under the same mode, pause and holds as every other write.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::Api;
use serde_json::json;
use swimlet_verdict::NodeRef;
use tokio::time::sleep;

use super::{CONDITION, PodNetwork, Problem};
use crate::context::Context;
use crate::events::EventContent;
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

/// Keeps the conditions equal to the problems of `shared`. Never returns.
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
                    let note = EventContent::pod_network(Some(&problem.message), Mode::Observe);
                    context.events.node_info(&node, note);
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
    // Only a Node with a problem or a True condition can need an update.
    let names: BTreeSet<_> = match only {
        Some(node) => BTreeSet::from([&node.name]),
        None => problems.keys().chain(state.reasons.keys()).collect(),
    };
    let updates = names.into_iter().filter_map(|name| {
        let node = &state.nodes.get(name)?.node;
        let reason = state.reasons.get(name).map(String::as_str);
        let problem = problems.get(name).filter(|it| it.uid == node.uid);
        (problem.map(|it| it.reason) != reason).then(|| Update {
            node: node.clone(),
            problem: problem.cloned(),
            is_transition: problem.is_some() != reason.is_some(),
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
    shared.lock().set_reason(&update.node.name, reason);
    let status = if reason.is_some() { "True" } else { "False" };
    tracing::info!(node, reason, "set the Node condition {CONDITION}={status}");
    let message = update.problem.as_ref().map(|it| it.message.as_str());
    let note = EventContent::pod_network(message, Mode::Enforce);
    context.events.node_info(&update.node, note);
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
