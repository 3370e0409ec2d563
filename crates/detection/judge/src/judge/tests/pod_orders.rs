//! When a node's pods are marked, spared or restored.

use super::*;
use crate::PodOrder;
use crate::evidence::state::Restore;

/// The order for the node's pods, after the circuit breakers have been updated.
fn order(scene: &Scene) -> PodOrder {
    let mut scene = scene.clone();
    let judge = &mut scene.judge;
    (judge.breakers).take_notices(at(100), true, &judge.census, &judge.world.nodes);
    scene.order_pods();
    scene.node().pod_order
}

fn marks_pods(scene: &Scene) -> bool {
    order(scene).marks()
}

#[test]
fn a_host_that_is_back_under_our_mark_spares_its_pods_for_30_s_or_while_its_kubelet_works() {
    let back_since = |time| {
        let mut scene = crash();
        scene.complete(Verdict::Unreachable, WriteOutcome::Written);
        scene.facts = Facts::healthy();
        (scene.node_mut()).record_verdict(at(time), Verdict::AgentMissing, Rule::PortAnswers);
        scene
    };
    let failures: [fn(&mut Scene); 2] = [
        |scene| scene.facts = Facts::cut_off_from_api(),
        |scene| scene.facts.kubelet.missed_renewal = true,
    ];
    each_causes(&back_since(70), marks_pods, &failures);
    for fail in failures {
        assert!(!marks_pods(&with(&back_since(71), fail)));
    }
}

#[test]
fn any_doubt_about_a_silent_host_spares_the_pods_under_another_writers_unknown() {
    let mut scene = crash();
    scene.node_mut().set_status(ReadyStatus::Unknown);
    each_prevents(
        &scene,
        marks_pods,
        &[
            |scene| scene.facts.peers.is_witnessed = false,
            |scene| scene.judge.census.seen.alive = 2,
            |scene| (scene.peer(1)).record_verdict(at(99), Verdict::Withheld, Rule::PoolLimit),
            |scene| drop(scene.judge.breakers.set_shared_cause(at(99), Some(3))),
        ],
    );
}

#[test]
fn an_answered_probe_restores_nothing_on_a_node_that_may_have_failed_again() {
    let mut scene = crash();
    scene.facts = Facts::healthy();
    scene.node_mut().hear(at(100));
    scene.node_mut().restore = Restore::Answered { at: at(99) };
    each_prevents(
        &scene,
        |scene| order(scene) == PodOrder::Restore,
        &[
            Scene::step_down,
            |scene| scene.node_mut().set_status(ReadyStatus::False),
            |scene| _ = scene.node_mut().open_suspicion(at(100)),
            |scene| scene.node_mut().contact.leave(at(100)),
            |scene| {
                scene.mark_pods();
                scene.node_mut().marks.stop_marking_pods();
            },
        ],
    );
}

#[test]
fn an_order_that_the_outbox_dropped_is_sent_again() {
    let mut scene = with(&crash(), Scene::mark_pods);
    while scene.judge.outbox.push(Output::RequestProof(MemberKey(1))) {}
    scene.order_pods();
    scene.outputs();
    scene.order_pods();
    let outputs = scene.outputs();
    assert!(
        matches!(
            outputs[..],
            [Output::Pods {
                order: PodOrder::MarkReplicas,
                ..
            }]
        ),
        "{outputs:?}"
    );
}

/// A replica is marked early only if its Services have another endpoint on a host that is not listed.
#[test]
fn the_suspects_include_suspects_and_nodes_whose_kubelet_has_failed() {
    let mut scene = crash();
    scene.peer(1).pod_order = PodOrder::MarkReplicas;
    scene.judge.report_suspects();
    let names = [scene.node().name().clone(), scene.peer(1).name().clone()];
    assert_eq!(scene.outputs(), [Output::SuspectedNodes(names.into())]);
}
