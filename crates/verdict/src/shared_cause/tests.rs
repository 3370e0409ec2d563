//! How one node adds to the counts of a shared cause.

use swimlet_protocol::MemberKey;

use super::*;
use crate::ReadyStatus;
use crate::facts::tests::Scene;
use crate::leadership::Leadership;
use crate::tests::{REFUSAL, TLS, at, each_causes, each_prevents, queued};

#[derive(Clone)]
struct Counted {
    scene: Scene,
    doubt: Doubt,
}

/// A live host whose kubelet has lacked proof of life since `since`. Leases do not suffice.
fn failing(since: u64) -> Counted {
    let mut scene = Scene::new(|_| ());
    scene.api.set_leases_suffice(false);
    let doubt = Doubt {
        since: at(since),
        failed_at: Some(at(since)),
        failing_since: at(since),
        host_answers: true,
    };
    Counted { scene, doubt }
}

/// The leader's count of the scene's node alone.
fn count(scene: &Scene, doubt: Option<Doubt>) -> Count {
    let (mut world, mut leadership) = (scene.world.clone(), Leadership::new(MemberKey(99)));
    let slot = world.nodes.insert(scene.node.clone());
    leadership.set_leader(at(0), true);
    let view = View {
        world: &world,
        leadership: &leadership,
        ..scene.view()
    };
    let mut count = Count::default();
    count.add(&view, slot, doubt);
    count
}

fn shares(counted: &Counted) -> bool {
    !count(&counted.scene, Some(counted.doubt))
        .sharing
        .is_empty()
}

#[test]
fn a_kubelet_has_failed_once_it_is_marked_or_its_doubt_outlasts_an_echo() {
    each_causes(
        &failing(88),
        |counted| count(&counted.scene, Some(counted.doubt)).have_most_failed(),
        &[
            |counted| counted.doubt.since = at(87),
            |counted| {
                counted
                    .scene
                    .node
                    .marks
                    .decide(queued(Verdict::KubeletDown))
            },
            |counted| counted.scene.node.set_status(ReadyStatus::Unknown),
        ],
    );
}

#[test]
fn a_node_that_never_reported_its_status_shares_no_cause() {
    each_prevents(
        &failing(80),
        shares,
        &[|counted| counted.scene.node.seen.ready = None],
    );
}

#[test]
fn a_dead_kubelet_port_shares_a_cause_only_on_a_node_that_had_an_agent() {
    let mut counted = failing(80);
    counted.scene.node.verify(99, &[REFUSAL; 3]);
    counted.scene.node.seen.agentless = true;
    each_causes(
        &counted,
        shares,
        &[
            |counted| counted.scene.node.seen.agentless = false,
            |counted| counted.scene.node.case = None,
        ],
    );
}

#[test]
fn a_silent_host_shares_no_cause_while_a_request_through_its_node_can_check_it() {
    let mut counted = failing(80);
    counted.doubt.host_answers = false;
    each_prevents(
        &counted,
        shares,
        &[|counted| counted.scene.node.turn_lease_off()],
    );
}

#[test]
fn an_inherited_mark_shares_a_cause_only_for_a_dead_kubelet_on_a_live_host() {
    fn inherit(counted: &mut Counted, verdict: Verdict) {
        let marks = &mut counted.scene.node.marks;
        marks.forget();
        marks.show(at(0), verdict.reason().unwrap());
    }
    let mut counted = failing(80);
    inherit(&mut counted, Verdict::KubeletDown);
    each_prevents(
        &counted,
        shares,
        &[
            |counted| inherit(counted, Verdict::Unreachable),
            |counted| counted.doubt.host_answers = false,
        ],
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
            |scene| scene.node.case = None,
        ],
    );
}
