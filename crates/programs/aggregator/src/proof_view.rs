//! Proof of life as `/v1` and the metrics show it.

use swimlet_judge::{Judge, ProofStatus, RequestStatus, Standing, Verdict};
use swimlet_process::catalogue;
use swimlet_protocol::NodeName;

use super::request_view;
use super::units::NAMES_MAX;
use swimlet_api::v1;

/// Counts the unmarked nodes with an agent by the state of their proof check.
pub(super) fn count_nodes(judge: &Judge) -> v1::ProofOfLife {
    let mut counts = v1::ProofOfLife::default();
    for Standing { node, verdict, .. } in judge.standings() {
        let name = &node.name;
        let (proof, request) = (judge.proof_status(name), request_view::latest(judge, name));
        add(&mut counts, name, verdict, proof, request);
    }
    counts
}

fn add(
    counts: &mut v1::ProofOfLife,
    name: &NodeName,
    verdict: Verdict,
    proof: ProofStatus,
    request: RequestStatus,
) {
    if !is_counted(verdict, request) {
        return;
    }
    let count = match proof {
        ProofStatus::NotNeeded => return,
        ProofStatus::NoAnswer => &mut counts.no_answer,
        ProofStatus::NeverPassed => &mut counts.never_passed,
        ProofStatus::Passing => &mut counts.passing,
        ProofStatus::Failing => &mut counts.failing,
    };
    *count += 1;
    if needs_lease(verdict, proof, request) {
        counts.keep_lease += 1;
        if counts.keep_lease_names.len() < NAMES_MAX {
            counts.keep_lease_names.push(name.to_string());
        }
    }
}

/// Whether the node is unmarked and has an agent. An agent pod that never joined the mesh counts:
/// its kubelet is asked for heartbeats.
fn is_counted(verdict: Verdict, request: RequestStatus) -> bool {
    let has_no_agent = verdict == Verdict::Unmonitored && request == RequestStatus::NoPod;
    !has_no_agent && verdict.reason().is_none()
}

/// Whether the node must keep the default Lease.
pub(super) fn needs_lease(verdict: Verdict, proof: ProofStatus, request: RequestStatus) -> bool {
    let check_cannot_work = matches!(proof, ProofStatus::NoAnswer | ProofStatus::NeverPassed);
    let cannot_request = matches!(request, RequestStatus::NoPod | RequestStatus::Unsupported);
    is_counted(verdict, request)
        && proof != ProofStatus::NotNeeded
        && (check_cannot_work || cannot_request)
}

/// Returns how many nodes a shared cause affects, while it lasts.
pub(super) fn shared_cause(judge: &Judge) -> Option<u64> {
    let nodes = judge.shared_cause()?;
    Some(u64::try_from(nodes).unwrap_or(u64::MAX))
}

pub(super) fn export(judge: &Judge) {
    let gauge = |nodes: u64| f64::from(u32::try_from(nodes).unwrap_or(u32::MAX));
    let counts = count_nodes(judge);
    for (state, nodes) in [
        ("passing", counts.passing),
        ("failing", counts.failing),
        ("never_passed", counts.never_passed),
        ("no_answer", counts.no_answer),
    ] {
        metrics::gauge!(catalogue::PROOF_NODES, "state" => state).set(gauge(nodes));
    }
    metrics::gauge!(catalogue::SHARED_CAUSE).set(gauge(shared_cause(judge).unwrap_or(0)));
}

/// Describes one node's proof check. A result outlasts the agent, so it says nothing about the present
/// if the node `is_suspected`.
pub(super) fn of_node(proof: ProofStatus, is_suspected: bool) -> v1::ProofCheck {
    let (state, summary) = match proof {
        ProofStatus::NotNeeded => ("not-needed", "not needed: Leases are the proof of life"),
        ProofStatus::NoAnswer => (
            "no-answer",
            "no result: the agent is missing or too old, or has not been asked yet",
        ),
        ProofStatus::NeverPassed => ("never-passed", "has never passed; the agent's log says why"),
        ProofStatus::Passing if is_suspected => (
            "passing",
            "passed in the agent's last report, which may predate the failure",
        ),
        ProofStatus::Passing => ("passing", "passed in the agent's last report"),
        ProofStatus::Failing => (
            "failing",
            "failed in the agent's last report; its log says why",
        ),
    };
    v1::ProofCheck {
        state: state.to_owned(),
        summary: summary.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `doctor` must name every node that swimlet cannot monitor without its Lease, and no node
    /// that has merely failed.
    #[test]
    fn a_node_needs_its_lease_without_a_proof_check_or_heartbeat_requests() {
        use ProofStatus::{Failing, NeverPassed, NoAnswer, NotNeeded, Passing};
        use RequestStatus::{NoPod, NotRequested, Unsupported};
        let mut counts = v1::ProofOfLife::default();
        for (name, verdict, proof, request) in [
            ("well", Verdict::Alive, Passing, NotRequested),
            ("failing", Verdict::Alive, Failing, NotRequested),
            ("leased", Verdict::Alive, NotNeeded, Unsupported),
            ("marked", Verdict::Unreachable, NoAnswer, NoPod),
            ("agentless", Verdict::Unmonitored, NoAnswer, NoPod),
            ("no-webhook", Verdict::Alive, NeverPassed, NotRequested),
            ("not-joined", Verdict::Unmonitored, NoAnswer, NotRequested),
            ("old-kubelet", Verdict::Alive, Passing, Unsupported),
            ("no-pod", Verdict::Alive, Passing, NoPod),
        ] {
            add(&mut counts, &name.parse().unwrap(), verdict, proof, request);
        }
        let names = ["no-webhook", "not-joined", "old-kubelet", "no-pod"];
        let expected = v1::ProofOfLife {
            passing: 3,
            failing: 1,
            never_passed: 1,
            no_answer: 1,
            keep_lease: 4,
            keep_lease_names: names.map(str::to_owned).into(),
        };
        assert_eq!(counts, expected);
    }
}
