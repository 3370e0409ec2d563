//! Describes heartbeat requests, proof of life and suspect nodes, for `status`, `explain` and `doctor`.

use super::text::{age, count};
use swimlet_api::v1;

/// The longest time to mark a crashed node whose kubelet cannot be asked, with the default Lease.
pub(super) const DETECTION_WITHOUT_REQUESTS_S: u64 = 15;
/// The same with a slow Lease, or none.
pub(super) const SLOW_LEASE_DETECTION_WITHOUT_REQUESTS_S: u64 = 60;

/// Describes what it costs that a kubelet cannot be asked through its pod.
pub(super) fn cost_without_requests() -> String {
    format!(
        "Without heartbeat requests through its pod, a node's crash takes up to {DETECTION_WITHOUT_REQUESTS_S} s to \
         detect with default Leases (about 31 s if its agent had stopped), and {SLOW_LEASE_DETECTION_WITHOUT_REQUESTS_S} s \
         with slow ones. If its Node cannot carry them either, a live node with a slow Lease and \
         no peers can be marked after 50 s"
    )
}

/// Whether the aggregator may send heartbeat requests through Nodes.
pub(super) fn sends_requests_through_nodes(status: &v1::Status) -> bool {
    status.settings["node-requests"]["value"] == "true"
}

/// Whether the node is shown as Suspect: its verdict is Alive, but a failure is being verified.
pub(super) fn is_suspect(node: &v1::Standing) -> bool {
    let account = node.account.as_ref();
    (node.suspected && node.verdict == "Alive")
        || account.is_some_and(|it| it.health == v1::account::Health::Suspect)
}

/// Describes one node's latest request and its answer.
pub(super) fn of_node(request: &v1::HeartbeatRequest) -> String {
    let sent = request
        .asked_ms_ago
        .map(|ms| format!("sent {} ago; ", age(ms)));
    let took = request.answered_in_ms.map(|ms| match ms {
        0..1_000 => format!(" in {ms} ms"),
        _ => format!(" after {}", age(ms)),
    });
    let (sent, took) = (sent.unwrap_or_default(), took.unwrap_or_default());
    format!("{sent}{}{took}", request.summary)
}

/// The number of unmarked nodes with an agent.
pub(super) fn with_agent(requests: &v1::HeartbeatRequests) -> u64 {
    let unaskable = requests.unsupported.saturating_add(requests.no_pod);
    requests.askable.saturating_add(unaskable)
}

/// The number of unmarked nodes with an agent whose Leases do not suffice as proof of life.
pub(super) fn needing_proof(proof: &v1::ProofOfLife) -> u64 {
    let others = [proof.failing, proof.never_passed, proof.no_answer];
    others.into_iter().fold(proof.passing, u64::saturating_add)
}

/// Describes a shared cause that affects `nodes` nodes.
pub(super) fn shared_cause(nodes: u64) -> String {
    let nodes = count(nodes, "node");
    format!(
        "{nodes} lack proof of life at once, so swimlet delays marking those that may still serve"
    )
}

/// Describes how many nodes can receive a heartbeat request.
pub(super) fn coverage(requests: &v1::HeartbeatRequests) -> String {
    let all = count(with_agent(requests), "node");
    format!("{} of {all} with an agent can be asked", requests.askable)
}
