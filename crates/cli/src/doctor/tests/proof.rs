//! Proof of life, a shared cause, and the labels of circuit breakers that have a new meaning.

use super::*;

const NAME: &str = "proof of life";

fn proof(facts: &mut Facts) -> &mut v1::ProofOfLife {
    status(facts, 0).proof.insert(v1::ProofOfLife {
        passing: 5,
        ..v1::ProofOfLife::default()
    })
}

#[test]
fn the_proof_check_is_shown_only_where_leases_do_not_suffice() {
    let shown = |passing| {
        let mut facts = healthy();
        proof(&mut facts).passing = passing;
        let check = checks::all(&facts).into_iter().find(|it| it.name == NAME);
        check.map(|check| check.health)
    };
    assert_eq!((shown(0), shown(6)), (None, Some(Health::Fine)));
}

#[test]
fn nodes_that_must_keep_their_lease_are_named() {
    let words = ["never passed on 1", "1 node must keep", "node-4"];
    finds(NAME, Health::Odd, &words, |facts| {
        let proof = proof(facts);
        (proof.never_passed, proof.keep_lease) = (1, 1);
        proof.keep_lease_names = vec!["node-4".to_owned()];
    });
    finds(NAME, Health::Odd, &["5 of 6", "fails on 1"], |facts| {
        proof(facts).failing = 1;
    });
    let found = findings(|facts| {
        proof(facts);
        requests(status(facts, 0)).failing = true;
    });
    let (.., reason) = found.iter().find(|(name, ..)| *name == NAME).unwrap();
    assert!(reason.contains("Every node must keep"), "{reason}");
}

#[test]
fn a_shared_cause_is_reported_under_any_lease_setting() {
    finds("shared cause", Health::Broken, &["4 nodes"], |facts| {
        status(facts, 0).shared_cause = Some(4);
    });
}

#[test]
fn a_pools_limit_reports_itself_and_departed_agents_restrict_nothing() {
    finds("writes", Health::Odd, &["maxMarked"], |facts| {
        status(facts, 0).brakes = vec!["share".to_owned()];
    });
    finds("writes", Health::Odd, &["not restricted"], |facts| {
        status(facts, 0).brakes = vec!["covered-by-none".to_owned()];
    });
}
