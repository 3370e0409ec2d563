//! Reads the facts about one node. Everything about the node itself is a live read.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::storage::v1::VolumeAttachment;
use kube::api::ListParams;
use kube::runtime::reflector::ObjectRef;
use kube::{Api, ResourceExt};
use swimlet_fence::{self as rules, Circumstances, Facts, Other, Phase, Policy, Ready, Reason};
use swimlet_kube_io::{Fault, timed};
use swimlet_policy::{
    CONTROL_PLANE_LABELS, Mode, NodeFence, NodeLivenessPolicy, PowerOn, Resolved, is_control_plane,
    resolve,
};

use crate::cache::CachedNode;
use crate::node_status::{boot_id, conditions, is_held, is_in_maintenance, ready};
use crate::observed::Observed;
use crate::{CALL_TIMEOUT, Context, deletion, leader, planned, release, repair, status};

/// Reads the facts; `None` if the Node is gone.
pub(crate) async fn observe(
    context: &Context,
    cached_node: &Node,
) -> Result<Option<Observed>, Fault> {
    let (client, name) = (&context.client, cached_node.name_any());
    // One list is a consistent snapshot of this fence and all others, which the budget needs.
    let (fences, policies) = tokio::try_join!(list::<NodeFence>(context), list(context))?;
    let node_fence = fences
        .iter()
        .find(|node_fence| node_fence.name_any() == name)
        .cloned();
    let fence = node_fence.as_ref().and_then(status::fence);
    let phase = fence.as_ref().map(|fence| fence.phase);
    let (pods, tolerating_pods) = match phase {
        Some(phase) if phase.allows_taint() => release::pods(context, &name).await?,
        _ => Default::default(),
    };
    let released = phase == Some(Phase::Released);
    let has_attachments = released && has_attachments(context, &name, &policies).await?;
    let may_delete = released && !deletion::is_forbidden(context, &policies).await;
    // The signs of life come last, so that they are the newest facts.
    let response = leader::query(context, cached_node, &policies).await?;
    let nodes = Api::<Node>::all(client.clone());
    let leases = Api::<Lease>::namespaced(client.clone(), "kube-node-lease");
    let (node, lease) = tokio::try_join!(
        timed(CALL_TIMEOUT, nodes.get_opt(&name)),
        timed(CALL_TIMEOUT, leases.get_opt(&name)),
    )?;
    // A Node that was created again is reconciled when the watch shows it.
    let Some(node) = node.filter(|node| node.metadata.uid == cached_node.metadata.uid) else {
        return Ok(None);
    };
    let all_nodes = context.nodes.state();
    let resolved = resolve(&policies, node.labels());
    let policy = resolved.fencing().map(|(policy, _)| policy.clone());
    let spec = node_fence.as_ref().map(|node_fence| &node_fence.spec);
    let facts = Facts {
        now: Timestamp::now().as_second(),
        watched: Duration::ZERO,
        since_command: None,
        node: rules::Node {
            has_pods: !pods.is_empty(),
            has_attachments,
            ..node_facts(&node, lease, &all_nodes)
        },
        policy: (policy
            .as_ref()
            .and_then(|policy| policy_facts(policy, &all_nodes)))
        .ok_or(why_no_policy(&resolved)),
        leader: response.view,
        others: other_fences(context, &name, &fences, policy.as_ref()),
        readings: None,
        confirmed_off: spec
            .and_then(|spec| spec.confirmed_off.as_ref())
            .map(|confirmation| (confirmation.episode, confirmation.time.0.as_second())),
        unfence: spec.and_then(|spec| Some(spec.unfence.as_ref()?.episode)),
        circumstances: Circumstances::default(),
        health: repair::health(context, &node, policy.as_ref(), &fences, &all_nodes),
        deletion: deletion::facts(&node, node_fence.as_ref(), policy.as_ref(), may_delete),
    };
    let mut observed = Observed {
        node,
        node_fence,
        fence,
        policy,
        pods,
        tolerating_pods,
        leader_error: response.error.clone(),
        facts,
    };
    observed.facts.circumstances = planned::circumstances(context, &observed, &response).await?;
    Ok(Some(observed))
}

fn why_no_policy(resolved: &Resolved<'_>) -> Reason {
    let wants_fencing = (resolved.policies().iter()).any(|policy| policy.spec.fencing.is_some());
    if resolved.overlaps() && wants_fencing {
        Reason::OverlappingPolicies
    } else {
        Reason::NoPolicy
    }
}

/// Returns whether both the policy and its fencing are in `Enforce` mode.
pub(crate) fn enforces_fencing(policy: &NodeLivenessPolicy) -> bool {
    let fencing = policy.spec.fencing.as_ref();
    policy.spec.mode == Mode::Enforce
        && fencing.is_some_and(|fencing| fencing.mode == Mode::Enforce)
}

/// Lists all objects of a cluster-scoped kind.
pub(crate) async fn list<K>(context: &Context) -> Result<Vec<K>, Fault>
where
    K: kube::Resource<DynamicType = ()> + Clone + serde::de::DeserializeOwned + std::fmt::Debug,
{
    let api = Api::<K>::all(context.client.clone());
    Ok(timed(CALL_TIMEOUT, api.list(&ListParams::default()))
        .await?
        .items)
}

/// The API server cannot filter attachments by node, so they are listed only if a power-on or a
/// deletion may depend on them.
async fn has_attachments(
    context: &Context,
    node: &str,
    policies: &[NodeLivenessPolicy],
) -> Result<bool, Fault> {
    let mut settings = policies
        .iter()
        .filter_map(|policy| policy.spec.fencing.as_ref());
    if settings.all(|fencing| {
        fencing.power_on == PowerOn::Never && fencing.delete_node_after_seconds.is_none()
    }) {
        return Ok(false);
    }
    let attachments = list::<VolumeAttachment>(context).await?;
    Ok(attachments
        .iter()
        .any(|attachment| attachment.spec.node_name == node))
}

/// Returns whether the node's Ready peers are a majority in each of its control-plane roles. Some
/// distributions run etcd and the API server on different nodes.
fn quorum_without(node: &Node, all_nodes: &[Arc<CachedNode>]) -> bool {
    let mut roles = CONTROL_PLANE_LABELS
        .iter()
        .filter(|role| node.labels().contains_key(**role));
    roles.all(|role| {
        let peers = all_nodes.iter().filter(|other| {
            other.metadata.name != node.metadata.name && other.labels().contains_key(*role)
        });
        2 * peers
            .clone()
            .filter(|peer| ready(peer) == Ready::True)
            .count()
            > peers.count() + 1
    })
}

/// Returns the facts from the Node and its Lease. The caller fills in the pods and attachments.
fn node_facts(node: &Node, lease: Option<Lease>, all_nodes: &[Arc<CachedNode>]) -> rules::Node {
    let condition = conditions(node).find(|condition| condition.type_ == "Ready");
    let times = [
        condition.and_then(|ready| Some(ready.last_heartbeat_time.as_ref()?.0)),
        condition.and_then(|ready| Some(ready.last_transition_time.as_ref()?.0)),
        lease.and_then(|lease| Some(lease.spec?.renew_time?.0)),
    ];
    rules::Node {
        name: node.name_any(),
        ready: ready(node),
        heartbeat: times
            .map(|time| time.unwrap_or_default().as_microsecond().to_string())
            .join("/"),
        boot_id: boot_id(node),
        taint: release::taint(node),
        held: is_held(node),
        in_maintenance: is_in_maintenance(node),
        control_plane: is_control_plane(node.labels()),
        quorum_without_it: quorum_without(node, all_nodes),
        has_pods: false,
        has_attachments: false,
    }
}

/// Converts a policy's fencing settings for the rules; `None` if it has none.
fn policy_facts(policy: &NodeLivenessPolicy, all_nodes: &[Arc<CachedNode>]) -> Option<Policy> {
    let fencing = policy.spec.fencing.as_ref()?;
    let pool = all_nodes
        .iter()
        .filter(|node| policy.spec.node_selector.matches(node.labels()));
    let timeouts = fencing.methods.iter().map(|method| method.timeout_seconds);
    Some(Policy {
        name: policy.name_any(),
        enforce: enforces_fencing(policy),
        max_fenced: fencing.max_fenced.of(pool.count()),
        cooldown_s: fencing.cooldown_seconds.into(),
        power_off_delay: Duration::from_secs(fencing.power_off_delay_seconds.into()),
        longest_timeout_s: timeouts.max().unwrap_or_default().into(),
        power_on: match fencing.power_on {
            PowerOn::Never => rules::PowerOn::Never,
            PowerOn::AfterPowerOff => rules::PowerOn::AfterPowerOff,
            PowerOn::Always => rules::PowerOn::Always,
        },
        repeat_limit: fencing.repeat_limit as usize,
        repeat_window_s: fencing.repeat_window_seconds.into(),
    })
}

/// Returns the fences of all other nodes, for the budget.
fn other_fences(
    context: &Context,
    name: &str,
    fences: &[NodeFence],
    policy: Option<&NodeLivenessPolicy>,
) -> Vec<Other> {
    let other = |node_fence: &NodeFence| {
        let fence = status::fence(node_fence)?;
        let node = context.nodes.get(&ObjectRef::new(&node_fence.name_any()));
        let labels = node.as_ref().map(|node| node.labels());
        // A fence counts where it started and where its node is now, so neither a new label nor a
        // renamed policy frees its place.
        let same_pool = policy.is_some_and(|policy| {
            fence.policy == policy.metadata.name
                || labels.is_some_and(|labels| policy.spec.node_selector.matches(labels))
        });
        Some(Other {
            name: node_fence.name_any(),
            phase: fence.phase,
            same_pool,
            control_plane: labels.is_some_and(is_control_plane),
            last_start: fence.start_times.last().copied(),
        })
    };
    fences
        .iter()
        .filter(|node_fence| node_fence.name_any() != name)
        .filter_map(other)
        .collect()
}
