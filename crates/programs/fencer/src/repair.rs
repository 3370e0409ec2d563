//! Reads the facts that a repair depends on.

use std::collections::HashMap;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, NodeCondition};
use kube::ResourceExt;
use swimlet_fence::{Fence, Health, Peer, RECOVERY_S, Ready, Symptom};
use swimlet_policy::{LabelSelector, NodeFence, NodeLivenessPolicy, UnhealthyCondition};

use crate::cache::CachedNode;
use crate::node_status::{
    announces_shutdown, conditions, has_drain_condition, is_held, is_in_maintenance, ready,
};
use crate::{Context, lock, planned, release, status};

/// The taints of a node that is joining or stopped.
const TRANSITION_TAINTS: [&str; 3] = [
    "node.cloudprovider.kubernetes.io/uninitialized",
    release::SHUTDOWN_TAINT,
    "karpenter.sh/unregistered",
];
/// A Ready condition that last changed this soon after the Node's creation is still its first.
const REGISTRATION: SignedDuration = SignedDuration::from_secs(30);
/// Provisioning may reboot a new node, which changes its Ready condition before it was ever True.
const PROVISIONING: SignedDuration = SignedDuration::from_mins(15);

/// Each pool's `unhealthyConditions`. They only select the Nodes that are read live.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct UnhealthyConditions(Vec<(LabelSelector, Vec<UnhealthyCondition>)>);

impl UnhealthyConditions {
    pub(crate) fn of(policies: &[NodeLivenessPolicy]) -> Self {
        let repairing = policies
            .iter()
            .filter(|policy| !listed_conditions(policy).is_empty());
        let pool = |policy: &NodeLivenessPolicy| {
            (
                policy.spec.node_selector.clone(),
                listed_conditions(policy).to_vec(),
            )
        };
        Self(repairing.map(pool).collect())
    }

    pub(crate) fn matches(&self, node: &Node) -> bool {
        self.0.iter().any(|(selector, listed)| {
            selector.matches(node.labels()) && symptoms(listed, node).next().is_some()
        })
    }
}

/// The policy and the time of each recent repair, by Node UID. A recent repair blocks other repairs in
/// its pool, even if another controller deletes the Node and its fence with it. There is at most one
/// entry per repair in [`RECOVERY_S`].
#[derive(Debug, Default)]
pub(crate) struct RecentRepairs(HashMap<String, (Option<String>, i64)>);

impl RecentRepairs {
    /// Records the fences, each with the UID of its Node. `now` is in Unix seconds.
    pub(crate) fn update(&mut self, now: i64, fences: impl Iterator<Item = (String, Fence)>) {
        for (uid, fence) in fences {
            let is_acting = fence.repair.is_some() && fence.phase.is_acting();
            if let Some(time) = is_acting.then_some(now).or(fence.last_repair_time) {
                self.0.insert(uid, (fence.policy, time));
            }
        }
        self.0.retain(|_, (_, time)| now - *time < RECOVERY_S);
    }

    /// Returns whether one of the policy's recently repaired Nodes no longer exists.
    fn has_deleted(&self, policy: &str, exists: impl Fn(&str) -> bool) -> bool {
        (self.0.iter()).any(|(uid, (pool, _))| pool.as_deref() == Some(policy) && !exists(uid))
    }
}

fn listed_conditions(policy: &NodeLivenessPolicy) -> &[UnhealthyCondition] {
    let fencing = policy.spec.fencing.as_ref();
    fencing.map_or(&[], |fencing| &fencing.unhealthy_conditions)
}

/// Returns the listed conditions that the node matches now.
fn symptoms(listed: &[UnhealthyCondition], node: &Node) -> impl Iterator<Item = Symptom> {
    listed.iter().filter_map(move |entry| {
        let condition = conditions(node).find(|condition| condition.type_ == entry.type_);
        let condition = condition.filter(|condition| condition.status == entry.status.as_str())?;
        let onset = condition.last_transition_time.as_ref().map(|time| time.0);
        Some(Symptom {
            condition: entry.to_string(),
            onset: format!("{entry}/{}", onset.unwrap_or_default()),
            duration: entry.valid_duration()?,
        })
    })
}

fn is_joining_or_leaving(node: &Node) -> bool {
    let Some(ready) = conditions(node).find(|condition| condition.type_ == "Ready") else {
        return true;
    };
    planned::is_being_removed(node)
        || release::taints(node).any(|taint| TRANSITION_TAINTS.contains(&&*taint.key))
        || announces_shutdown(node)
        || has_never_been_ready(node, ready)
}

fn has_never_been_ready(node: &Node, ready: &NodeCondition) -> bool {
    let times = (ready.last_transition_time.as_ref()).zip(node.creation_timestamp());
    let is_first = times.is_none_or(|(at, created)| at.0.duration_since(created.0) < REGISTRATION);
    ready.status != "True"
        && (is_first || ready.reason.as_deref() == Some("NodeStatusNeverUpdated"))
}

fn is_new(node: &Node, now: Timestamp) -> bool {
    let created = node.creation_timestamp();
    created.is_none_or(|created| now.duration_since(created.0) < PROVISIONING)
}

/// Returns the facts about a node that was read live, and about its pool from the cache.
pub(crate) fn health(
    context: &Context,
    node: &Node,
    policy: Option<&NodeLivenessPolicy>,
    fences: &[NodeFence],
    all_nodes: &[Arc<CachedNode>],
) -> Health {
    let Some(policy) = policy.filter(|policy| !listed_conditions(policy).is_empty()) else {
        return Health::default();
    };
    let listed = listed_conditions(policy);
    let peer = |other: &Arc<CachedNode>| {
        let node_fence =
            (fences.iter()).find(|node_fence| node_fence.metadata.name == other.metadata.name);
        let fence = node_fence.and_then(status::fence);
        // As in the budget, a fence still counts after its node's labels have changed.
        let same_pool = policy.spec.node_selector.matches(other.labels())
            || (fence.as_ref()).is_some_and(|fence| fence.policy == policy.metadata.name);
        let left_on_purpose = fence.as_ref().is_some_and(|fence| !fence.phase.has_ended())
            && node_fence.is_some_and(|node_fence| status::record(node_fence).planned);
        if left_on_purpose
            || is_held(other)
            || is_in_maintenance(other)
            || has_drain_condition(other)
        {
            return same_pool.then(|| Peer::excused(fence));
        }
        let matches = symptoms(listed, other).next().is_some();
        (same_pool && (matches || fence.is_some())).then(|| Peer {
            matches,
            ready: ready(other) == Ready::True,
            fence,
        })
    };
    let others = (all_nodes.iter()).filter(|other| other.metadata.name != node.metadata.name);
    let was_ready = node
        .uid()
        .is_some_and(|uid| lock(&context.node_history).ready.contains(&uid));
    let exists = |uid: &str| {
        all_nodes
            .iter()
            .any(|other| other.metadata.uid.as_deref() == Some(uid))
    };
    let has_deleted = lock(&context.recent_repairs).has_deleted(&policy.name_any(), exists);
    let deleted_peer = has_deleted.then_some(Peer {
        matches: true,
        ready: false,
        fence: None,
    });
    Health {
        symptoms: symptoms(listed, node).collect(),
        joining_or_leaving: is_joining_or_leaving(node)
            || (!was_ready && is_new(node, Timestamp::now())),
        runs_this_fencer: context.config.node_name == node.name_any(),
        peers: others.filter_map(peer).chain(deleted_peer).collect(),
        ..Health::default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};
    use swimlet_fence::Phase;

    use super::*;

    #[test]
    fn a_repaired_node_that_is_deleted_blocks_its_pool_for_ten_minutes() {
        let repair = swimlet_fence::Repair {
            condition: "Ready=False".to_owned(),
            silent_time: None,
        };
        let fence = |phase| Fence {
            phase,
            reason: swimlet_fence::Reason::Unhealthy,
            episode: 1,
            heartbeat: String::new(),
            boot_id: String::new(),
            policy: Some("pool".to_owned()),
            method: None,
            power_off_time: None,
            start_times: Vec::new(),
            repair: Some(repair.clone()),
            last_repair_time: None,
        };
        let blocks = |phase, later: i64, policy, exists: bool| {
            let mut recent = RecentRepairs::default();
            recent.update(0, [("uid".to_owned(), fence(phase))].into_iter());
            recent.update(later, std::iter::empty());
            recent.has_deleted(policy, |_| exists)
        };
        assert!(blocks(Phase::Released, 599, "pool", false));
        assert!(!blocks(Phase::Released, 600, "pool", false));
        assert!(!blocks(Phase::Released, 0, "other", false));
        assert!(!blocks(Phase::Released, 0, "pool", true));
        assert!(!blocks(Phase::Pending, 0, "pool", false));
    }

    #[test]
    fn a_node_is_new_for_15_minutes() {
        let node = json!({"metadata": {"creationTimestamp": "2026-01-01T00:00:00Z"}});
        let is_new_at =
            |time: &str| is_new(&from_value(node.clone()).unwrap(), time.parse().unwrap());
        assert!(is_new_at("2026-01-01T00:14:59Z"));
        assert!(!is_new_at("2026-01-01T00:15:00Z"));
    }

    #[test]
    fn the_node_shows_whether_it_is_joining_or_leaving() {
        let is_exempt = |pointer: &str, value: Value| {
            let mut node = json!({
                "metadata": {"creationTimestamp": "2026-01-01T00:00:00Z", "deletionTimestamp": null},
                "spec": {"taints": [{"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}]},
                "status": {"conditions": [{
                    "type": "Ready", "status": "False", "reason": "KubeletNotReady",
                    "message": "container runtime is down",
                    "lastTransitionTime": "2026-01-01T00:05:00Z",
                }]},
            });
            *node.pointer_mut(pointer).unwrap() = value;
            is_joining_or_leaving(&from_value(node).unwrap())
        };
        assert!(!is_exempt("/status/conditions/0/status", json!("Unknown")));
        for (pointer, value) in [
            ("/metadata/creationTimestamp", "2026-01-01T00:04:59Z"),
            ("/metadata/deletionTimestamp", "2026-01-01T00:06:00Z"),
            ("/spec/taints/0/key", "karpenter.sh/disrupted"),
            ("/status/conditions/0/type", "DiskPressure"),
            ("/status/conditions/0/reason", "NodeStatusNeverUpdated"),
            ("/status/conditions/0/message", "[node is shutting down, x]"),
        ] {
            assert!(is_exempt(pointer, json!(value)), "{pointer}");
        }
    }
}
