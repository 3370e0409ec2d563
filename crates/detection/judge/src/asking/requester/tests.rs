//! Which kubelets get a heartbeat request or a control request, and how many at once.

use swimlet_protocol::MemberKey;

use super::*;
use crate::ReadyStatus;
use crate::facts::tests::Scene;
use crate::tests::{agent_pod, at, each_causes, each_prevents, node, with};

fn name(number: usize) -> NodeName {
    format!("n{number}").parse().unwrap()
}

/// A requester that has sent control requests to these nodes at `time`.
fn after_controls(numbers: &[usize], time: u64) -> Requester {
    let control = |number: &usize| (name(*number), at(time));
    Requester {
        controls: numbers.iter().map(control).collect(),
        ..Requester::default()
    }
}

#[test]
fn a_backlog_delays_requests_unless_they_fail_and_no_kubelet_echoes() {
    let (mut scene, mut requester) = (Scene::new(|_| ()), Requester::default());
    requester.set_backlog(true);
    requester.record_failure(at(99), None);
    assert_eq!(requester.room(&scene.view(), Delay::default()), 0);
    scene.echoes = EchoHealth::default();
    assert_eq!(requester.room(&scene.view(), Delay::default()), usize::MAX);
}

#[test]
fn a_limited_number_of_pods_is_kept_until_their_nodes_are_listed() {
    let mut requester = Requester::default();
    (0..=NODES_MAX).for_each(|number| requester.store_unplaced(name(number), agent_pod(1, 1)));
    assert_eq!(requester.counters().pods_overflow, 1);
    assert_eq!(requester.take_unplaced(&name(NODES_MAX)), None);
    assert_eq!(requester.take_unplaced(&name(0)), agent_pod(1, 1));
}

/// The rate limit may postpone a request by half a minute, and its wait of 35 s would begin only then.
#[test]
fn nodes_without_witnesses_take_turns_with_the_others() {
    let mut scene = Scene::new(|_| ());
    for number in 1..=4 {
        scene.peer(number).add_pod();
        scene.peer(number).miss(90);
    }
    let order = |scene: &Scene| {
        let slots = suspects(&scene.view()).into_iter();
        Vec::from_iter(slots.map(|slot| scene.world.nodes[slot].seen.key.0))
    };
    assert_eq!(order(&scene), [1, 2, 3, 4]);
    for number in [3, 4] {
        (scene.peer(number)).record_verdict(at(96), Verdict::Unverifiable, Rule::TooFewVerifiers);
    }
    assert_eq!(order(&scene), [1, 3, 2, 4]);
}

/// The nodes 1 and 2 have had open requests since 90 s.
fn two_unanswered() -> Scene {
    let mut scene = Scene::new(|_| ());
    (1..=2).for_each(|number| scene.peer(number).ask(90));
    scene
}

fn check_controls(scene: &Scene, sent_at: u64) -> EchoHealth {
    let mut echoes = scene.echoes.clone();
    after_controls(&[1, 2], sent_at).check_controls(at(100), &scene.world.nodes, &mut echoes);
    echoes
}

#[test]
fn only_overdue_control_requests_to_healthy_nodes_block_the_short_waits() {
    each_prevents(
        &two_unanswered(),
        |scene| check_controls(scene, 90).trusted_for(at(0)).is_zero(),
        &[
            |scene| scene.peer(1).requests = Default::default(),
            |scene| {
                scene.peer(1).echo(91);
                scene.peer(1).ask(95);
            },
            |scene| scene.peer(1).contact.leave(at(99)),
            |scene| scene.peer(1).set_status(ReadyStatus::False),
            |scene| scene.peer(1).fail_api_check(99),
            |scene| scene.peer(1).record_missing_proof(at(99), Some(at(99))),
        ],
    );
    let not_yet_due = check_controls(&two_unanswered(), 98);
    assert!(!not_yet_due.trusted_for(at(0)).is_zero());
}

#[test]
fn the_short_waits_restart_only_if_the_nodes_outlived_their_control_requests() {
    each_prevents(
        &two_unanswered(),
        |scene| {
            let mut echoes = check_controls(scene, 90);
            echoes.set_blocked(false);
            echoes.trusted_for(at(0)).is_zero()
        },
        &[|scene| {
            scene.peer(1).contact = Default::default();
            scene.peer(1).contact.hear(at(91));
        }],
    );
}

/// Node 4 has lacked proof of life, and has had an open request, since `time`. Node 1 has a pod.
fn measuring_since(time: u64) -> Scene {
    let mut scene = Scene::new(|_| ());
    scene.peer(4).fail_api_check(time);
    scene.peer(4).record_missing_proof(at(time), Some(at(time)));
    scene.peer(4).ask(time);
    scene.peer(1).add_pod();
    scene
}

fn control_is_due(scene: &Scene) -> bool {
    Requester::default().next_control(&scene.view()).is_some()
}

#[test]
fn a_control_request_goes_to_an_idle_kubelet_that_should_echo() {
    let mut scene = measuring_since(90);
    each_prevents(
        &scene,
        control_is_due,
        &[
            |scene| scene.peer(1).ask(90),
            |scene| drop(scene.peer(1).requests.request(at(99), &name(1))),
            |scene| scene.peer(1).seen.hold = true,
            |scene| scene.peer(1).requests.set_container(at(90), false),
        ],
    );
    scene.peer(1).record_missing_proof(at(95), Some(at(95)));
    each_causes(&scene, control_is_due, &[|scene| scene.peer(1).echo(90)]);
}

#[test]
fn the_rate_limit_keeps_its_last_request_for_a_control() {
    let (mut requester, mut out) = (Requester::default(), Outbox::default());
    let mut node = with(&node(0), Node::add_pod);
    for _ in 0..REQUEST_BURST {
        assert!(requester.ask(at(100), &mut node, &mut out));
    }
    assert!(!requester.ask(at(100), &mut node, &mut out));
    assert!(requester.send_control(at(100), &mut node, &mut out));
    assert!(!requester.send_control(at(100), &mut node, &mut out));
}

#[test]
fn a_request_that_the_outbox_dropped_does_not_count_as_sent() {
    let (mut requester, mut out) = (Requester::default(), Outbox::default());
    let mut node = with(&node(0), Node::add_pod);
    while out.push(Output::RequestProof(MemberKey(1))) {}
    assert!(!requester.ask(at(100), &mut node, &mut out));
    assert!(!requester.send_control(at(100), &mut node, &mut out));
}
