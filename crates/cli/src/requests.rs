//! Heartbeat requests and suspect nodes in words, for `status`, `explain` and `doctor`.

use super::text::{age, count};
use swimlet_api::v1;

/// Whether the node is shown as Suspect: its verdict is Alive, but it has an open case.
pub(super) fn is_suspect(node: &v1::Standing) -> bool {
    node.suspected && node.verdict == "Alive"
}

/// Describes one node's latest request and its answer.
pub(super) fn of_node(request: &v1::HeartbeatRequest) -> String {
    let asked = request
        .asked_ms_ago
        .map(|ms| format!("sent {} ago; ", age(ms)));
    let took = request.answered_in_ms.map(|ms| format!(" in {ms} ms"));
    let (asked, took) = (asked.unwrap_or_default(), took.unwrap_or_default());
    format!("{asked}{}{took}", request.summary)
}

/// The number of unmarked nodes with an agent.
pub(super) fn with_agent(requests: &v1::HeartbeatRequests) -> u64 {
    let unaskable = requests.unsupported.saturating_add(requests.no_pod);
    requests.askable.saturating_add(unaskable)
}

/// Says how many nodes can be asked.
pub(super) fn coverage(requests: &v1::HeartbeatRequests) -> String {
    let all = count(with_agent(requests), "node");
    format!("{} of {all} with an agent can be asked", requests.askable)
}
