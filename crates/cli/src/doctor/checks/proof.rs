//! Proof of life: the nodes that must keep their Lease, and a shared cause.

use super::super::super::requests::{needing_proof, shared_cause};
use super::super::super::text::count;
use super::super::Check;
use super::some;
use swimlet_api::v1;

const NAME: &str = "proof of life";
const KEEP: &str = "see docs/operate/relaxed.md#nodes-that-must-keep-their-lease";

/// Returns no check while Leases are the proof of life for every node and no shared cause lasts.
pub(super) fn checks(status: &v1::Status) -> impl Iterator<Item = Check> {
    let shared = status.shared_cause.map(|nodes| {
        Check::broken("shared cause", shared_cause(nodes))
            .next("see docs/operate/alerts.md#swimletmanycutofffromapi")
    });
    let proof = status.proof.as_ref().filter(|it| needing_proof(it) > 0);
    shared.into_iter().chain(proof.map(|it| nodes(status, it)))
}

fn nodes(status: &v1::Status, proof: &v1::ProofOfLife) -> Check {
    let all = count(needing_proof(proof), "node");
    let mut findings = vec![format!("the check passes on {} of {all}", proof.passing)];
    for (nodes, what) in [
        (proof.failing, "it fails on"),
        (proof.never_passed, "it has never passed on"),
        (proof.no_answer, "no result from"),
    ] {
        findings.extend((nodes > 0).then(|| format!("{what} {nodes}")));
    }
    let findings = findings.join("; ");
    let requests = status.heartbeat_requests.as_ref();
    if requests.is_some_and(|it| it.failing) {
        let reason = format!(
            "{findings}. Every node must keep the default Lease while heartbeat requests fail"
        );
        return Check::odd(NAME, reason).next(KEEP);
    }
    if proof.keep_lease > 0 {
        let reason = format!(
            "{findings}. {} must keep the default Lease, because the check does not work there or \
             the kubelet cannot be asked for a heartbeat: {}",
            count(proof.keep_lease, "node"),
            some(&proof.keep_lease_names)
        );
        return Check::odd(NAME, reason).next(KEEP);
    }
    if proof.failing > 0 {
        return Check::odd(NAME, findings).next(
            "kubectl -n swimlet-system logs -l app.kubernetes.io/component=agent --prefix | grep \
             'proof check'",
        );
    }
    Check::fine(NAME, findings)
}
