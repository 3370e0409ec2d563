//! What a tick confirms and requests, and when it makes a leader step down.

use super::*;
use crate::MemberChange::Joined;
use crate::constants::SAMPLE_MIN;
use crate::tests::TLS;

fn tick(scene: &mut Scene) {
    scene.judge.tick();
}

/// The node has no suspicion, and its agent was last heard at 0 s.
fn without_suspicion() -> Scene {
    with(&crash(), |scene| *scene.node_mut() = node(0))
}

fn add_nodes(scene: &mut Scene, count: usize, history: fn(&mut Node)) {
    for mut added in (5..).take(count).map(node) {
        history(&mut added);
        scene.judge.world.nodes.insert(added);
    }
}

#[test]
fn a_silence_is_not_confirmed_within_a_direct_check_of_a_tls_answer() {
    for (answered, confirmed_at) in [(88, Some(at(100))), (89, None)] {
        let mut scene = without_suspicion();
        scene.node_mut().verify(answered, &[TLS]);
        scene.node_mut().verify(99, &[SILENCE; 3]);
        tick(&mut scene);
        assert_eq!(scene.node().confirmed_at(), confirmed_at);
    }
}

#[test]
fn a_new_member_makes_the_observers_of_suspects_stale() {
    let mut scene = with(&crash(), tick);
    assert!(!scene.node().observers.is_stale);
    scene
        .judge
        .on_member(MemberKey(7), Joined, false, None, None);
    tick(&mut scene);
    assert!(scene.node().observers.is_stale);
    assert!(!scene.peer(1).observers.is_stale);
}

#[test]
fn only_a_leader_that_reaches_the_api_server_requests_heartbeats() {
    each_prevents(
        &with(&crash(), |scene| scene.node_mut().add_pod()),
        |scene| with(scene, tick).judge.request_stats().sent == 1,
        &[Scene::step_down, Scene::lose_api],
    );
}

#[test]
fn a_sample_does_not_answer_for_a_suspect_whose_request_waits_for_the_client() {
    let mut scene = crash();
    scene.node_mut().add_pod();
    add_nodes(&mut scene, SAMPLE_MIN, |suspect| {
        suspect.miss(96);
        suspect.ask(97);
    });
    each_prevents(
        &scene,
        |scene| {
            let echoes = with(scene, tick).judge.echoes;
            echoes.sample_unanswered(scene.node()).is_some()
        },
        &[|scene| {
            scene
                .judge
                .handle(at(100), crate::Input::RequestBacklog(true))
        }],
    );
}

#[test]
fn an_isolated_leader_steps_down_unless_echoes_show_that_the_others_are_dead() {
    fn steps_down(scene: &Scene) -> bool {
        let outputs = with(scene, tick).outputs();
        (outputs.iter()).any(|output| matches!(output, Output::StepDown { .. }))
    }
    let mut scene = crash();
    (1..=3).for_each(|number| scene.peer(number).miss(99));
    scene.judge.leadership.lose_peer(at(99), None);
    tick(&mut scene);
    scene.judge.now = at(110);
    assert!(steps_down(&scene));
    scene.judge.echoes.confirm(prompt_echo(110));
    each_causes(
        &scene,
        steps_down,
        &[|scene| scene.judge.echoes.note_live_suspect(at(110), false)],
    );
}
