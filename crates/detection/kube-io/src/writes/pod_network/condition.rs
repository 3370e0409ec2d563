//! Writes the Node condition, under the same mode, pause and holds as every other write.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::Api;
use serde_json::json;
use swimlet_judge::NodeRef;
use swimlet_protocol::{NodeName, lock};
use tokio::time::sleep;

use super::{CONDITION, PodNetwork, Problem};
use crate::Mode;
use crate::connection::fault::Fault;
use crate::tasks::context::Context;
use crate::writes::events::{EventContent, EventSink};
use crate::writes::node_condition;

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
pub(super) async fn reconcile(context: &Context, events: &EventSink, shared: &PodNetwork) {
    let mut observed = BTreeMap::new();
    loop {
        sleep(PASS_INTERVAL).await;
        let reported = std::mem::take(&mut observed);
        for name in candidates(shared) {
            // An earlier write may have taken long, so each finding is read just before its own.
            let Some(update) = update(shared, &name) else {
                continue;
            };
            if context.store.mode(&name) == Mode::Observe {
                let Some(problem) = update.problem else {
                    continue;
                };
                if reported.get(&name) != Some(&problem.reason) {
                    let note = EventContent::pod_network(Some(&problem.message), Mode::Observe);
                    events.node_info(&update.node, note);
                }
                observed.insert(name, problem.reason);
            } else if context.authority.may_act()
                && context.store.hold(&name).is_none()
                && *context.backlog.borrow() == 0
            {
                sleep(write(context, events, shared, update).await).await;
            }
        }
    }
}

/// Only a Node with a problem or a True condition can need an update.
fn candidates(shared: &PodNetwork) -> BTreeSet<NodeName> {
    let state = lock(&shared.0);
    let problems = state.problems.iter().flat_map(|problems| problems.keys());
    problems.chain(state.reasons.keys()).cloned().collect()
}

fn update(shared: &PodNetwork, name: &NodeName) -> Option<Update> {
    let state = lock(&shared.0);
    let (problems, node) = (state.problems.as_ref()?, &state.nodes.get(name)?.node);
    let reason = state.reasons.get(name).map(String::as_str);
    let problem = problems.get(name).filter(|problem| problem.uid == node.uid);
    (problem.map(|problem| problem.reason) != reason).then(|| Update {
        node: node.clone(),
        problem: problem.cloned(),
        is_transition: problem.is_some() != reason.is_some(),
    })
}

/// Returns the delay before the next write.
async fn write(
    context: &Context,
    events: &EventSink,
    shared: &PodNetwork,
    update: Update,
) -> Duration {
    let node = update.node.name.as_str();
    if let Err(error) = patch(context, &update).await {
        tracing::warn!(node, %error, "cannot update the {CONDITION} condition; retrying");
        return RETRY_DELAY;
    }
    let problem = update.problem.as_ref();
    let reason = problem.map(|problem| problem.reason);
    // The watch may lag, and the write must not be repeated meanwhile.
    lock(&shared.0).set_reason(&update.node.name, reason);
    let status = if reason.is_some() { "True" } else { "False" };
    tracing::info!(node, reason, "set the Node condition {CONDITION}={status}");
    let message = problem.map(|problem| problem.message.as_str());
    let note = EventContent::pod_network(message, Mode::Enforce);
    events.node_info(&update.node, note);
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
