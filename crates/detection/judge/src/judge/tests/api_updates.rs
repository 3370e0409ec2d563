//! What Nodes, agent pods, the election and the outcomes of writes change.

use super::*;
use crate::constants::NODES_MAX;
use crate::tests::agent_pod;

/// The Node watch shows `Ready=Unknown` with this heartbeat time.
fn show_unknown(scene: &mut Scene, ours: bool, heartbeat: Option<i64>) {
    let mut seen = scene.node().seen.clone();
    let ready = seen.ready.as_mut().unwrap();
    (ready.status, ready.ours, ready.heartbeat) = (ReadyStatus::Unknown, ours, heartbeat);
    scene.judge.on_node(seen);
}

fn has_rounds(scene: &Scene) -> bool {
    let suspicion = scene.node().suspicion.as_ref().unwrap();
    suspicion.rounds().next().is_some()
}

#[test]
fn the_node_cache_is_bounded() {
    let mut judge = Judge::new(at(0), Config::new(MemberKey(99)));
    (0..=NODES_MAX as u64).for_each(|number| judge.on_node(node(number).seen));
    let stats = judge.stats();
    assert_eq!((stats.nodes, stats.nodes_overflow), (NODES_MAX, 1));
}

#[test]
fn an_agent_pod_waits_for_its_node_and_outlasts_its_deletion() {
    let (mut judge, seen) = (crash().judge, node(7).seen);
    judge.on_agent_pod(seen.node.name.clone(), agent_pod(1, 1));
    for _ in 0..2 {
        judge.on_node(seen.clone());
        assert_eq!(
            judge.request_status(&seen.node.name),
            RequestStatus::NotRequested
        );
        judge.on_node_deleted(&seen.node);
        assert_eq!(judge.request_status(&seen.node.name), RequestStatus::NoPod);
    }
}

#[test]
fn an_echo_from_a_suspect_shows_a_partition_to_a_minority() {
    let mut scene = crash();
    scene.node_mut().suspicion = None;
    scene.judge.census.seen = SeenShare { alive: 1, of: 5 };
    each_causes(
        &scene,
        |scene| {
            let mut judge = scene.judge.clone();
            judge.note_echo(scene.slot);
            judge.echoes.is_partitioned(at(100))
        },
        &[
            |scene| scene.node_mut().miss(99),
            |scene| scene.node_mut().confirm(99),
        ],
    );
}

#[test]
fn only_a_new_leader_restarts_the_suspicions_that_it_has_not_verified() {
    each_causes(
        &with(&crash(), Scene::step_down),
        |scene| has_rounds(&with(scene, |scene| scene.judge.on_leadership(true))),
        &[
            |scene| {
                scene.judge.leadership.set_leader(at(99), true);
            },
            |scene| {
                scene.node_mut().open_suspicion(at(99)).flag_aggregator();
            },
        ],
    );
}

#[test]
fn a_new_heartbeat_time_on_a_marked_node_is_a_heartbeat() {
    let mut scene = crash();
    show_unknown(&mut scene, true, None);
    show_unknown(&mut scene, true, Some(1));
    assert_eq!(scene.node().heartbeats.last_heartbeat(), Some(at(100)));
}
