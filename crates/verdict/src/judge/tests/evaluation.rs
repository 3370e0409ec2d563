//! What an evaluation, a dropped sign of life and a change of policy do to a node's case.

use super::*;
use crate::constants::NODE_REQUESTS_PER_SECOND;
use crate::suspicion::Round;
use crate::tests::{REFUSAL, check};

fn evaluate(scene: &mut Scene) {
    scene.judge.evaluate(scene.slot);
}

/// Adds a full round that was sent without a quorum.
pub(super) fn verify_without_quorum(scene: &mut Scene) {
    let case = scene.node_mut().open_case(at(100));
    case.open_round(Round::new(101, at(100), 1, false), true, secs(1));
    for verifier in (1..=3).map(MemberKey) {
        case.findings(101, verifier).unwrap().add(check(&SILENCE));
    }
}

#[test]
fn an_agent_that_stopped_with_its_kubelet_still_counts_as_stopped_after_one_answer() {
    for (refused_at, has_stopped) in [(95, true), (96, false)] {
        let mut scene = crash();
        scene.node_mut().case = None;
        scene.node_mut().verify(refused_at, &[REFUSAL; 3]);
        evaluate(&mut scene);
        scene.node_mut().hear(at(100));
        let facts = scene.judge.view().facts(scene.node());
        assert_eq!(facts.has_agent_stopped, has_stopped);
    }
}

#[test]
fn a_dropped_sign_of_life_withdraws_a_queued_decision_at_once() {
    let mut scene = with(&crash(), Scene::decide);
    scene.judge.restart_evidence(at(100), MemberKey(0));
    assert!(scene.node().marks.pending().is_none());
}

#[test]
fn a_heartbeat_still_refutes_the_witnesses_after_a_dropped_sign_of_life() {
    each_causes(
        &crash(),
        |scene| {
            let mut scene = scene.clone();
            scene.judge.restart_evidence(at(100), MemberKey(0));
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
    assert_eq!(scene.node_mut().open_case(at(130)).rounds().count(), 0);
}

#[test]
fn a_mark_that_lacks_only_a_confirmed_quorum_asks_for_the_quorum_check() {
    each_causes(
        &crash(),
        |scene| {
            let mut scene = with(scene, evaluate);
            scene.node_mut().open_case(at(100)).awaits_majority(at(100))
        },
        &[verify_without_quorum],
    );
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
            scene.judge.set_policy(at(100), node, Some(policy));
            scene.node_mut().open_case(at(100)).rounds().count() == 0
        },
        &[
            |scene| scene.node_mut().policy.as_mut().unwrap().mode = Mode::Enforce,
            |scene| scene.node_mut().marks.forget(),
        ],
    );
}

#[test]
fn only_a_leader_with_a_working_api_server_finds_that_most_kubelets_have_failed() {
    each_prevents(
        &api_outage(),
        |scene| {
            let judge = with(&scene.judge, Judge::update_doubts);
            judge.breakers.most_kubelets_failed_at.is_some()
        },
        &[Scene::step_down, Scene::lose_api, |scene| *scene = crash()],
    );
}

#[test]
fn a_request_through_a_node_over_the_rate_limit_counts_as_postponed() {
    for (earlier, expected) in [(0, (1, 0)), (NODE_REQUESTS_PER_SECOND, (0, 1))] {
        let mut scene = crash();
        scene.judge.on_leases_suffice(false);
        scene.node_mut().turn_lease_off();
        scene.judge.update_doubts();
        for _ in 0..earlier {
            assert!(scene.judge.node_requester.send(at(100), &mut node(7)));
        }
        scene.judge.request_through_nodes();
        let stats = scene.judge.request_stats();
        assert_eq!((stats.sent, stats.postponed), expected);
    }
}
