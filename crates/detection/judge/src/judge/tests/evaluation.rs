//! What an evaluation, a dropped sign of life and a change of policy do to a node's suspicion.

use super::*;
use crate::evidence::suspicion::Round;
use crate::tests::check;

fn evaluate(scene: &mut Scene) {
    scene.judge.evaluate(scene.slot);
}

/// Adds a full round that was sent without a quorum.
pub(super) fn verify_without_quorum(scene: &mut Scene) {
    let suspicion = scene.node_mut().open_suspicion(at(100));
    suspicion.open_round(Round::new(101, at(100), 1, false), true, secs(1));
    for verifier in (1..=3).map(MemberKey) {
        suspicion
            .findings(101, verifier)
            .unwrap()
            .add(check(&SILENCE));
    }
}

#[test]
fn a_dropped_sign_of_life_withdraws_a_queued_decision_at_once() {
    let mut scene = with(&crash(), Scene::decide);
    scene
        .judge
        .handle(at(100), crate::Input::SignOfLifeDropped(MemberKey(0)));
    assert!(scene.node().marks.pending().is_none());
}

#[test]
fn a_heartbeat_still_refutes_the_witnesses_after_a_dropped_sign_of_life() {
    each_causes(
        &crash(),
        |scene| {
            let mut scene = scene.clone();
            scene
                .judge
                .handle(at(100), crate::Input::SignOfLifeDropped(MemberKey(0)));
            scene.node().objections.cut_off().is_some()
        },
        &[|scene| scene.node_mut().echo(99)],
    );
}

#[test]
fn a_write_whose_outcome_never_arrives_is_counted_and_verified_again() {
    let mut scene = with(&crash(), Scene::decide);
    scene.judge.now = at(130);
    evaluate(&mut scene);
    assert_eq!(scene.judge.stats().outcomes_lost, 1);
    assert_eq!(scene.node_mut().open_suspicion(at(130)).rounds().count(), 0);
}

#[test]
fn a_new_policy_restarts_verification_only_for_an_observed_decision_whose_mode_changes() {
    let mut scene = crash();
    scene.node_mut().policy = Some(Policy::new(Mode::Observe, Profile::Default).into());
    scene.complete(Verdict::Unreachable, WriteOutcome::WouldWrite);
    each_prevents(
        &scene,
        |scene| {
            let (mut scene, node) = (scene.clone(), &scene.node().seen.node);
            let policy = Policy::new(Mode::Enforce, Profile::Fast);
            scene.judge.handle(
                at(100),
                crate::Input::Policy {
                    node: node.clone(),
                    policy: Some(policy),
                },
            );
            scene.node_mut().open_suspicion(at(100)).rounds().count() == 0
        },
        &[
            |scene| scene.node_mut().policy.as_mut().unwrap().mode = Mode::Enforce,
            |scene| scene.node_mut().marks.forget(),
        ],
    );
}
