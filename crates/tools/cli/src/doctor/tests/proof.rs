//! The checks for proof of life, a shared cause, and the breaker labels `share` and `covered-by-none`.

use serde_json::json;

use super::super::node_leases::LeaseFacts;
use super::super::proof_checks::candidates;
use super::*;

const NAME: &str = "proof of life";

fn proof(facts: &mut Facts) -> &mut v1::ProofOfLife {
    let proof = &mut status(facts, 0).proof;
    *proof = v1::ProofOfLife {
        passing: 5,
        ..v1::ProofOfLife::default()
    };
    proof
}

#[test]
fn the_proof_check_is_shown_only_where_leases_do_not_suffice() {
    let shown = |passing| {
        let mut facts = healthy();
        proof(&mut facts).passing = passing;
        let check = checks::all(&facts)
            .into_iter()
            .find(|check| check.name == NAME);
        check.map(|check| check.health)
    };
    assert_eq!((shown(0), shown(6)), (None, Some(Health::Ok)));
}

#[test]
fn nodes_that_must_keep_their_lease_are_named() {
    let words = ["never passed on 1", "1 node must keep", "node-4"];
    assert_only_finding(NAME, Health::Warning, &words, |facts| {
        facts.leases.by_node.remove("node-4");
        let proof = proof(facts);
        (proof.never_passed, proof.keep_lease) = (1, 1);
        proof.keep_lease_names = vec!["node-4".to_owned()];
    });
    assert_only_finding(NAME, Health::Warning, &["5 of 6", "fails on 1"], |facts| {
        proof(facts).failing = 1;
    });
    assert_only_finding(NAME, Health::Warning, &["restart daemonset"], |facts| {
        let proof = proof(facts);
        (proof.passing, proof.failing) = (0, 6);
    });
    let found = findings(|facts| {
        proof(facts);
        requests(status(facts, 0)).failing = true;
    });
    let (.., reason) = found.iter().find(|(name, ..)| *name == NAME).unwrap();
    assert!(reason.contains("Every node must keep"), "{reason}");
}

/// The check for a cluster in which `node-4` and `node-5` need the default Lease. Only the verdicts
/// name the second, as if it were beyond the status's limit.
async fn with_leases(regime: &str, cluster: &Cluster) -> Check {
    let mut facts = healthy();
    status(&mut facts, 0).regime.regime = Some(regime.to_owned());
    let proof = proof(&mut facts);
    (proof.never_passed, proof.keep_lease) = (2, 2);
    proof.keep_lease_names = vec!["node-4".to_owned()];
    let second = &mut facts.verdicts.as_mut().unwrap().nodes[4];
    (second.name, second.keep_lease) = ("node-5".to_owned(), true);
    facts.leases = LeaseFacts::gather(cluster).await;
    let mut checks = checks::all(&facts).into_iter();
    checks.find(|check| check.name == NAME).unwrap()
}

/// `node-4` has the default Lease, and `node-5` one of this duration and age in seconds.
fn leases(duration: i32, age: i64) -> Cluster {
    let lease = |name: &str, duration: i32, age: i64| {
        let renewed = Timestamp::now() - SignedDuration::from_secs(age);
        let spec =
            json!({ "leaseDurationSeconds": duration, "renewTime": format!("{renewed:.6}") });
        json!({ "metadata": { "name": name }, "spec": spec })
    };
    server::listing(vec![lease("node-4", 40, 0), lease("node-5", duration, age)])
}

#[tokio::test]
async fn a_node_is_no_longer_named_once_its_lease_is_restored() {
    for slow in [leases(86_400, 0), leases(40, 600)] {
        let check = with_leases("relaxed", &slow).await;
        assert_eq!(check.health, Health::Warning);
        assert!(check.reason.contains("1 node must keep"), "{check:?}");
        assert!(check.reason.ends_with("heartbeat: node-5"), "{check:?}");
    }
    let check = with_leases("relaxed", &leases(40, 0)).await;
    assert_eq!(check.health, Health::Ok);
    assert!(check.reason.ends_with("in use on 2 nodes"), "{check:?}");

    let check = with_leases("standard", &leases(40, 0)).await;
    assert_eq!(check.health, Health::Ok);
    assert!(check.reason.ends_with(": node-4, node-5"), "{check:?}");

    let forbidden = server::cluster(|_, _| server::refusal(403, "no"));
    let check = with_leases("relaxed", &forbidden).await;
    assert_eq!(check.health, Health::Warning);
    assert!(check.reason.contains("node-5; cannot check"), "{check:?}");
}

#[test]
fn a_shared_cause_is_reported_under_any_lease_setting() {
    assert_only_finding("shared cause", Health::Failed, &["4 nodes"], |facts| {
        status(facts, 0).shared_cause = Some(4);
    });
}

#[test]
fn a_pool_at_its_limit_causes_a_warning_that_names_max_marked() {
    assert_only_finding("writes", Health::Warning, &["maxMarked"], |facts| {
        status(facts, 0).brakes = vec!["share".to_owned()];
    });
}

#[test]
fn the_shutdown_of_most_agents_is_reported_as_a_warning_and_not_as_a_restriction() {
    assert_only_finding("writes", Health::Warning, &["not restricted"], |facts| {
        status(facts, 0).brakes = vec!["covered-by-none".to_owned()];
    });
}

fn standing(name: &str, verdict: &str, request: &str, asked_s_ago: u64) -> v1::Standing {
    let request = json!({ "state": request, "asked_ms_ago": asked_s_ago * 1_000 });
    let node = json!({ "name": name, "verdict": verdict, "heartbeat_request": request });
    serde_json::from_value(node).unwrap()
}

fn report(name: &str, mut fields: serde_json::Value) -> v1::NodeReport {
    fields["standing"] = json!({ "name": name });
    serde_json::from_value(fields).unwrap()
}

fn check_named(name: &str, facts: &Facts) -> Check {
    let mut checks = checks::all(facts).into_iter();
    checks.find(|check| check.name == name).unwrap()
}

#[test]
fn each_failing_check_is_named_with_its_nodes() {
    let mut facts = healthy();
    proof(&mut facts).failing = 5;
    let failing = |self_check| json!({ "proof": { "state": "failing" }, "own_word": self_check });
    facts.node_reports = vec![
        report("a", failing(json!({ "kubelet_fails_ms": 1 }))),
        report("c", failing(json!({ "api_fails_ms": 1 }))),
        report("b", failing(json!({ "api_fails_ms": 1 }))),
        report("d", failing(json!({}))),
        report("well", json!({ "proof": { "state": "passing" } })),
    ];
    for (name, shared_cause) in [(NAME, None), ("shared cause", Some(4))] {
        status(&mut facts, 0).shared_cause = shared_cause;
        let reason = check_named(name, &facts).reason;
        for part in [
            "on a, the kubelet's health check fails",
            "on b, c, the agent cannot reach the API server",
            "on d, only the proof check fails",
        ] {
            assert!(
                reason.contains(part) && !reason.contains("well"),
                "{reason}"
            );
        }
    }
    let next = check_named(NAME, &facts).next.unwrap();
    assert!(next.starts_with("swimlet explain d "), "{next}");
}

#[test]
fn a_node_that_has_lost_its_runtime_gets_no_advice_to_keep_its_lease() {
    for (verdict, suspected) in [("Withheld", false), ("Left", false), ("Alive", true)] {
        let mut facts = healthy();
        let proof = proof(&mut facts);
        (proof.no_answer, proof.keep_lease) = (1, 1);
        facts.verdicts.as_mut().unwrap().nodes[0] = v1::Standing {
            keep_lease: true,
            suspected,
            ..standing("a", verdict, "unanswered", 9)
        };
        let found = json!({ "agent": v1::Found::AGENT_LEFT, "port": "refuses connections" });
        facts.node_reports = vec![report("a", json!({ "found": found }))];
        let check = check_named(NAME, &facts);
        let cause = "on a, the agent does not answer (kubelet port: refuses connections)";
        assert!(check.reason.ends_with(cause), "{check:?}");
        assert_eq!(check.health, Health::Warning);
        assert!(check.next.unwrap().starts_with("swimlet explain a "));
    }
}

#[test]
fn in_a_large_cluster_the_reports_of_the_failing_nodes_are_read() {
    let mut nodes = vec![standing("well", "Alive", "answered", 3_600); 100];
    nodes.extend([
        standing("asked", "Alive", "answered", 20),
        standing("marked", "Unreachable", "unanswered", 1),
        standing("suppressed", "Withheld", "unanswered", 7_200),
    ]);
    let names = Vec::from_iter(candidates(&nodes).map(|node| node.name.as_str()));
    assert_eq!(names[..3], ["suppressed", "asked", "well"]);
    assert_eq!(names.len(), 20);
}

/// The most recent request of the cluster may have gone to another node, and succeeded.
#[test]
fn the_nodes_whose_requests_fail_are_named() {
    let mut facts = healthy();
    facts.verdicts.as_mut().unwrap().nodes = vec![
        standing("a", "Alive", "failed", 30),
        standing("b", "Alive", "answered", 1),
        standing("c", "Alive", "failed", 3_600),
        standing("d", "Unreachable", "failed", 30),
    ];
    for (failing, nodes) in [
        (false, "1 of 6 nodes with an agent: a. "),
        (true, "2 of 6 nodes with an agent: a, c; "),
    ] {
        requests(status(&mut facts, 0)).failing = failing;
        let check = check_named("heartbeat requests", &facts);
        assert_eq!(check.health, Health::Warning);
        let start = format!("requests fail on {nodes}");
        assert!(check.reason.starts_with(&start), "{check:?}");
    }
}
