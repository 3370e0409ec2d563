//! Finds out which check fails on which node. It reads the leader's reports, because the logs of a node
//! whose kubelet has failed cannot be read.

use futures::future::join_all;
use swimlet_api::v1;
use swimlet_judge::Verdict;

use crate::aggregators::Discovery;
use crate::cluster::Cluster;

/// The most nodes whose report is read. Each takes a request to a leader that may be busy.
const REPORTS_MAX: usize = 20;

/// Returns the reports of the nodes that most likely lack proof of life; none if all have it.
pub(super) async fn gather(
    cluster: &Cluster,
    discovery: &Discovery,
    verdicts: Option<&v1::Verdicts>,
) -> Vec<v1::NodeReport> {
    let Some(verdicts) = verdicts.filter(|_| discovery.best_status().is_some_and(some_lack_proof))
    else {
        return Vec::new();
    };
    let reports = candidates(&verdicts.nodes).map(async |node| {
        let path = format!("nodes/{}", node.name);
        discovery.query_best(cluster, &path).await
    });
    join_all(reports).await.into_iter().flatten().collect()
}

fn some_lack_proof(status: &v1::Status) -> bool {
    let proof = &status.proof;
    status.shared_cause.is_some()
        || proof.failing > 0
        || proof.never_passed > 0
        || proof.no_answer > 0
}

/// The verdicts do not show a failing proof check, but the leader keeps sending heartbeat requests to
/// such a node. Marked nodes are left to other checks.
pub(super) fn candidates(nodes: &[v1::Standing]) -> impl Iterator<Item = &v1::Standing> {
    let mut nodes = Vec::from_iter(nodes.iter().filter(|node| !has_marking_verdict(node)));
    nodes.sort_by_key(|node| {
        let request = node.heartbeat_request.as_ref();
        let asked_ms_ago = request.and_then(|request| request.asked_ms_ago);
        let is_flagged = node.keep_lease || has_failed(node);
        (!is_flagged, asked_ms_ago.unwrap_or(u64::MAX))
    });
    nodes.into_iter().take(REPORTS_MAX)
}

/// Whether the leader marks the node, or would in observe mode.
pub(super) fn has_marking_verdict(node: &v1::Standing) -> bool {
    let mut verdicts = Verdict::WRITTEN.iter();
    verdicts.any(|verdict| verdict.as_str() == node.verdict)
}

/// Whether the node or its agent has failed, which no Lease setting would fix.
pub(super) fn has_failed(node: &v1::Standing) -> bool {
    let verdicts = [Verdict::Withheld, Verdict::Left, Verdict::AgentMissing];
    node.suspected
        || verdicts
            .iter()
            .any(|verdict| verdict.as_str() == node.verdict)
}

/// Describes the most basic check that fails on the node.
pub(super) fn failing_check(report: &v1::NodeReport) -> Option<String> {
    // The last self-check of an agent that is gone is out of date.
    if let Some(checks) = report
        .found
        .as_ref()
        .filter(|checks| checks.agent != "answers")
    {
        let port = &checks.port;
        return Some(format!("the agent does not answer (kubelet port: {port})"));
    }
    let self_check = report.own_word.clone().unwrap_or_default();
    let check = match report.proof.as_ref().map(|proof| proof.state.as_str()) {
        _ if self_check.kubelet_fails_ms.is_some() => "the kubelet's health check fails",
        _ if self_check.api_fails_ms.is_some() => "the agent cannot reach the API server",
        Some("failing") => {
            "only the proof check fails (possibly the agent does not reach its kubelet's port, or \
             the kubelet cannot use the API server or rejects the agent's token)"
        }
        Some("never-passed") => "the proof check has never passed",
        _ => return None,
    };
    Some(check.to_owned())
}
