//! Heartbeat requests through Nodes, from the request to its echo.

use super::*;
use crate::evidence::node_echo::NodeEchoTrack;
use crate::{NodeRoute, Routes};

fn without_leases() -> Scene {
    let mut scene = crash();
    scene.judge.on_leases_suffice(false);
    (0..=4).for_each(|number| scene.peer(number).turn_lease_off());
    scene
}

fn status(scene: &Scene) -> Option<RequestStatus> {
    scene.judge.node_request_status(scene.node().name())
}

#[test]
fn a_request_that_seemed_to_fail_can_still_be_echoed() {
    let mut scene = without_leases();
    let node = scene.node().seen.node.clone();
    scene.node_mut().node_requests.request(at(95));
    scene.judge.on_node_request_end(&node, false);
    assert_eq!(status(&scene), Some(RequestStatus::Failed { at: at(95) }));
    for route in [NodeRoute::Requested, NodeRoute::Idle] {
        scene.judge.handle(
            at(100),
            crate::Input::Routes {
                node: node.name.clone(),
                routes: Routes {
                    agent_runs: true,
                    node: route,
                    kubelet_minor: None,
                },
            },
        );
        scene.judge.on_node_request_end(&node, false);
        assert!(!scene.node().node_requests.is_denied(at(100)));
    }
    assert!(scene.node().echoed_since(at(95)));
    assert_eq!(scene.judge.echoes.through_node.slowest(), secs(5));
}

#[test]
fn a_wait_counts_from_the_first_request_that_did_not_fail() {
    let mut requests = NodeEchoTrack::default();
    assert!(!requests.is_free(at(0)), "the route is off");
    requests.request(at(10));
    requests.request(at(40));
    assert_eq!(requests.unechoed_since(), Some(at(10)));
    assert!(!requests.is_denied(at(40)));
    requests.fail();
    assert!(requests.is_denied(at(65)) && !requests.is_denied(at(66)));
    requests.request(at(70));
    assert_eq!(requests.unechoed_since(), Some(at(70)));
    requests.update(at(70), NodeRoute::Requested);
    assert!(!requests.is_free(at(200)), "one is open");
}

#[test]
fn controls_count_as_failing_only_while_no_accepted_one_is_unanswered() {
    let mut scene = without_leases();
    scene.node_mut().ask_through_node(50);
    scene.peer(1).node_requests.request(at(95));
    scene.peer(1).node_requests.fail();
    each_prevents(
        &scene,
        |scene| {
            with(&scene.judge, Judge::request_through_nodes)
                .echoes
                .node_controls_fail()
        },
        &[
            |scene| scene.peer(1).node_requests = NodeEchoTrack::default(),
            |scene| scene.peer(1).miss(99),
            |scene| scene.peer(2).ask_through_node(60),
            |scene| {
                for number in [2, 3] {
                    scene.peer(number).miss(99);
                    scene.peer(number).ask_through_node(60);
                }
            },
        ],
    );
}

fn set_route(scene: &mut Scene, number: u64, route: NodeRoute, minor: u8) {
    let name = scene.peer(number).name().clone();
    let mut routes = Routes {
        agent_runs: true,
        node: route,
        kubelet_minor: None,
    };
    routes.kubelet_minor = Some(minor);
    scene.judge.handle(
        at(100),
        crate::Input::Routes {
            node: name.clone(),
            routes,
        },
    );
}

/// The nodes 0 and 3 have kubelet 1.39, node 2 has 1.40, and node 0 has been asked since 50 s.
fn with_untested_kubelets() -> Scene {
    let mut scene = without_leases();
    scene.node_mut().ask_through_node(50);
    set_route(&mut scene, 0, NodeRoute::Requested, 39);
    for (number, minor) in [(1, 38), (2, 40), (3, 39)] {
        set_route(&mut scene, number, NodeRoute::Idle, minor);
    }
    scene
}

#[test]
fn the_silence_of_an_untested_version_counts_once_that_version_has_answered() {
    let mut scene = with_untested_kubelets();
    for (number, minor, counts) in [(1, 38, false), (2, 40, false), (3, 39, true)] {
        set_route(&mut scene, number, NodeRoute::Requested, minor);
        set_route(&mut scene, number, NodeRoute::Idle, minor);
        assert!(
            scene.peer(number).echoed_since(at(100)),
            "every answer counts"
        );
        assert_eq!(
            scene.node().node_request_since().is_some(),
            counts,
            "{minor}"
        );
    }
    set_route(&mut scene, 4, NodeRoute::Requested, 39);
    assert!(scene.peer(4).node_request_since().is_some());
}

#[test]
fn a_suspect_of_an_untested_version_gets_a_control_of_that_version() {
    let mut scene = with_untested_kubelets();
    scene.judge.echoes.through_node.record(prompt_echo(99));
    let control = |scene: &Scene| {
        let mut judge = scene.judge.clone();
        judge.node_requester = Default::default();
        let slot = judge.node_requester.next_control(&judge.view());
        slot.map(|slot| judge.world.nodes[slot].seen.key)
    };
    assert_eq!(control(&scene), Some(MemberKey(3)));
    set_route(&mut scene, 4, NodeRoute::Idle, 39);
    for number in 1..=3 {
        assert!(control(&scene).is_some());
        set_route(&mut scene, number, NodeRoute::Requested, 39);
        scene.peer(number).record_missing_proof(at(100), None);
    }
    assert_eq!(
        control(&scene),
        None,
        "three healthy kubelets ignore theirs"
    );
}
