//! Proof of life: the nodes that must keep their Lease, and a shared cause.

use std::collections::BTreeSet;

use super::super::super::requests::{needing_proof, shared_cause};
use super::super::super::text::{as_u64, count};
use super::super::Check;
use super::super::facts::Facts;
use super::name_list;
use swimlet_api::v1;

const NAME: &str = "proof of life";
const KEEP: &str = "see docs/operate/relaxed.md#nodes-that-must-keep-their-lease";

/// Returns no check while Leases are the proof of life for every node and no shared cause lasts.
pub(super) fn checks(facts: &Facts, status: &v1::Status) -> impl Iterator<Item = Check> {
    let shared = status.shared_cause.map(|nodes| {
        Check::broken("shared cause", shared_cause(nodes))
            .next("see docs/operate/alerts.md#swimletmanycutofffromapi")
    });
    let proof = status.proof.as_ref().filter(|it| needing_proof(it) > 0);
    let proof = proof.map(|it| nodes(facts, status, it));
    shared.into_iter().chain(proof)
}

fn nodes(facts: &Facts, status: &v1::Status, proof: &v1::ProofOfLife) -> Check {
    let all = count(needing_proof(proof), "node");
    let mut findings = vec![format!("the check passes on {} of {all}", proof.passing)];
    for (nodes, what) in [
        (proof.failing, "it fails on"),
        (proof.never_passed, "it has never passed on"),
        (proof.no_answer, "no result from"),
    ] {
        findings.extend((nodes > 0).then(|| format!("{what} {nodes}")));
    }
    let mut findings = findings.join("; ");
    let requests = status.heartbeat_requests.as_ref();
    if requests.is_some_and(|it| it.failing) {
        let reason = format!(
            "{findings}. Every node must keep the default Lease while heartbeat requests fail"
        );
        return Check::warning(NAME, reason).next(KEEP);
    }
    let (leased, others) = by_lease(facts, proof);
    let lacking = proof.keep_lease.saturating_sub(as_u64(leased.len()));
    if lacking > 0 {
        let mut reason = format!(
            "{findings}. {} must keep the default Lease, because the check does not work there or \
             the kubelet cannot be asked for a heartbeat: {}",
            count(lacking, "node"),
            name_list(&others)
        );
        if let Some(Err(fault)) = &facts.default_leases {
            reason = format!("{reason}; cannot check their Leases: {fault}");
        }
        return Check::warning(NAME, reason).next(KEEP);
    }
    if !leased.is_empty() {
        let nodes = count(as_u64(leased.len()), "node");
        findings = format!("{findings}. The default Lease is needed and in use on {nodes}");
        // Before the first kubelet changes, the operator must learn which ones to leave out.
        if status.regime.regime.as_deref() == Some("standard") {
            findings = format!("{findings}: {}", name_list(&leased));
        }
    }
    if proof.failing > 0 {
        if proof.passing == 0 {
            findings = format!(
                "{findings}. If the signing key of service accounts was replaced, run `kubectl -n \
                 {} rollout restart daemonset swimlet-agent`",
                facts.namespace
            );
        }
        return Check::warning(NAME, findings).next(format!(
            "kubectl -n {} logs -l app.kubernetes.io/component=agent --prefix | grep 'proof check'",
            facts.namespace
        ));
    }
    Check::ok(NAME, findings)
}

/// Splits the nodes that need the default Lease into those that have it, and the others.
fn by_lease<'a>(facts: &'a Facts, proof: &'a v1::ProofOfLife) -> (Vec<&'a str>, Vec<&'a str>) {
    // The status names only the first nodes, and the verdicts of older aggregators flag none.
    let flagged = facts.verdicts.iter().flat_map(|it| &it.nodes);
    let flagged = flagged.filter(|it| it.keep_lease).map(|it| &it.name);
    let names = flagged.chain(&proof.keep_lease_names).map(String::as_str);
    let leases = facts.default_leases.iter().flatten().next();
    let names = names.collect::<BTreeSet<_>>().into_iter();
    names.partition(|name| leases.is_some_and(|it| it.contains(*name)))
}
