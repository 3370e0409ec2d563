//! Whether heartbeat requests work, and so can take the place of node Leases.

use super::heartbeats::Heartbeats;
use super::name_list;
use crate::doctor::facts::Facts;
use crate::doctor::proof_checks::has_marking_verdict;
use crate::doctor::{Check, Health};
use crate::enforcement::{all_are_enforced, all_are_observed};
use crate::requests::{cost_without_requests, coverage, sends_requests_through_nodes, with_agent};
use crate::text::count;
use swimlet_api::v1;

/// Reachable nodes that may have an unanswered request, since one may have just been asked.
const UNANSWERED_MAX: u64 = 1;
/// How long a failed request is reported while requests to other nodes succeed.
const FAILURE_REPORTED_FOR_MS: u64 = 5 * 60_000;
pub(in crate::doctor) const NO_AGGREGATOR: &str = "no aggregator responds";
pub(super) const OBSERVES: &str = "the mode is observe for some or all nodes";
pub(super) const RESTORE: &str = "first set nodeLeaseDurationSeconds: 40 on every kubelet, then remove \
    --node-monitor-grace-period from the controller managers";
const RESTORE_EXTERNAL: &str = "first set enableNodeLease: true on every kubelet, then \
    --node-liveness-source=kubelet on the controller managers";
const RUNBOOK: &str = "see docs/operate/alerts.md#swimletheartbeatrequestsunavailable";
const NAME: &str = "heartbeat requests";

/// Checks that the leader can ask the kubelet of every node with an agent for a heartbeat.
pub(super) fn heartbeat_requests(
    facts: &Facts,
    status: &v1::Status,
    heartbeats: &Heartbeats<'_>,
) -> Check {
    let check = check_requests(facts, status);
    let enforces = all_are_enforced(status);
    let (setting, restore) = match (heartbeats.is_external, enforces) {
        (true, true) => ("Kubernetes' own detection is off", RESTORE_EXTERNAL),
        (false, _) if heartbeats.are_relaxed(status) => ("Leases are slow or off", RESTORE),
        // The check `detection` reports observe mode with nothing behind it.
        _ => return check,
    };
    if (enforces && can_ask_every_kubelet(facts, status)) || check.health == Health::Unknown {
        return check;
    }
    // While requests work for some nodes, only the others are at risk.
    let requests = &status.heartbeat_requests;
    let works_on_some_nodes = requests.enabled && requests.askable > 0 && !requests.failing;
    let health = if works_on_some_nodes && enforces {
        Health::Warning
    } else {
        Health::Failed
    };
    let observe_note = if enforces {
        ""
    } else {
        " and the mode is observe for some or all nodes"
    };
    let reason = format!(
        "{}. {setting}{observe_note}, so some failures are detected late or not at all. Fix this \
         now, or restore the default Leases: {restore}",
        check.reason
    );
    Check::new(NAME, health, reason).next(RUNBOOK)
}

/// Checks heartbeat requests regardless of the Lease settings.
fn check_requests(facts: &Facts, status: &v1::Status) -> Check {
    let requests = &status.heartbeat_requests;
    if with_agent(requests) == 0 {
        return Check::unknown(NAME, "no node has an agent, so no kubelet can be asked");
    }
    if !requests.enabled && all_are_observed(status) {
        return Check::ok(NAME, "off in observe mode")
            .next("to see what enforce mode would mark, set heartbeat-requests to always");
    }
    if !requests.enabled {
        let reason = format!("off, so no kubelet is asked. {}", cost_without_requests());
        return Check::warning(NAME, reason).next("set heartbeat-requests to always");
    }
    let failed = failed_requests(facts, requests);
    let mut findings = vec![if failed.is_empty() {
        coverage(requests)
    } else {
        let all = count(with_agent(requests), "node");
        let names = name_list(&failed);
        format!(
            "requests fail on {} of {all} with an agent: {names}",
            failed.len()
        )
    }];
    if requests.unsupported > 0 {
        let nodes = count(requests.unsupported, "node");
        findings.push(format!("{nodes} with a kubelet before 1.34"));
    }
    if requests.no_pod > 0 {
        let nodes = count(requests.no_pod, "node");
        findings.push(format!("{nodes} without a usable agent pod"));
    }
    if !requests.unaskable_names.is_empty() {
        findings.push(format!(
            "affected: {}",
            name_list(&requests.unaskable_names)
        ));
    }
    if requests.failing {
        let failed = requests.failed;
        findings.push(format!("the latest request failed ({failed} in all)"));
    }
    if requests.unanswered > UNANSWERED_MAX {
        let nodes = count(requests.unanswered, "reachable node");
        findings.push(format!("{nodes} did not answer"));
    }
    let mut reason = findings.join("; ");
    if requests.failing || !failed.is_empty() || requests.askable < with_agent(requests) {
        reason = format!("{reason}. {}", cost_without_requests());
    }
    if requests_work(requests) && failed.is_empty() {
        Check::ok(NAME, reason)
    } else {
        Check::warning(NAME, reason).next(RUNBOOK)
    }
}

/// Whether requests work for every node with an agent, and there is such a node.
fn requests_work(requests: &v1::HeartbeatRequests) -> bool {
    let all = requests.askable > 0 && requests.askable == with_agent(requests);
    requests.enabled && all && !requests.failing && requests.unanswered <= UNANSWERED_MAX
}

/// Returns what swimlet lacks of the requirements in docs/operate/relaxed.md. While there is anything,
/// `doctor` advises no longer Leases, and scripts/kubeadm-leases refuses them.
pub(in crate::doctor) fn unmet_requirements(facts: &Facts) -> Vec<&'static str> {
    let Some(status) = facts.discovery.best_status() else {
        return vec![NO_AGGREGATOR];
    };
    let aggregators = facts.discovery.aggregators.iter();
    let responding = aggregators.filter(|pod| pod.status.is_some()).count();
    let mut down = facts.down.iter();
    let requirements = [
        (status.leads, "no aggregator leads"),
        (responding > 1, "only one aggregator responds"),
        (all_are_enforced(status), OBSERVES),
        (status.paused.is_none(), "swimlet is paused"),
        (
            can_ask_every_kubelet(facts, status),
            "heartbeat requests do not work on every node with an agent",
        ),
        (
            sends_requests_through_nodes(status),
            "heartbeat requests through Nodes are off, or their admission policy may refuse them",
        ),
        (
            down.all(|down| down.failed_mark.is_none()),
            "swimlet fails to mark a node",
        ),
    ];
    let unmet = requirements.into_iter().filter(|(is_met, _)| !is_met);
    unmet.map(|(_, lack)| lack).collect()
}

/// Old kubelets count if they can be asked through their Nodes.
fn can_ask_every_kubelet(facts: &Facts, status: &v1::Status) -> bool {
    let mut requests = status.heartbeat_requests.clone();
    if sends_requests_through_nodes(status) {
        let old = std::mem::take(&mut requests.unsupported);
        requests.askable = requests.askable.saturating_add(old);
    }
    requests_work(&requests) && failed_requests(facts, &requests).is_empty()
}

/// Returns the unmarked nodes whose latest heartbeat request could not be made.
fn failed_requests<'a>(facts: &'a Facts, requests: &v1::HeartbeatRequests) -> Vec<&'a str> {
    let is_current_failure = |request: &v1::HeartbeatRequest| {
        let is_recent = request.asked_ms_ago <= Some(FAILURE_REPORTED_FOR_MS);
        request.state == "failed" && (is_recent || requests.failing)
    };
    let nodes = facts.verdicts.iter().flat_map(|verdicts| &verdicts.nodes);
    nodes
        .filter(|node| !has_marking_verdict(node))
        .filter(|node| node.heartbeat_request.iter().any(is_current_failure))
        .map(|node| node.name.as_str())
        .collect()
}
