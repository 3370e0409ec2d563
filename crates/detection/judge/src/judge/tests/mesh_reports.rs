//! What the mesh's reports, answers and membership changes do to a suspicion.

use super::*;
use crate::Finding;
use crate::tests::{REFUSAL, TLS};

/// The number and the first verifier of the round that was just sent.
fn sent_round(scene: &mut Scene) -> (u32, MemberKey) {
    let sent = scene.outputs().into_iter().find_map(|output| match output {
        Output::Verify { round, asks } => Some((round, asks[0].verifier)),
        _ => None,
    });
    sent.unwrap()
}

#[test]
fn a_missed_probe_adds_nothing_once_the_host_has_answered() {
    each_prevents(
        &with(&crash(), |scene| scene.node_mut().suspicion = None),
        |scene| {
            let mut judge = scene.judge.clone();
            let missed = Finding::Missed { silent: secs(1) };
            judge.on_failure_report(MemberKey(1), MemberKey(0), missed, secs(0), 0);
            assert_eq!(judge.stats().accusers_overflow, 0);
            let suspicion = judge.world.nodes[scene.slot].suspicion.as_ref();
            suspicion.unwrap().is_accused()
        },
        &[|scene| scene.node_mut().verify(99, &[REFUSAL])],
    );
}

#[test]
fn a_suspicion_keeps_the_previous_observers_as_verifiers() {
    let mut scene = crash();
    for observer in [1, 2].map(MemberKey) {
        scene.judge.on_observers(MemberKey(0), vec![observer]);
    }
    let suspicion = scene.node().suspicion.as_ref().unwrap();
    assert_eq!(suspicion.asked().collect::<Vec<_>>(), [MemberKey(1)]);
}

#[test]
fn a_tls_answer_shows_that_a_node_is_not_cut_off_from_its_peers() {
    for (answer, is_cut_off) in [(TLS, false), (REFUSAL, true), (SILENCE, true)] {
        let mut scene = crash();
        let suspect = scene.node_mut();
        suspect.seen.addresses = vec!["192.0.2.7".parse().unwrap()];
        suspect.observers.members = vec![MemberKey(1)];
        suspect.objections.refute_witnesses();
        suspect.restart_rounds(at(100));
        let judge = &mut scene.judge;
        judge.rounds.pace.renew(at(100));
        let plan = judge.rounds.plan(&judge.view(), judge.delay);
        judge
            .rounds
            .start(at(100), &plan, &mut judge.world.nodes, &mut judge.outbox);
        let (round, verifier) = sent_round(&mut scene);
        scene.judge.on_verified(verifier, round, 0, &[answer]);
        assert_eq!(scene.node().objections.cut_off().is_some(), is_cut_off);
    }
}
