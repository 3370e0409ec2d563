use super::*;
use crate::evidence::echo::Echo;
use crate::evidence::echo_health::EchoHealth;
use crate::facts::tests::Scene;
use crate::rules::waits::Silent;
use crate::tests::{SILENCE, TLS, at, each_causes, each_prevents, lasting, node, prompt_echo};
use crate::{Lifecycle, ReadyStatus};

/// The request is from `asked`, and the latest control request from `control`.
fn scene(asked: u64, control: Echo) -> Scene {
    let mut scene = Scene::new(Node::turn_lease_off);
    scene.api.set_leases_suffice(false);
    scene.node.ask_through_node(asked);
    scene.echoes.through_node.record(control);
    scene.echoes.expire(at(100));
    scene
}

fn is_silent(scene: &Scene) -> bool {
    scene.facts().kubelet.is_silent()
}

#[test]
fn a_request_through_the_node_gets_the_full_wait_and_no_shorter_one() {
    for age in 40..50 {
        let kubelet = scene(100 - age, prompt_echo(85)).facts().kubelet;
        assert_eq!(kubelet.is_silent(), age >= 46);
        assert_eq!(kubelet.silent() >= Silent::ByWitnessWait, age >= 46);
        assert_eq!(kubelet.node_try, Some(lasting(age)));
    }
}

#[test]
fn silence_needs_a_control_from_late_in_the_wait_and_a_status_loop_after_its_echo() {
    for (control, counts) in [(70, false), (71, true), (89, true), (90, false)] {
        assert_eq!(is_silent(&scene(50, prompt_echo(control))), counts);
    }
}

#[test]
fn silence_restarts_with_each_sign_that_the_kubelet_lives_or_could_not_answer() {
    each_prevents(
        &scene(50, prompt_echo(85)),
        is_silent,
        &[
            |scene| scene.node.verify(60, &[TLS]),
            |scene| scene.node.heartbeats.record_status_report(at(60)),
            |scene| scene.echoes.lose_api_server(at(45)),
            |scene| {
                let (asked_at, seen_at) = (at(70), at(96));
                scene.echoes.through_node.record(Echo { asked_at, seen_at });
            },
        ],
    );
}

#[test]
fn a_kubelet_that_outlives_a_request_is_not_judged_by_it() {
    let mut scene = scene(0, prompt_echo(85));
    scene.node.heartbeats.record_status_report(at(46));
    assert!(scene.facts().kubelet.has_open_request);
    scene.node.heartbeats.record_status_report(at(47));
    let kubelet = scene.facts().kubelet;
    assert_eq!((kubelet.has_open_request, kubelet.node_try), (false, None));
}

#[test]
fn the_fallback_waits_for_the_node_only_while_that_can_carry_a_request() {
    let mut scene = Scene::new(Node::turn_lease_off);
    scene.api.set_leases_suffice(false);
    each_prevents(
        &scene,
        |scene| scene.facts().kubelet.node_try == Some(lasting(0)),
        &[
            |scene| scene.node.add_pod(),
            |scene| scene.node.read_lease(90, 1),
            |scene| scene.api.set_leases_suffice(true),
            |scene| scene.node.node_requests = Default::default(),
            |scene| {
                scene.node.node_requests.request(at(100));
                scene.node.node_requests.fail();
            },
        ],
    );
}

#[test]
fn a_zones_sample_speaks_only_for_a_node_that_could_have_been_asked() {
    let mut scene = scene(50, prompt_echo(85));
    scene.node = node(0);
    scene.node.miss(49);
    scene.node.turn_lease_off();
    for mut asked in (10..).take(crate::constants::SAMPLE_MIN).map(node) {
        asked.miss(49);
        asked.ask_through_node(50);
        scene.world.nodes.insert(asked);
    }
    scene.echoes.take_samples(at(100), &scene.world.nodes);
    assert!(scene.facts().kubelet.is_sample_unanswered());
    each_prevents(
        &scene,
        |scene| scene.facts().kubelet.silent() >= Silent::ByWitnessWait,
        &[
            |scene| scene.node.seen.hold = true,
            |scene| scene.node.node_requests.request(at(99)),
        ],
    );
    each_prevents(
        &scene,
        |scene| scene.facts().kubelet.is_sample_unanswered(),
        &[|scene| scene.node.node_requests.set_unproven_minor(Some(u8::MAX))],
    );
}

#[test]
fn an_open_request_through_the_node_is_awaited_even_if_the_pod_can_be_asked() {
    let mut scene = scene(80, prompt_echo(85));
    scene.node.add_pod();
    let kubelet = scene.facts().kubelet;
    assert!(kubelet.can_be_asked_now);
    assert_eq!(kubelet.node_try, Some(lasting(20)));
}

#[test]
fn the_fallback_waits_for_the_node_if_a_live_kubelet_might_not_echo_through_its_pod() {
    let mut scene = Scene::new(Node::turn_lease_off);
    scene.api.set_leases_suffice(false);
    scene.node.add_pod();
    each_causes(
        &scene,
        |scene| scene.facts().kubelet.awaits_node_echo(),
        &[
            |scene| scene.node.requests.set_container(at(90), false),
            |scene| scene.echoes = EchoHealth::default(),
            |scene| {
                scene
                    .node
                    .requests
                    .request(at(99), &scene.node.seen.node.name);
                scene.node.requests.fail();
            },
        ],
    );
}

#[test]
fn a_node_is_asked_unless_witnesses_see_the_end_of_its_announced_shutdown() {
    let mut scene = Scene::new(|node| {
        node.set_status(ReadyStatus::False);
        node.seen.lifecycle = vec![Lifecycle::GracefulNodeShutdownInProgress];
        node.track_shutdown(at(80));
        (90..=91).for_each(|time| node.verify(time, &[SILENCE; 3]));
        node.turn_lease_off();
    });
    scene.api.set_leases_suffice(false);
    each_causes(
        &scene,
        |scene| scene.view().may_ask_through_node(&scene.node),
        &[
            |scene| scene.node.set_status(ReadyStatus::True),
            |scene| scene.node.verify(99, &[TLS]),
            |scene| (1..=2).for_each(|number| scene.peer(number).confirm(99)),
        ],
    );
}
