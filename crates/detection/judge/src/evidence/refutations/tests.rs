//! The bounds on remembered refutations.

use super::*;
use crate::tests::at;

#[test]
fn only_a_new_accuser_in_a_full_table_evicts_the_one_refuted_longest_ago() {
    let (oldest, subject) = (MemberKey(7), MemberKey(u64::MAX));
    let mut refutations = Refutations::default();
    let accusers: Vec<_> = (0..).map(MemberKey).take(REFUTED_ACCUSERS_MAX).collect();
    refutations.record(at(0), &[oldest], subject);
    refutations.record(at(1), &accusers[..7], subject);
    refutations.record(at(1), &accusers[8..], subject);
    refutations.record(at(2), &[MemberKey(1)], subject);
    assert!(refutations.distrusts(at(2), oldest, 1));
    refutations.record(at(2), &[MemberKey(u64::MAX - 1)], subject);
    assert!(!refutations.distrusts(at(2), oldest, 1));
    assert_eq!(refutations.by_accuser.len(), REFUTED_ACCUSERS_MAX);
}

#[test]
fn only_enough_refutations_to_distrust_an_accuser_are_kept() {
    let (mut refutations, accuser) = (Refutations::default(), MemberKey(0));
    for subject in (1..).map(MemberKey).take(2 * REFUTED_MAX) {
        refutations.record(at(0), &[accuser], subject);
    }
    assert!(refutations.distrusts(at(0), accuser, 1_000));
    assert_eq!(refutations.by_accuser[&accuser].len(), REFUTED_MAX + 1);
}
