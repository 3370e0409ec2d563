//! Which kubelets get a heartbeat request or a control request, and how many at once.

use std::time::Duration;

use swimlet_protocol::MemberKey;

use super::*;
use crate::facts::tests::Scene;
use crate::tests::{agent_pod, at, each_causes, each_prevents, node, prompt_echo, with};
use crate::{ApiHealth, ReadyStatus};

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

fn stop_echoes_at_97_s(scene: &mut Scene) {
    scene.echoes = EchoHealth::default();
    (0..=97).for_each(|time| scene.echoes.confirm(prompt_echo(time)));
}

fn fail_request(node: &mut Node, time: Moment) {
    node.requests.request(time, &node.seen.node.name);
    node.requests.fail();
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
            |scene| scene.peer(1).record_doubt(at(99), Some(at(99))),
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
    scene.peer(4).record_doubt(at(time), Some(at(time)));
    scene.peer(4).ask(time);
    scene.peer(1).add_pod();
    scene
}

fn control_is_due(scene: &Scene) -> bool {
    Requester::default().next_control(&scene.view()).is_some()
}

fn miss_two_renewals(scene: &mut Scene) {
    scene.peer(4).read_lease(70, 1);
    scene.peer(4).read_lease(100, 1);
}

fn suppress(scene: &mut Scene, rule: Rule) {
    scene
        .peer(4)
        .record_verdict(at(99), Verdict::Withheld, rule);
}

#[test]
fn control_requests_are_sent_only_while_a_silence_is_measured() {
    let mut scene = measuring_since(90);
    each_prevents(
        &scene,
        control_is_due,
        &[
            |scene| scene.peer(4).record_doubt(at(100), None),
            miss_two_renewals,
        ],
    );
    scene.peer(4).requests.set_container(at(90), false);
    each_prevents(
        &scene,
        control_is_due,
        &[|scene| scene.peer(4).turn_lease_off()],
    );
}

#[test]
fn control_requests_outlast_the_full_wait_only_while_a_mark_depends_on_them() {
    let not_ready = |scene: &mut Scene| scene.peer(4).set_status(ReadyStatus::False);
    assert!(control_is_due(&with(&measuring_since(90), not_ready)));
    each_causes(
        &with(&measuring_since(40), not_ready),
        control_is_due,
        &[
            |scene| scene.peer(4).set_status(ReadyStatus::True),
            |scene| suppress(scene, Rule::PoolLimit),
        ],
    );
}

#[test]
fn control_requests_outlast_missed_heartbeats_only_for_a_shared_cause() {
    let mut scene = with(&measuring_since(90), miss_two_renewals);
    suppress(&mut scene, Rule::PoolLimit);
    each_causes(
        &scene,
        control_is_due,
        &[|scene| suppress(scene, Rule::SharedCause)],
    );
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
    scene.peer(1).record_doubt(at(95), Some(at(95)));
    each_causes(&scene, control_is_due, &[|scene| scene.peer(1).echo(90)]);
}

#[test]
fn several_kubelets_get_a_control_request_at_once_when_echoes_have_just_stopped() {
    let mut scene = measuring_since(90);
    let is_due = |scene: &Scene, just_asked: &[usize]| {
        let requester = after_controls(just_asked, 100);
        requester.next_control(&scene.view()).is_some()
    };
    let others: Vec<_> = (5..).take(CONTROL_BURST).collect();
    assert!(!is_due(&scene, &others[..1]));
    stop_echoes_at_97_s(&mut scene);
    assert!(is_due(&scene, &others[1..]));
    assert!(!is_due(&scene, &others));
    fail_request(scene.peer(1), at(100));
    assert!(!is_due(&scene, &[1]), "no kubelet gets two of them");
}

#[test]
fn an_unanswered_control_request_is_followed_by_one_to_a_kubelet_that_has_echoed() {
    let next = |scene: &Scene| {
        let slot = after_controls(&[3], 98).next_control(&scene.view());
        scene.world.nodes[slot.unwrap()].seen.key
    };
    let mut scene = measuring_since(90);
    scene.peer(2).echo(90);
    scene.peer(3).ask(98);
    assert_eq!(next(&scene), MemberKey(2));
    scene.peer(3).echo(98);
    assert_eq!(next(&scene), MemberKey(1));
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

fn reason(scene: &Scene) -> Option<Reason> {
    reason_to_ask(&scene.view(), &scene.node)
}

#[test]
fn a_missed_node_is_asked_unless_it_cannot_be_or_a_request_is_pending() {
    let mut scene = Scene::new(Node::add_pod);
    scene.node.miss(98);
    each_prevents(
        &scene,
        |scene| reason(scene).is_some(),
        &[
            |scene| scene.node.ask(80),
            |scene| drop(scene.node.requests.request(at(96), &name(0))),
            |scene| scene.node.requests = Default::default(),
            |scene| scene.node.seen.hold = true,
        ],
    );
}

#[test]
fn a_failed_request_to_a_missed_node_is_repeated_only_after_the_minimum_gap() {
    let just_now = at(99) + Duration::from_millis(500);
    for (missed_at, failed_at, expected) in [
        (just_now, at(99), Some(Reason::NewSilence)),
        (just_now, just_now, None),
        (at(98), at(99), Some(Reason::Again)),
        (at(98), just_now, None),
    ] {
        let mut scene = Scene::new(Node::add_pod);
        let case = scene.node.open_case(missed_at);
        case.claim(MemberKey(1), missed_at);
        fail_request(&mut scene.node, failed_at);
        assert_eq!(reason(&scene), expected, "{missed_at:?}, {failed_at:?}");
    }
}

#[test]
fn a_reachable_node_is_asked_last_in_a_shared_cause_and_not_right_after_an_api_outage() {
    let mut scene = Scene::new(Node::add_pod);
    scene.node.record_doubt(at(90), Some(at(90)));
    assert_eq!(reason(&scene), Some(Reason::Again));
    scene.breakers.set_shared_cause(at(99), Some(3));
    assert_eq!(reason(&scene), Some(Reason::SharedCause));
    scene.api.set_health(at(90), ApiHealth::Failing);
    scene.api.set_health(at(96), ApiHealth::Working);
    assert_eq!(reason(&scene), None);
}
