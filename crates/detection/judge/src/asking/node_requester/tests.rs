use super::*;
use crate::facts::tests::Scene;
use crate::interface::request::NodeRoute;
use crate::interface::verdict::Verdict;
use crate::tests::{REFUSAL, SILENCE, TLS, at, each_causes, each_prevents, node, queued};

/// A node without a pod that has lacked proof of life since 95 s.
fn lacks_proof() -> Scene {
    let mut scene = Scene::new(|node| node.record_missing_proof(at(95), Some(at(95))));
    scene.node.turn_lease_off();
    scene.api.set_leases_suffice(false);
    scene
}

/// The new suspicion makes the leader read the Lease again.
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
        &lacks_proof(),
        is_asked,
        &[
            |scene| scene.node.record_missing_proof(at(100), None),
            |scene| scene.node.record_missing_proof(at(100), Some(at(99))),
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
    let mut scene = lacks_proof();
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
            assert!(requester.queued.pop_front().is_some());
            sent.push(now);
        }
    }
    assert_eq!(sent.len(), 50);
    assert!(
        sent.windows(11)
            .all(|run| run[10].since(run[0]).as_secs() >= 1)
    );
}

/// A host that answers, whose kubelet has ignored a request through its pod since 60 s.
fn ignoring_its_pod() -> Scene {
    let mut scene = lacks_proof();
    scene.node.ask(60);
    scene.node.record_missing_proof(at(100), Some(at(60)));
    scene.node.contact.record_packet(at(100));
    scene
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
fn further_requests_wait_in_the_judge_until_one_has_ended() {
    let (mut requester, mut node) = (NodeRequester::default(), node(0));
    while requester.send(at(0), &mut node) {}
    let emitted = |requester: &mut NodeRequester| {
        let mut outbox = Outbox::default();
        requester.flush(&mut outbox);
        std::iter::from_fn(|| outbox.pop()).count()
    };
    assert_eq!(emitted(&mut requester), NODE_REQUESTS_AT_ONCE);
    assert_eq!(emitted(&mut requester), 0);
    requester.end();
    assert_eq!(emitted(&mut requester), 1);
}
