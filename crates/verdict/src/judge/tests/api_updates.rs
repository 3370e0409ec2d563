//! What Nodes, agent pods, the election and the outcomes of writes change.

use super::*;
use crate::AgentPod;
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
    let case = scene.node().case.as_ref().unwrap();
    case.rounds().next().is_some()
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
fn a_kubelet_that_reports_no_generation_is_unsupported() {
    let (mut judge, name) = (crash().judge, node(1).seen.node.name);
    let pod = agent_pod(1, 1).map(|pod| AgentPod {
        observed: None,
        ..pod
    });
    judge.on_agent_pod(name.clone(), pod);
    assert_eq!(judge.request_status(&name), RequestStatus::Unsupported);
}

#[test]
fn the_time_of_a_stale_watch_does_not_count_as_unreported() {
    let (mut judge, name) = (crash().judge, node(1).seen.node.name);
    judge.on_watch_health(WatchHealth::Stale);
    judge.now = at(130);
    judge.on_watch_health(WatchHealth::Fresh);
    assert_eq!(judge.unreported_for(&name), Some(secs(100)));
}

#[test]
fn a_node_is_unreported_until_its_kubelet_reports_or_it_becomes_unknown() {
    let mut scene = crash();
    scene.judge.now = at(0) + UNREPORTED_AFTER;
    each_prevents(
        &scene,
        |scene| scene.judge.unreported() == 5,
        &[
            |scene| scene.node_mut().set_status(ReadyStatus::Unknown),
            |scene| scene.node_mut().heartbeats.record_status_report(at(1)),
        ],
    );
}

#[test]
fn a_prompt_echo_shows_that_requests_work_even_if_its_container_is_stopped() {
    for (asked_at, works) in [(99, true), (96, false)] {
        let mut scene = crash();
        scene.peer(1).ask(asked_at);
        scene.peer(1).requests.set_container(at(90), false);
        let echo = agent_pod(asked_at + 2, asked_at + 2);
        scene.judge.on_agent_pod(node(1).seen.node.name, echo);
        assert_eq!(scene.judge.echoes.worked_recently(at(100)), works);
    }
}

#[test]
fn an_echo_from_a_suspect_shows_a_partition_to_a_minority() {
    let mut scene = crash();
    scene.node_mut().case = None;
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
fn only_a_new_leader_restarts_the_cases_that_it_has_not_verified() {
    each_causes(
        &with(&crash(), Scene::step_down),
        |scene| has_rounds(&with(scene, |scene| scene.judge.on_leadership(true))),
        &[
            |scene| {
                scene.judge.leadership.set_leader(at(99), true);
            },
            |scene| {
                scene.node_mut().open_case(at(99)).flag_aggregator();
            },
        ],
    );
}

#[test]
fn a_mark_is_an_episode_and_a_failed_write_restarts_verification() {
    for (outcome, episodes, keeps_rounds) in [
        (WriteOutcome::Written, 1, true),
        (WriteOutcome::WouldWrite, 1, true),
        (WriteOutcome::PodsOnly, 0, true),
        (WriteOutcome::Conflict, 0, false),
        (WriteOutcome::Failed, 0, false),
    ] {
        let mut scene = with(&crash(), Scene::decide);
        scene.judge.on_write_outcome(&node(0).seen.node, 1, outcome);
        assert_eq!(scene.judge.stats().episodes, episodes, "{outcome:?}");
        assert_eq!(has_rounds(&scene), keeps_rounds, "{outcome:?}");
    }
}

#[test]
fn a_node_that_the_writer_finds_gone_is_forgotten_without_a_withdrawal() {
    let (mut scene, gone) = (with(&crash(), Scene::decide), node(0).seen.node);
    scene.outputs();
    scene.judge.on_write_outcome(&gone, 1, WriteOutcome::Gone);
    assert!(scene.judge.standing(&gone.name).is_none());
    assert_eq!(scene.outputs(), []);
}

#[test]
fn another_controllers_mark_ends_the_decision_and_is_no_heartbeat() {
    for ours in [true, false] {
        let mut scene = with(&crash(), Scene::decide);
        show_unknown(&mut scene, ours, None);
        assert_eq!(scene.node().marks.write().is_some(), ours);
        assert_eq!(scene.node().heartbeats.last_heartbeat(), None);
    }
}

#[test]
fn a_new_heartbeat_time_on_a_marked_node_is_a_heartbeat() {
    let mut scene = crash();
    show_unknown(&mut scene, true, None);
    show_unknown(&mut scene, true, Some(1));
    assert_eq!(scene.node().heartbeats.last_heartbeat(), Some(at(100)));
}
