use super::*;
use crate::evidence::state::Contact;
use crate::facts::tests::Scene;
use crate::tests::{at, each_prevents, secs};

fn lacks_proof(scene: &Scene) -> bool {
    scene.facts().missing_proof.is_some()
}

#[test]
fn no_proof_lasts_for_ever() {
    let ended = |history| {
        Scene::new(history)
            .facts()
            .missing_proof
            .unwrap()
            .silence
            .began()
    };
    assert_eq!(ended(Node::set_unheard), at(12));
    assert_eq!(ended(|node| node.echo(50)), at(60));
    assert_eq!(ended(|node| node.contact.hear(at(50))), at(77));
    assert_eq!(
        ended(|node| node.proof.record(at(50), Some(secs(0)), None)),
        at(85)
    );
}

#[test]
fn self_checks_do_not_hide_a_stalled_lease() {
    let mut scene = Scene::new(|node| node.read_lease(70, 1));
    scene.node.read_lease(100, 1);
    assert_eq!(
        scene.facts().missing_proof.unwrap().silence.began(),
        at(27),
        "an older loss of proof"
    );
    scene.node.contact.hear(at(99));
    each_prevents(
        &scene,
        lacks_proof,
        &[|scene| scene.node.proof.record(at(99), Some(secs(0)), None)],
    );
}

#[test]
fn a_late_report_does_not_postpone_the_mark_and_an_old_one_does_not_hasten_it() {
    for (asked, failing_since) in [(29, 21), (30, 30)] {
        let mut scene = Scene::new(|node| node.fail_api_check(20));
        scene.node.ask(asked);
        assert_eq!(
            scene.facts().missing_proof.unwrap().failure.began(),
            at(failing_since)
        );
    }
}

#[test]
fn slow_leases_do_not_put_a_node_without_an_agent_or_its_pod_without_proof() {
    let mut scene = Scene::new(|node| node.contact = Contact::default());
    scene.api.set_leases_suffice(false);
    assert!(!lacks_proof(&scene));
}

#[test]
fn only_a_live_host_that_was_asked_through_its_node_gets_an_extra_status_loop() {
    let failing_since = |history, packet| {
        let mut scene = Scene::new(history);
        scene.node.contact.record_packet(at(packet));
        scene.facts().missing_proof.unwrap().failure.began()
    };
    assert_eq!(failing_since(|node| node.ask_through_node(50), 100), at(61));
    assert_eq!(failing_since(|node| node.ask_through_node(50), 0), at(50));
    assert_eq!(failing_since(|node| node.ask(50), 100), at(50));
}

#[test]
fn a_check_that_fails_during_the_status_loop_dates_the_failure() {
    let failing_since = |failed| {
        let mut scene = Scene::new(|node| node.ask_through_node(50));
        scene.node.contact.record_packet(at(100));
        scene.node.fail_api_check(failed);
        scene.facts().missing_proof.unwrap().failure.began()
    };
    assert_eq!([49, 54, 70].map(failing_since), [50, 54, 61].map(at));
}

#[test]
fn a_failed_proof_check_alone_does_not_shorten_the_status_loop() {
    let mut scene = Scene::new(|node| node.ask_through_node(50));
    scene.node.contact.record_packet(at(100));
    (scene.node.proof).record(at(49), Some(secs(5)), Some(secs(0)));
    let missing_proof = scene.facts().missing_proof.unwrap();
    assert_eq!(
        (missing_proof.failed_at, missing_proof.failure.began()),
        (Some(at(49)), at(61))
    );
}

#[test]
fn a_node_whose_agent_has_not_started_needs_proof_unless_it_is_left_to_kubernetes() {
    let mut scene = Scene::new(|node| node.contact = Contact::default());
    scene.api.set_leases_suffice(false);
    scene.node.add_pod();
    scene.node.requests.set_container(at(0), false);
    each_prevents(
        &scene,
        lacks_proof,
        &[
            |scene| scene.api.set_leases_suffice(true),
            |scene| scene.node.seen.agentless = true,
        ],
    );
}
