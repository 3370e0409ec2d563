//! How one node adds to the counts of a shared cause.

use swimlet_protocol::MemberKey;

use super::*;
use crate::evidence::leadership::Leadership;
use crate::facts::tests::Scene;
use crate::tests::{TLS, at, each_causes, each_prevents};

#[derive(Clone)]
struct Counted {
    scene: Scene,
    missing_proof: MissingProof,
}

/// A live host whose kubelet has lacked proof of life since `since`. Leases do not suffice.
fn failing(since: u64) -> Counted {
    let mut scene = Scene::new(|_| ());
    scene.api.set_leases_suffice(false);
    let missing_proof = MissingProof {
        silence: crate::tests::since(since),
        failed_at: Some(at(since)),
        failure: crate::tests::since(since),
        host_answers: true,
    };
    Counted {
        scene,
        missing_proof,
    }
}

/// The leader's count of the scene's node alone.
fn count(scene: &Scene, missing_proof: Option<MissingProof>) -> Count {
    let (mut world, mut leadership) = (scene.world.clone(), Leadership::new(MemberKey(99)));
    let slot = world.nodes.insert(scene.node.clone());
    leadership.set_leader(at(0), true);
    let view = View {
        world: &world,
        leadership: &leadership,
        ..scene.view()
    };
    let mut count = Count::default();
    count.add(&view, slot, missing_proof);
    count
}

fn shares(counted: &Counted) -> bool {
    !count(&counted.scene, Some(counted.missing_proof))
        .sharing
        .is_empty()
}

#[test]
fn a_silent_host_shares_no_cause_while_a_request_through_its_node_can_check_it() {
    let mut counted = failing(80);
    counted.missing_proof.host_answers = false;
    each_prevents(
        &counted,
        shares,
        &[|counted| counted.scene.node.turn_lease_off()],
    );
}

#[test]
fn a_kubelet_whose_only_proof_is_an_open_port_is_not_counted_unless_leases_suffice() {
    let mut scene = Scene::new(|node| node.verify(99, &[TLS]));
    scene.api.set_leases_suffice(false);
    each_causes(
        &scene,
        |scene| count(scene, None).kubelets == 1,
        &[
            |scene| scene.api.set_leases_suffice(true),
            |scene| scene.node.suspicion = None,
        ],
    );
}
