//! Replaced ServiceAccounts and missing bindings.

use super::*;

const NAME: &str = "service accounts";

/// Gives the aggregators pods that are a day old, and an account of this age.
fn account_of_age(facts: &mut Facts, minutes: i64) {
    let (name, ago) = ("swimlet-aggregator", |at| {
        now() - SignedDuration::from_mins(at)
    });
    facts.workloads.oldest_pods = [(name.to_owned(), ago(24 * 60))].into();
    facts.accounts.created = Some([(name.to_owned(), ago(minutes))].into());
}

fn all_reviews_fail(facts: &mut Facts, error: &str) {
    for pod in &mut facts.discovery.aggregators {
        pod.status = None;
        let why = format!("the aggregator cannot verify the token: {error}");
        pod.error = Some(ErrorKind::Unavailable.because(why));
    }
}

fn first_finding(facts: &Facts) -> Check {
    let mut checks = checks::all(facts).into_iter();
    checks.find(|check| check.health != Health::Ok).unwrap()
}

#[test]
fn an_account_that_is_younger_than_its_pods_is_named_until_their_tokens_are_renewed() {
    let words = ["younger than their pods: swimlet-aggregator"];
    assert_only_finding(NAME, Health::Warning, &words, |facts| {
        account_of_age(facts, 3)
    });
    for minutes in [61, 24 * 60] {
        assert_eq!(findings(|facts| account_of_age(facts, minutes)), []);
    }
    let restarted = findings(|facts| {
        account_of_age(facts, 3);
        facts.workloads.oldest_pods = facts.accounts.created.clone().unwrap();
    });
    assert_eq!(restarted, []);

    let mut facts = healthy();
    account_of_age(&mut facts, 3);
    all_reviews_fail(&mut facts, "the API server rejected the credentials");
    let check = first_finding(&facts);
    assert_eq!((check.name, check.health), (NAME, Health::Failed));
    assert!(check.next.unwrap().contains("rollout restart"));
}

#[test]
fn a_deleted_account_is_named() {
    let words = ["deleted: swimlet-aggregator"];
    assert_only_finding(NAME, Health::Failed, &words, |facts| {
        account_of_age(facts, 3);
        facts.accounts.created = Some([].into());
    });
}

#[test]
fn a_missing_binding_is_named_once_a_request_is_denied() {
    let mut facts = healthy();
    facts.accounts.missing_bindings = vec!["ClusterRoleBinding a".to_owned()];
    assert_eq!(worst(&checks::all(&facts)), Health::Ok);

    all_reviews_fail(&mut facts, "tokenreviews is forbidden: User b");
    let check = first_finding(&facts);
    assert!(check.reason.ends_with("missing: ClusterRoleBinding a"));

    // The fix is the same for a user who may not read bindings.
    facts.accounts.missing_bindings.clear();
    let unnamed = first_finding(&facts);
    assert_eq!(unnamed.reason.matches("tokenreviews").count(), 1);
    assert_eq!(unnamed.next, check.next);
    assert!(check.next.unwrap().starts_with("kubectl apply"));
}
