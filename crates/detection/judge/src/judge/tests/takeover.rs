//! A follower's verification of the other aggregators' hosts.

use super::*;
use crate::MemberChange;
use crate::asking::takeover::explains_disruption;

/// Another aggregator runs on the crashed node.
fn crashed_aggregator() -> Scene {
    let mut scene = crash();
    let host = Some(scene.node().name().clone());
    scene
        .judge
        .on_member(MemberKey(98), MemberChange::Joined, true, host, None);
    scene
}

fn flag(scene: &mut Scene) {
    let judge = &mut scene.judge;
    let leads = judge.leadership.is_leader();
    judge
        .takeover
        .flag_hosts(at(100), judge.config.me, leads, &mut judge.world);
}

#[test]
fn only_a_follower_with_witnesses_and_a_quorum_reports_a_silent_host() {
    let mut scene = with(&crashed_aggregator(), flag);
    scene.step_down();
    each_prevents(
        &scene,
        |scene| {
            !scene
                .judge
                .takeover
                .silent_hosts(&scene.judge.view())
                .is_empty()
        },
        &[
            |scene| assert!(scene.judge.leadership.set_leader(at(99), true)),
            |scene| scene.node_mut().objections.refute_witnesses(),
            |scene| scene.judge.census = scene.judge.world.census(at(200), 5),
            |scene| {
                scene.node_mut().restart_rounds(at(100));
                scene.node_mut().verify(100, &[SILENCE]);
            },
        ],
    );
}

#[test]
fn a_host_explains_an_election_once_it_was_verified_for_the_threshold() {
    let scene = with(&crashed_aggregator(), flag);
    for (step, time) in [(Step::Replicas, 97), (Step::Node, 100)] {
        assert!(!explains_disruption(at(time - 1), scene.node(), step));
        assert!(explains_disruption(at(time), scene.node(), step));
    }
}
