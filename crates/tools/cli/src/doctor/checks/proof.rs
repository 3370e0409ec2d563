//! Proof of life: which check fails where, the nodes that must keep their Lease, and a shared cause.

use std::collections::{BTreeMap, BTreeSet};

use super::{agent_error, name_list};
use crate::doctor::Check;
use crate::doctor::facts::Facts;
use crate::doctor::proof_checks::{failing_check, has_failed};
use crate::requests::{needing_proof, shared_cause};
use crate::text::{as_u64, count};
use swimlet_api::v1;

const NAME: &str = "proof of life";
const KEEP_LEASE_GUIDE: &str = "see docs/operate/relaxed.md#nodes-that-must-keep-their-lease";

/// Returns no check while Leases are the proof of life for every node and no shared cause lasts.
pub(super) fn checks(facts: &Facts, status: &v1::Status) -> impl Iterator<Item = Check> {
    let shared = status.shared_cause.map(|nodes| {
        let mut findings = vec![shared_cause(nodes)];
        let failing_checks = failing_checks(facts);
        findings.extend(failing_checks.iter().map(describe));
        let quote = agent_error(facts, failing_checks.values().flatten());
        Check::failed("shared cause", format!("{}{quote}", findings.join("; ")))
            .next("see docs/operate/alerts.md#swimletmanycutofffromapi")
    });
    let proof = Some(&status.proof).filter(|proof| needing_proof(proof) > 0);
    let proof = proof.map(|proof| proof_of_life(facts, status, proof));
    shared.into_iter().chain(proof)
}

fn proof_of_life(facts: &Facts, status: &v1::Status, proof: &v1::ProofOfLife) -> Check {
    let all = count(needing_proof(proof), "node");
    let mut findings = vec![format!("the check passes on {} of {all}", proof.passing)];
    for (nodes, what) in [
        (proof.failing, "it fails on"),
        (proof.never_passed, "it has never passed on"),
        (proof.no_answer, "no result from"),
    ] {
        findings.extend((nodes > 0).then(|| format!("{what} {nodes}")));
    }
    let failing_checks = failing_checks(facts);
    if status.shared_cause.is_none() {
        findings.extend(failing_checks.iter().map(describe));
    }
    let mut findings = findings.join("; ");
    if status.heartbeat_requests.failing {
        let reason = format!(
            "{findings}. Every node must keep the default Lease while heartbeat requests fail"
        );
        return Check::warning(NAME, reason).next(KEEP_LEASE_GUIDE);
    }
    let (with_default_lease, others) = split_by_default_lease(facts, proof);
    let verdicts = facts.verdicts.iter().flat_map(|verdicts| &verdicts.nodes);
    let failed = verdicts.filter(|node| has_failed(node));
    let failed = BTreeSet::from_iter(failed.map(|node| node.name.as_str()));
    let (failed, others): (Vec<_>, Vec<_>) =
        others.into_iter().partition(|name| failed.contains(name));
    let without_default_lease =
        (proof.keep_lease).saturating_sub(as_u64(with_default_lease.len() + failed.len()));
    if without_default_lease > 0 {
        let mut reason = format!(
            "{findings}. {} must keep the default Lease, because the check does not work there or \
             the kubelet cannot be asked for a heartbeat: {}",
            count(without_default_lease, "node"),
            name_list(&others)
        );
        reason.push_str(&agent_error(facts, &others));
        if let Some(fault) = &facts.leases.error {
            reason = format!("{reason}; cannot check their Leases: {fault}");
        }
        return Check::warning(NAME, reason).next(KEEP_LEASE_GUIDE);
    }
    if !with_default_lease.is_empty() {
        let nodes = count(as_u64(with_default_lease.len()), "node");
        findings = format!("{findings}. The default Lease is needed and in use on {nodes}");
        // Before the first kubelet changes, the operator must learn which ones to leave out.
        if status.regime.regime.as_deref() == Some("standard") {
            findings = format!("{findings}: {}", name_list(&with_default_lease));
        }
    }
    if proof.failing > 0 || !failed.is_empty() {
        if proof.failing > 0 && proof.passing == 0 {
            findings = format!(
                "{findings}. If the signing key of service accounts was replaced, run `kubectl -n \
                 {} rollout restart daemonset swimlet-agent`",
                facts.namespace
            );
        }
        findings.push_str(&agent_error(facts, failing_checks.values().flatten()));
        let mut affected = failed.iter().chain(failing_checks.values().flatten());
        let node = affected.find(|name| !with_default_lease.contains(name));
        let explain = facts.explain_command(node.unwrap_or(&"NODE"));
        return Check::warning(NAME, findings).next(explain);
    }
    Check::ok(NAME, findings)
}

/// The names of the nodes, by the check that fails on them.
fn failing_checks(facts: &Facts) -> BTreeMap<String, BTreeSet<&str>> {
    let mut checks = BTreeMap::<_, BTreeSet<_>>::new();
    for report in &facts.node_reports {
        if let Some((check, node)) = failing_check(report).zip(report.standing.as_ref()) {
            checks.entry(check).or_default().insert(node.name.as_str());
        }
    }
    checks
}

fn describe((check, nodes): (&String, &BTreeSet<&str>)) -> String {
    format!("on {}, {check}", name_list(&Vec::from_iter(nodes)))
}

/// Splits the nodes that need the default Lease into those that have it, and the others.
fn split_by_default_lease<'a>(
    facts: &'a Facts,
    proof: &'a v1::ProofOfLife,
) -> (Vec<&'a str>, Vec<&'a str>) {
    // The status names only the first nodes, and the verdicts may be unreadable.
    let flagged = facts.verdicts.iter().flat_map(|verdicts| &verdicts.nodes);
    let flagged = flagged
        .filter(|node| node.keep_lease)
        .map(|node| &node.name);
    let names = flagged.chain(&proof.keep_lease_names).map(String::as_str);
    let names = names.collect::<BTreeSet<_>>().into_iter();
    names.partition(|name| facts.leases.is_default(name))
}
