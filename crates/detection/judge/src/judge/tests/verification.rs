//! The rounds of verification, and which agents a quorum check polls.

use swimlet_protocol::SUBJECTS_MAX;

use super::*;
use crate::constants::{ADDRESSES_MAX, DIRECT_CHECK_INTERVAL, ROUND_INTERVAL};
use crate::tests::{TLS, check};

fn start_round(scene: &mut Scene) {
    let now = scene.judge.now;
    scene.node_mut().open_suspicion(now).verify_by(now);
    let judge = &mut scene.judge;
    let plan = judge.rounds.plan(&judge.view(), judge.delay);
    let nodes = &mut judge.world.nodes;
    judge.rounds.start(now, &plan, nodes, &mut judge.outbox);
}

/// The time between a round that starts now and the next one.
fn interval(scene: &Scene) -> Duration {
    let (mut scene, now) = (with(scene, start_round), scene.judge.now);
    scene
        .node_mut()
        .open_suspicion(now)
        .next_round_at()
        .since(now)
}

fn answer_tls(scene: &mut Scene) {
    scene.node_mut().verify(100, &[TLS]);
}

#[test]
fn a_direct_check_that_finds_silence_resumes_the_full_rate_with_a_new_lease_baseline() {
    let mut scene = with(&crash(), answer_tls);
    scene.node_mut().seen.addresses = vec![[192, 0, 2, 1].into()];
    scene.node_mut().observers.members = vec![MemberKey(1)];
    scene.judge.now = at(110);
    assert_eq!(interval(&scene), DIRECT_CHECK_INTERVAL);
    start_round(&mut scene);
    let (rounds, nodes) = (&mut scene.judge.rounds, &mut scene.judge.world.nodes);
    let request = rounds.complete(1, MemberKey(1), nodes).unwrap();
    let node = &mut nodes[scene.slot];
    assert_eq!(node.heartbeats.fingerprint(), Some(1));
    rounds.record(at(110), node, &request, check(&SILENCE));
    assert_eq!(
        node.open_suspicion(at(110)).next_round_at(),
        at(110) + ROUND_INTERVAL
    );
    assert_eq!(node.heartbeats.fingerprint(), None);
}

#[test]
fn each_datagram_of_a_large_round_can_be_answered() {
    let mut scene = crash();
    for mut suspect in (5..).map(node).take(SUBJECTS_MAX / ADDRESSES_MAX + 1) {
        let addresses = (1..).map(|host| [192, 0, 2, host].into());
        suspect.seen.addresses = addresses.take(ADDRESSES_MAX).collect();
        suspect.miss(100);
        scene.judge.world.nodes.insert(suspect);
    }
    start_round(&mut scene);
    let mut answered = 0;
    for output in scene.outputs() {
        if let Output::Verify { round, .. } = output {
            let (rounds, nodes) = (&mut scene.judge.rounds, &mut scene.judge.world.nodes);
            answered += usize::from(rounds.complete(round, MemberKey(1), nodes).is_some());
        }
    }
    assert_eq!(answered, 2);
}

#[test]
fn a_suspicion_that_has_its_witnesses_leaves_a_short_budget_to_those_that_have_not_begun() {
    fn gets_round(scene: &Scene) -> bool {
        let mut scene = scene.clone();
        start_round(&mut scene);
        scene.node_mut().open_suspicion(at(100)).next_round_at() > at(100)
    }
    let mut scene = crash();
    assert!(gets_round(&scene));
    for mut suspect in (5..).map(node).take(20) {
        suspect.miss(100);
        scene.judge.world.nodes.insert(suspect);
    }
    each_causes(
        &scene,
        gets_round,
        &[
            |scene| scene.peer(3).confirm(99),
            |scene| scene.judge.delay.record(at(100), Duration::from_millis(20)),
        ],
    );
}

fn polled(scene: &Scene) -> Option<Vec<MemberKey>> {
    scene.judge.rounds.plan_quorum_check(&scene.judge.view())
}

#[test]
fn a_quorum_check_polls_the_sampled_live_agents_that_have_not_just_replied() {
    let mut scene = crash();
    // The highest keys are outside the sample of a large cluster.
    for mut unsampled in (u64::MAX - 200..u64::MAX).map(node) {
        unsampled.contact.hear(at(100));
        scene.judge.world.nodes.insert(unsampled);
    }
    scene.judge.now = at(101);
    scene.judge.census = scene.judge.world.census(at(101), 205);
    scene.peer(1).contact.record_reply(at(101));
    assert_eq!(polled(&scene).unwrap(), [2, 3, 4].map(MemberKey));
}
