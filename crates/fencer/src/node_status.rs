//! Reads a Node's conditions and boot ID.

use k8s_openapi::api::core::v1::{Node, NodeCondition};
use swimlet_fence::Ready;
use swimlet_verdict::Verdict;

pub(crate) fn conditions(node: &Node) -> impl Iterator<Item = &NodeCondition> {
    node.status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten())
}

pub(crate) fn ready(node: &Node) -> Ready {
    let ready = conditions(node).find(|condition| condition.type_ == "Ready");
    match ready.map(|it| (&*it.status, it.reason.as_deref())) {
        Some(("True", _)) => Ready::True,
        Some(("Unknown", reason)) if reason == Verdict::Unreachable.reason() => Ready::Marked,
        Some(("Unknown", _)) => Ready::Unknown,
        _ => Ready::False,
    }
}

pub(crate) fn boot_id(node: &Node) -> String {
    let info = node
        .status
        .as_ref()
        .and_then(|status| status.node_info.as_ref());
    info.map(|info| info.boot_id.chars().take(64).collect())
        .unwrap_or_default()
}
