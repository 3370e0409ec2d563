use swimlet_protocol::{Check::Failing, Check::NeverWorked, Check::Passing};

use super::*;
use crate::tests::{at, secs};

fn passed_at(time: u64) -> ProofCheck {
    let mut proof = ProofCheck::default();
    proof.record(at(time), Some(secs(0)), None);
    proof
}

#[test]
fn one_closed_port_is_no_failure_and_an_unreached_kubelet_is_no_proof() {
    for (healthz, port, api, fails, passes) in [
        (Passing, Failing, Passing, false, true),
        (Failing, Passing, Passing, false, true),
        (Passing, NeverWorked, Passing, false, true),
        (NeverWorked, NeverWorked, Passing, false, false),
        (NeverWorked, Failing, Passing, true, false),
        (Passing, Passing, Failing, true, false),
    ] {
        let mut checks = SelfChecks::default();
        checks.record(at(1), healthz, port, api);
        let found = (checks.is_failing(), checks.passed_at().is_some());
        assert_eq!(found, (fails, passes), "{healthz:?} {port:?} {api:?}");
    }
}

#[test]
fn a_failure_outlasts_a_reordered_report_but_not_its_agent() {
    let mut checks = SelfChecks::default();
    checks.record(at(10), Failing, Failing, Passing);
    checks.record(at(9), Passing, Passing, Passing);
    checks.expire(at(40));
    assert!(checks.is_failing());
    checks.expire(at(41));
    assert!(!checks.is_failing());
}

#[test]
fn a_lost_request_is_repeated_early_but_an_old_agent_is_not_flooded() {
    let mut proof = passed_at(0);
    let asked: Vec<_> = (0..45)
        .filter(|time| proof.take_request(at(*time)))
        .collect();
    assert_eq!(asked, [9, 11, 13, 15, 17, 19, 21, 23, 32, 41]);
}

#[test]
fn a_check_that_cannot_work_is_not_shown_as_failing() {
    let mut proof = ProofCheck::default();
    proof.record(at(10), None, Some(secs(1)));
    assert_eq!(proof.status(at(10)), ProofStatus::NeverPassed);
    proof.record(at(20), Some(secs(5)), Some(secs(1)));
    assert_eq!(proof.status(at(45)), ProofStatus::Failing);
    assert_eq!(proof.status(at(46)), ProofStatus::NoAnswer);
}
