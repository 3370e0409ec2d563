//! Updates the status of each `NodeLivenessPolicy`. Only the leader writes.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::Resource;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use swimlet_policy::{Condition, NodeLivenessPolicy, NodeLivenessPolicyStatus as Status};
use tokio::sync::watch;

use crate::FIELD_MANAGER;
use crate::connection::fault::{self, Fault};
use crate::objects::pools::PoolSummary;
use crate::tasks::context::Context;

/// The timeout for one patch.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The pause after a pass over all policies. Each policy is patched at most once in this time.
const PASS_SPACING: Duration = Duration::from_secs(1);
/// The pause after a failed patch.
const FAILURE_PAUSE: Duration = Duration::from_secs(30);
/// How many other policies the condition's message names.
const NAMED_MAX: usize = 10;

/// Patches each status that is out of date, while this aggregator leads and is not paused.
pub(super) async fn write_forever(
    context: &Context,
    mut updates: watch::Receiver<Vec<(NodeLivenessPolicy, PoolSummary)>>,
) {
    // Uses the heartbeat client, because a webhook may stall a patch, and a timeout on another client
    // resets all connections.
    let api: Api<NodeLivenessPolicy> = Api::all(context.clients.heartbeats.clone());
    while updates.changed().await.is_ok() {
        let pools = updates.borrow_and_update().clone();
        let mut pause = PASS_SPACING;
        for (policy, pool) in pools {
            let status = status_of(&policy, &pool, Timestamp::now());
            // Pending node marks take priority over status updates.
            let may_write = context.authority.may_act() && *context.backlog.borrow() == 0;
            if !may_write || policy.status.as_ref() == Some(&status) {
                continue;
            }
            match write(&api, &pool.name, status).await {
                Ok(()) | Err(Fault::NotFound) => {}
                Err(fault) => {
                    tracing::warn!(
                        policy = pool.name,
                        "cannot write a policy's status: {fault}"
                    );
                    pause = FAILURE_PAUSE;
                    break;
                }
            }
        }
        tokio::time::sleep(pause).await;
    }
}

/// Returns the policy's status with the aggregator's fields brought up to date.
fn status_of(policy: &NodeLivenessPolicy, pool: &PoolSummary, now: Timestamp) -> Status {
    let count = |count: usize| i32::try_from(count).ok();
    let mut status = policy.status.clone().unwrap_or_default();
    status.observed_generation = policy.metadata.generation;
    status.selected_nodes = count(pool.selected);
    status.marked_nodes = count(pool.marked);
    status.overlapping_nodes = count(pool.overlapping);
    let (reason, message) = if pool.overlapping == 0 {
        (
            "NoOverlap",
            "No other policy selects these nodes.".to_owned(),
        )
    } else {
        let others: Vec<_> = pool.overlaps_with.iter().take(NAMED_MAX).cloned().collect();
        let message = format!(
            "{} of these nodes are also selected by: {}. They get the most cautious settings and \
             are never fenced.",
            pool.overlapping,
            others.join(", ")
        );
        ("SelectedTwice", message)
    };
    let overlaps = pool.overlapping > 0;
    let mut condition = Condition::new(Status::OVERLAPPING, overlaps, reason, &message, Time(now));
    condition.observed_generation = policy.metadata.generation;
    condition.set_in(&mut status.conditions);
    status
}

/// Applies the aggregator's fields, and leaves the fencer's alone.
async fn write(api: &Api<NodeLivenessPolicy>, name: &str, mut status: Status) -> Result<(), Fault> {
    status.fencing = None;
    status
        .conditions
        .retain(|condition| condition.type_ == Status::OVERLAPPING);
    let patch = Patch::Apply(json!({
        "apiVersion": NodeLivenessPolicy::api_version(&()),
        "kind": NodeLivenessPolicy::kind(&()),
        "status": status,
    }));
    let params = PatchParams::apply(FIELD_MANAGER).force();
    let written = fault::timed(TIMEOUT, api.patch_status(name, &params, &patch)).await;
    written.map(drop)
}
