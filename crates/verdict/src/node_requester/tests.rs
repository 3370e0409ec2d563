use swimlet_protocol::MemberKey;

use super::*;
use crate::echo::Echo;
use crate::facts::tests::Scene;
use crate::request::NodeRoute;
use crate::tests::{REFUSAL, SILENCE, TLS, at, each_causes, each_prevents, node, queued};
use crate::verdict::Verdict;

/// A node without a pod that has lacked proof of life since 95 s.
fn in_doubt() -> Scene {
    let mut scene = Scene::new(|node| node.record_doubt(at(95), Some(at(95))));
    scene.node.turn_lease_off();
    scene.api.set_leases_suffice(false);
    scene
}

/// The new case makes the leader read the Lease again.
fn answer_tls(scene: &mut Scene) {
    scene.node.verify(96, &[TLS]);
    scene.node.turn_lease_off();
}

fn is_asked(scene: &Scene) -> bool {
    is_due(&scene.view(), &scene.node)
}

#[test]
fn the_node_is_asked_only_where_a_mark_would_follow_or_be_withheld() {
    each_prevents(
        &in_doubt(),
        is_asked,
        &[
            |scene| scene.node.record_doubt(at(100), None),
            |scene| scene.node.record_doubt(at(100), Some(at(99))),
            |scene| scene.node.add_pod(),
            answer_tls,
            |scene| scene.node.read_lease(96, 1),
            |scene| scene.node.seen.hold = true,
            |scene| scene.node.marks.decide(queued(Verdict::Unreachable)),
            |scene| scene.node.ask_through_node(96),
            |scene| scene.node.node_requests.request(at(71)),
            |scene| scene.node.node_requests = Default::default(),
            |scene| drop(scene.breakers.set_shared_cause(at(99), Some(3))),
        ],
    );
    let mut scene = in_doubt();
    answer_tls(&mut scene);
    each_causes(
        &scene,
        is_asked,
        &[
            |scene| scene.node.verify(97, &[REFUSAL]),
            |scene| scene.node.verify(99, &[SILENCE; 2]),
        ],
    );
}

#[test]
fn the_pod_is_asked_first_whatever_its_state() {
    let mut scene = in_doubt();
    scene.node.add_pod();
    scene.node.requests.set_container(at(90), false);
    each_causes(
        &scene,
        is_asked,
        &[
            |scene| scene.node.ask(98),
            |scene| {
                scene.node.requests.request(at(100), &"n0".parse().unwrap());
                scene.node.requests.fail();
            },
        ],
    );
    scene.node.ask(99);
    assert!(!is_asked(&scene), "its echo may still come");
}

#[test]
fn a_node_gets_one_write_in_30_s_and_a_failed_one_is_repeated_after_10_s() {
    let mut node = node(0);
    node.turn_lease_off();
    let mut requests = node.node_requests;
    requests.request(at(0));
    let mut failed = requests;
    failed.fail();
    assert!(!failed.is_free(at(9)) && failed.is_free(at(10)));
    requests.update(at(1), NodeRoute::Requested);
    let echo = requests.update(at(5), NodeRoute::Idle).unwrap();
    assert_eq!((echo.asked_at, echo.seen_at), (at(0), at(5)));
    assert!(!requests.is_free(at(29)) && requests.is_free(at(30)));
}

#[test]
fn no_second_has_more_than_ten_requests() {
    let (mut requester, mut node) = (NodeRequester::default(), node(0));
    let mut sent = Vec::new();
    for tick in 0..100 {
        let now = at(0) + Duration::from_millis(50) * tick;
        while requester.send(now, &mut node) {
            assert!(requester.take().is_some());
            sent.push(now);
        }
    }
    assert_eq!(sent.len(), 50);
    assert!(
        sent.windows(11)
            .all(|run| run[10].since(run[0]).as_secs() >= 1)
    );
}

#[test]
fn a_control_goes_to_a_reachable_node_once_it_can_count() {
    let control = |asked| {
        let mut scene = in_doubt();
        scene.node.record_doubt(at(asked), Some(at(asked)));
        scene.node.ask_through_node(asked);
        scene.world.nodes.insert(scene.node.clone());
        scene.peer(1).turn_lease_off();
        scene.peer(1).miss(99);
        scene.peer(2).turn_lease_off();
        let slot = NodeRequester::default().next_control(&scene.view());
        slot.map(|slot| scene.world.nodes[slot].seen.key)
    };
    assert_eq!(control(80), None);
    assert_eq!(control(79), Some(MemberKey(2)));
}

#[test]
fn a_running_pod_gives_way_to_the_node_once_no_pod_has_echoed_for_a_while() {
    let mut scene = in_doubt();
    scene.node.ask(87);
    scene.node.record_doubt(at(100), Some(at(87)));
    scene.echoes = Default::default();
    each_prevents(
        &scene,
        is_asked,
        &[
            |scene| scene.node.record_doubt(at(100), Some(at(88))),
            |scene| scene.echoes.confirm(crate::tests::prompt_echo(100)),
        ],
    );
}

/// A host that answers, whose kubelet has ignored a request through its pod since 60 s.
fn ignoring_its_pod() -> Scene {
    let mut scene = in_doubt();
    scene.node.ask(60);
    scene.node.record_doubt(at(100), Some(at(60)));
    scene.node.contact.record_packet(at(100));
    scene
}

#[test]
fn a_host_that_answers_is_asked_through_its_node_before_its_mark() {
    each_prevents(
        &ignoring_its_pod(),
        is_asked,
        &[
            |scene| scene.node.record_doubt(at(100), Some(at(88))),
            |scene| scene.node.contact = node(0).contact,
            |scene| drop(scene.breakers.set_shared_cause(at(99), Some(3))),
        ],
    );
}

#[test]
fn a_held_node_is_asked_if_its_kubelet_is_dead_or_its_hold_is_about_to_end() {
    let mut scene = ignoring_its_pod();
    scene.breakers.set_shared_cause(at(99), Some(3));
    let is_held_at = |now| {
        let view = View {
            now: at(now),
            ..scene.view()
        };
        stays_held(&view, &scene.node, at(60))
    };
    assert!(is_held_at(609) && !is_held_at(610));
    scene.node.verify(97, &[REFUSAL]);
    assert!(!stays_held(&scene.view(), &scene.node, at(60)));
}

#[test]
fn a_mark_waits_two_status_loops_for_the_node_unless_that_route_fails() {
    each_prevents(
        &ignoring_its_pod(),
        |scene| scene.facts().kubelet.may_answer_through_node,
        &[
            |scene| scene.node.ask_through_node(78),
            |scene| scene.api.set_leases_suffice(true),
            |scene| scene.node.node_requests = Default::default(),
            |scene| {
                scene.node.node_requests.request(at(99));
                scene.node.node_requests.fail();
            },
        ],
    );
    let mut scene = ignoring_its_pod();
    scene.node.node_requests.request(at(10));
    scene.node.node_requests.fail();
    assert!(
        scene.facts().kubelet.may_answer_through_node,
        "an old failure is no chance"
    );
    scene.node.ask_through_node(79);
    assert!(scene.facts().kubelet.may_answer_through_node);
}

#[test]
fn only_a_version_newer_than_the_tested_ones_needs_proof() {
    let (requester, newer) = (NodeRequester::default(), Some(KUBELET_MINOR_TESTED + 1));
    assert_eq!(requester.unproven(Some(KUBELET_MINOR_TESTED)), None);
    assert_eq!(requester.unproven(newer), newer);
}

fn awaits_control(scene: &Scene) -> bool {
    needs_control(&scene.view(), &scene.node)
}

#[test]
fn no_node_control_is_sent_for_a_kubelet_whose_working_pod_was_asked_first() {
    let mut scene = in_doubt();
    scene.node.ask(60);
    scene.node.ask_through_node(70);
    each_causes(
        &scene,
        awaits_control,
        &[
            |scene| scene.echoes = Default::default(),
            |scene| {
                let (asked_at, seen_at) = (at(60), at(100));
                scene.echoes.confirm(Echo { asked_at, seen_at });
            },
            |scene| {
                scene.node.requests = Default::default();
                scene.node.ask(71);
            },
        ],
    );
}

#[test]
fn no_node_control_is_sent_for_a_kubelet_that_has_outlived_its_request() {
    let mut scene = in_doubt();
    scene.node.ask_through_node(0);
    scene.node.heartbeats.record_status_report(at(46));
    each_prevents(
        &scene,
        awaits_control,
        &[|scene| scene.node.heartbeats.record_status_report(at(47))],
    );
}

#[test]
fn controls_end_only_for_an_unproven_version_that_three_healthy_kubelets_ignore() {
    let ignored_by_three = |unproven| {
        let mut scene = in_doubt();
        for peer in scene.world.nodes.values_mut() {
            peer.turn_lease_off();
            peer.node_requests.set_unproven_minor(unproven);
        }
        (1..=3).for_each(|number| scene.peer(number).ask_through_node(60));
        scene
    };
    assert!(pick_control(&ignored_by_three(None).view(), None).is_some());
    each_causes(
        &ignored_by_three(Some(u8::MAX)),
        |scene| pick_control(&scene.view(), Some(u8::MAX)).is_some(),
        &[|scene| scene.peer(1).record_doubt(at(100), Some(at(60)))],
    );
}

#[test]
fn a_suspect_is_left_to_its_zones_sample_once_that_is_30_s_old() {
    for (sampled, is_still_asked) in [(71, true), (70, false)] {
        let mut scene = in_doubt();
        scene.node.miss(60);
        scene.node.turn_lease_off();
        for mut asked in (10..).take(crate::constants::SAMPLE_MIN).map(node) {
            asked.miss(60);
            asked.ask_through_node(sampled);
            scene.world.nodes.insert(asked);
        }
        scene.echoes.take_samples(at(100), &scene.world.nodes);
        assert_eq!(is_asked(&scene), is_still_asked);
    }
}

#[test]
fn a_shared_cause_saves_a_request_only_if_it_would_suppress_the_mark() {
    let mut scene = in_doubt();
    scene.breakers.set_shared_cause(at(99), Some(3));
    let mut view = scene.view();
    view.switches = view.switches.without(Off::SharedCause);
    assert!(is_due(&view, &scene.node));
    each_causes(
        &scene,
        is_asked,
        &[|scene| {
            scene.node.miss(97);
            scene.node.turn_lease_off();
        }],
    );
}

#[test]
fn the_node_does_not_replace_a_pod_that_has_already_shown_the_kubelet_silent() {
    for (echoes_ended, is_needed) in [(75, true), (76, false)] {
        let mut scene = in_doubt();
        scene.node.ask(30);
        scene.node.record_doubt(at(100), Some(at(30)));
        scene.echoes = Default::default();
        (0..=echoes_ended).for_each(|time| scene.echoes.confirm(crate::tests::prompt_echo(time)));
        assert_eq!(is_asked(&scene), is_needed);
    }
}

#[test]
fn a_pod_that_need_not_echo_gives_way_after_any_request_or_a_long_doubt() {
    let mut scene = in_doubt();
    scene.node.add_pod();
    scene.node.requests.set_container(at(80), false);
    each_causes(
        &scene,
        is_asked,
        &[
            |scene| scene.node.ask(90),
            |scene| scene.node.record_doubt(at(100), Some(at(87))),
            // After a restore of etcd, the watch shows the request, but it never counts as open.
            |scene| {
                let requests = &mut scene.node.requests;
                requests.request(at(96), &"n0".parse().unwrap());
                requests.update(at(96), crate::tests::agent_pod(2, 5));
            },
        ],
    );
}
