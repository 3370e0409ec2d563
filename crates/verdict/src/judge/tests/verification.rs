//! How often a node is verified and by which members, and when the quorum is checked.

use swimlet_protocol::frame::SUBJECTS_MAX;

use super::*;
use crate::constants::{
    ADDRESSES_MAX, ALL_LEFT_WITHIN, ASKS_MAX, DIRECT_CHECK_INTERVAL, FAST_ROUNDS_FOR,
    FEW_CASES_MAX, LEFT_CHECK_INTERVAL, MANY_CASES, ROUND_INTERVAL,
};
use crate::tests::{REFUSAL, TLS, check};
use crate::{Lifecycle, verifiers};

fn start_round(scene: &mut Scene) {
    let now = scene.judge.now;
    scene.node_mut().open_case(now).verify_by(now);
    let judge = &mut scene.judge;
    let plan = judge.rounds.plan(&judge.view(), judge.delay);
    let nodes = &mut judge.world.nodes;
    judge.rounds.start(now, &plan, nodes, &mut judge.outbox);
}

/// The time between a round that starts now and the next one.
fn interval(scene: &Scene) -> Duration {
    let (mut scene, now) = (with(scene, start_round), scene.judge.now);
    scene.node_mut().open_case(now).next_round_at().since(now)
}

fn is_at_full_rate(scene: &Scene) -> bool {
    interval(scene) == ROUND_INTERVAL
}

fn mark(scene: &mut Scene) {
    scene.node_mut().marks.decide(queued(Verdict::Unreachable));
}

fn answer_tls(scene: &mut Scene) {
    scene.node_mut().verify(100, &[TLS]);
}

/// The host refuses a connection, which clears its accusers.
fn refuse(scene: &mut Scene) {
    scene.node_mut().verify(100, &[REFUSAL]);
}

fn leave(scene: &mut Scene) {
    scene.node_mut().contact.leave(at(100));
}

#[test]
fn a_node_is_verified_at_the_full_rate_only_while_a_mark_may_need_witnesses() {
    each_prevents(
        &crash(),
        is_at_full_rate,
        &[
            mark,
            answer_tls,
            |scene| scene.node_mut().objections.refute_witnesses(),
            |scene| scene.judge.now = at(96) + FAST_ROUNDS_FOR,
        ],
    );
    each_prevents(&with(&crash(), refuse), is_at_full_rate, &[leave]);
    each_prevents(&with(&crash(), leave), is_at_full_rate, &[refuse]);
}

#[test]
fn an_old_case_keeps_the_full_rate_while_its_mark_waits() {
    each_causes(
        &with(&crash(), |scene| scene.judge.now = at(200)),
        is_at_full_rate,
        &[Scene::mark_pods, |scene| {
            scene.node_mut().open_case(at(200)).await_majority(at(200));
        }],
    );
}

#[test]
fn many_undecided_cases_get_about_half_as_many_rounds() {
    let mut scene = crash();
    for (cases, millis) in [(MANY_CASES, 1_000), (MANY_CASES + 1, 1_900)] {
        scene.judge.census.undecided = cases;
        assert_eq!(interval(&scene), Duration::from_millis(millis));
    }
}

#[test]
fn a_live_host_is_checked_more_often_while_it_may_follow_its_agent() {
    fn crash_agent(scene: &mut Scene) {
        scene.node_mut().contact.hear(at(95));
    }
    fn leave_with_pod(scene: &mut Scene) {
        scene.node_mut().add_pod();
        leave(scene);
    }
    fn shut_down(scene: &mut Scene) {
        let node = scene.node_mut();
        node.set_status(ReadyStatus::False);
        node.seen.lifecycle = vec![Lifecycle::GracefulNodeShutdownInProgress];
        node.track_shutdown(at(100));
    }
    let scene = with(&crash(), answer_tls);
    let is_watched = |scene: &Scene| interval(scene) == LEFT_CHECK_INTERVAL;
    each_causes(
        &scene,
        is_watched,
        &[crash_agent, leave_with_pod, shut_down],
    );
    each_prevents(
        &with(&scene, crash_agent),
        is_watched,
        &[leave, |scene| scene.judge.census.open = FEW_CASES_MAX + 1],
    );
    each_prevents(
        &with(&scene, leave_with_pod),
        is_watched,
        &[|scene| scene.judge.now = at(101) + ALL_LEFT_WITHIN],
    );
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
    assert_eq!(node.open_case(at(110)).next_round_at(), at(111));
    assert_eq!(node.heartbeats.fingerprint(), None);
}

#[test]
fn a_round_requests_the_list_of_observers_if_that_may_be_outdated() {
    let mut scene = crash();
    scene.node_mut().observers.members = vec![MemberKey(1)];
    each_causes(
        &scene,
        |scene| {
            let (outputs, subject) = (with(scene, start_round).outputs(), MemberKey(0));
            outputs.contains(&Output::Observe { subject })
        },
        &[
            |scene| scene.node_mut().observers.members.clear(),
            |scene| scene.node_mut().observers.is_stale = true,
            mark,
        ],
    );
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
fn requests_beyond_the_limit_are_dropped_and_counted() {
    let mut judge = crash().judge;
    let agents: Vec<_> = (0..).map(MemberKey).take(ASKS_MAX + 1).collect();
    judge
        .rounds
        .start_quorum_check(at(100), &agents, &mut judge.outbox);
    let stats = judge.stats();
    assert_eq!((stats.asks_open, stats.asks_overflow), (ASKS_MAX, 1));
}

fn polled(scene: &Scene) -> Option<Vec<MemberKey>> {
    scene.judge.rounds.plan_quorum_check(&scene.judge.view())
}

#[test]
fn the_quorum_is_checked_at_intervals_and_only_for_a_silence_to_act_on() {
    let mut scene = crash();
    scene.node_mut().open_case(at(100)).flag_aggregator();
    let holder = scene.peer(1).name().clone();
    scene.judge.leadership.set_holder_host(Some(holder));
    each_prevents(
        &scene,
        |scene| polled(scene).is_some(),
        &[mark, refuse, Scene::step_down, |scene| {
            let judge = &mut scene.judge;
            judge
                .rounds
                .start_quorum_check(at(100), &[], &mut judge.outbox);
        }],
    );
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

#[test]
fn an_agent_that_has_left_is_no_verifier() {
    each_prevents(
        &crash(),
        |scene| verifiers::choose(&scene.judge.world, scene.node(), 0).contains(&MemberKey(1)),
        &[|scene| scene.peer(1).contact.leave(at(99))],
    );
}

#[test]
fn many_zones_take_turns_and_leave_room_for_a_verifier_from_the_nodes_own() {
    let mut scene = crash();
    for number in 10..16 {
        let mut observer = node(number);
        observer.seen.zone = format!("z{number}").parse().unwrap();
        scene.node_mut().observers.members.push(observer.seen.key);
        scene.judge.world.nodes.insert(observer);
    }
    // Member 99 is the aggregator, which verifies in every round.
    for (turn, keys) in [(0, [10, 11, 12, 13, 1, 99]), (1, [11, 12, 13, 14, 2, 99])] {
        let chosen = verifiers::choose(&scene.judge.world, scene.node(), turn);
        assert_eq!(chosen, keys.map(MemberKey));
    }
}

#[test]
fn a_silent_observer_that_may_be_alive_gives_a_vote_only_to_another_zone() {
    let mut scene = crash();
    (1..=3).for_each(|number| scene.peer(number).confirm(96));
    each_causes(
        &scene,
        |scene| !verifiers::voting_zones(&scene.judge.view(), scene.node(), |_| true).is_empty(),
        &[|scene| scene.peer(1).seen.zone = "b".parse().unwrap()],
    );
}
