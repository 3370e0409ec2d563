//! Reads a Node's conditions, hold and boot ID.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeCondition};
use kube::ResourceExt;
use swimlet_fence::Ready;
use swimlet_judge::{Lifecycle, Verdict};
use swimlet_kube_io::{DRAIN_CONDITIONS, Hold, reports_shutdown};

pub(crate) fn conditions(node: &Node) -> impl Iterator<Item = &NodeCondition> {
    node.status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten())
}

pub(crate) fn ready(node: &Node) -> Ready {
    let ready = conditions(node).find(|condition| condition.type_ == "Ready");
    match ready.map(|condition| (&*condition.status, condition.reason.as_deref())) {
        Some(("True", _)) => Ready::True,
        Some(("Unknown", reason)) if reason == Verdict::Unreachable.reason() => Ready::Marked,
        Some(("Unknown", _)) => Ready::Unknown,
        _ => Ready::False,
    }
}

pub(crate) fn has_condition(node: &Node, kind: Lifecycle) -> bool {
    conditions(node).any(|condition| condition.type_ == kind.as_str() && condition.status == "True")
}

pub(crate) fn is_in_maintenance(node: &Node) -> bool {
    let mut kinds = Lifecycle::ALL.into_iter();
    kinds.any(|kind| !DRAIN_CONDITIONS.contains(&kind) && has_condition(node, kind))
}

pub(crate) fn has_drain_condition(node: &Node) -> bool {
    DRAIN_CONDITIONS
        .iter()
        .any(|kind| has_condition(node, *kind))
}

pub(crate) fn is_held(node: &Node) -> bool {
    Hold::among(node.annotations()).is_some_and(|hold| hold.stands(Timestamp::now()))
}

pub(crate) fn announces_shutdown(node: &Node) -> bool {
    let ready = conditions(node).find(|condition| condition.type_ == "Ready");
    let message = ready.and_then(|condition| condition.message.as_deref());
    message.is_some_and(reports_shutdown)
        || has_condition(node, Lifecycle::GracefulNodeShutdownInProgress)
}

pub(crate) fn boot_id(node: &Node) -> String {
    let info = node
        .status
        .as_ref()
        .and_then(|status| status.node_info.as_ref());
    info.map(|info| info.boot_id.chars().take(64).collect())
        .unwrap_or_default()
}
