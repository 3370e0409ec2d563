//! Reads the signs that a node left on purpose: shutdowns, drains and removals.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use swimlet_fence::{Circumstances, Ready, Verdict};
use swimlet_judge::Lifecycle;
use swimlet_kube_io::Fault;
use tokio::time::Instant;

use crate::leader::LeaderResponse;
use crate::node_status::{announces_shutdown, boot_id, has_condition, has_drain_condition, ready};
use crate::observed::Observed;
use crate::{Context, lock, release, status};

/// The boot ID of each Node, by UID, whose kubelet last reported a shutdown. The mark overwrites
/// that report before a fence opens.
#[derive(Debug, Default)]
pub(crate) struct Shutdowns(HashMap<String, String>);

impl Shutdowns {
    pub(crate) fn update(&mut self, node: &Node) {
        let uid = node.uid().unwrap_or_default();
        if announces_shutdown(node) {
            self.0.insert(uid, boot_id(node));
        } else if matches!(ready(node), Ready::True | Ready::False) {
            self.0.remove(&uid);
        }
    }

    pub(crate) fn retain(&mut self, uids: &HashSet<String>) {
        self.0.retain(|uid, _| uids.contains(uid));
    }

    fn contains(&self, node: &Node) -> bool {
        node.uid().and_then(|uid| self.0.get(&uid)) == Some(&boot_id(node))
    }
}

/// When each Node, by UID, was last read as neither cordoned nor being removed.
///
/// Only live reads count. A lagging watch would show the cordon of a planned reboot after its
/// silence, and the machine would lose power while it boots. Without an entry, the fencer assumes
/// that the cordon came first.
#[derive(Debug, Default)]
pub(crate) struct InServiceReads(HashMap<String, Instant>);

impl InServiceReads {
    /// Records a read of the Node that followed the leader's `response`. Returns whether any read during the
    /// current silence found it in service.
    fn update(&mut self, uid: &str, is_in_service: bool, response: &LeaderResponse) -> bool {
        if is_in_service {
            self.0.insert(uid.to_owned(), response.received_at);
        }
        let (Some(read), Some(silence)) = (self.0.get(uid), response.unreachable_for) else {
            return false;
        };
        response.received_at.duration_since(*read) <= silence
    }

    pub(crate) fn retain(&mut self, uids: &HashSet<String>) {
        self.0.retain(|uid, _| uids.contains(uid));
    }
}

pub(crate) fn is_being_removed(node: &Node) -> bool {
    let taint_keys = release::taints(node).map(|taint| taint.key.as_str());
    swimlet_kube_io::is_being_removed(&node.metadata, taint_keys)
}

/// Reads the node's circumstances. After a plain crash this sends no request.
pub(crate) async fn circumstances(
    context: &Context,
    observed: &Observed,
    response: &LeaderResponse,
) -> Result<Circumstances, Fault> {
    let node = &observed.node;
    let fencing = observed
        .policy
        .as_ref()
        .and_then(|policy| policy.spec.fencing.as_ref());
    let delay = fencing.map_or(0, |fencing| fencing.planned_power_off_delay_seconds);
    let volumes = node
        .status
        .as_ref()
        .and_then(|status| status.volumes_attached.as_ref());
    let cordoned = node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true)
        || has_condition(node, Lifecycle::Drained);
    let (uid, being_removed) = (node.uid().unwrap_or_default(), is_being_removed(node));
    let shut_down = response.agent_left || lock(&context.node_history).shutdowns.contains(node);
    let failed_in_service =
        lock(&context.in_service_reads).update(&uid, !cordoned && !being_removed, response);
    let record = observed.node_fence.as_ref().map(status::record);
    let mut circumstances = Circumstances {
        shut_down,
        cordoned,
        has_drain_condition: has_drain_condition(node),
        being_removed,
        failed_in_service,
        without_workload: false,
        has_volumes: volumes.is_some_and(|volumes| !volumes.is_empty()),
        planned_power_off_delay: Duration::from_secs(delay.into()),
        record: record.unwrap_or_default(),
    };
    let is_silent = matches!(ready(node), Ready::Marked | Ready::Unknown)
        || observed
            .facts
            .leader
            .is_some_and(|leader| leader.verdict == Verdict::Unreachable);
    // While a fence acts, the signs of life must be the last facts that are read.
    let is_acting = (observed.fence.as_ref()).is_some_and(|fence| fence.phase.is_acting());
    if circumstances.may_be_planned() && is_silent && !is_acting {
        let (pods, _) = release::pods(context, &node.name_any()).await?;
        circumstances.without_workload = pods.iter().all(release::is_daemon);
    }
    Ok(circumstances)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::cache::CachedNode;

    #[test]
    fn a_node_failed_in_service_only_if_read_uncordoned_in_the_same_silence() {
        let (mut reads, start) = (InServiceReads::default(), Instant::now());
        for (case, second, silent_s, is_in_service, expected) in [
            ("never read in service", 0, Some(5), false, false),
            ("the delay begins", 100, Some(1), true, true),
            ("cordoned during the delay", 135, Some(36), false, true),
            ("no verdict", 136, None, false, false),
            ("recovered, cordoned, rebooted", 150, Some(5), false, false),
        ] {
            let response = LeaderResponse {
                view: None,
                agent_left: false,
                unreachable_for: silent_s.map(Duration::from_secs),
                received_at: start + Duration::from_secs(second),
                error: None,
            };
            assert_eq!(
                reads.update("u", is_in_service, &response),
                expected,
                "{case}"
            );
        }
    }

    #[test]
    fn an_announced_shutdown_is_remembered_after_the_mark_until_it_is_cancelled_or_the_node_boots()
    {
        let mut shutdowns = Shutdowns::default();
        for (status, message, boot, expected) in [
            ("False", "container runtime is down", "1", false),
            ("False", "[x, node is shutting down]", "1", true),
            ("Unknown", "", "1", true),
            ("Unknown", "", "2", false),
            ("False", "node is shutting down", "2", true),
            ("True", "", "2", false),
            ("Unknown", "", "2", false),
        ] {
            let ready = json!({"type": "Ready", "status": status, "message": message});
            let status = json!({"conditions": [ready], "nodeInfo": {"bootID": boot}});
            let node = json!({"metadata": {"uid": "u"}, "status": status});
            let node: CachedNode = from_value(node).unwrap();
            shutdowns.update(&node);
            assert_eq!(shutdowns.contains(&node), expected, "{status}");
        }
    }
}
