//! What Services, failing probes, webhooks and a change of leader do to the marks of pods.

use std::collections::BTreeSet;

use swimlet_judge::ReadyStatus;
use swimlet_sim::{NodeId, PodWrite, ScenarioFile, World, run_file};

use crate::outage::{
    CRASH, DEFAULT_LEASES, FREEZE, LEASES_OFF, NODE, PAUSE, PODS, SLOW_POD_LOOP, UNPLUG, changes,
    ready_pods, rounds, run, run_with_leaders, scenario,
};

const OTHER: NodeId = NodeId(8);

fn setting(nodes: &str, what: &str) -> String {
    format!("[[setting]]\nnodes = {nodes}\n{what}\n")
}

/// When the replica that further Services select got this write.
fn times(world: &World, node: NodeId, write: PodWrite) -> Vec<f64> {
    let writes = changes(world, node).filter(|(_, it)| it.pod == 0 && it.write == write);
    writes.map(|(at, _)| at).collect()
}

#[test]
fn a_pod_that_its_service_cannot_spare_waits_for_the_second_step() {
    let unready_sibling = setting("[8]", "what = 'failing_probe'");
    for services in [
        setting("[7]", "what.service = {}"),
        setting("[7, 8]", "what.service = { node_local = true }"),
        setting("[7, 8]", "what.service = {}") + &unready_sibling,
    ] {
        let world = run(&scenario(&services, &[(20.0, 0, CRASH)]), 1);
        assert!(
            matches!(times(&world, NODE, PodWrite::Mark)[..], [59.0..62.0]),
            "{services}"
        );
        assert_eq!(ready_pods(&world, NODE, 25.0), 2, "{services}");
    }
}

#[test]
fn it_leaves_once_the_other_host_of_its_service_is_back() {
    let other = "{ freeze = { target = { nodes = [8] } } }";
    let service = setting("[7, 8]", "what.service = {}");
    let world = run(
        &scenario(&service, &[(20.0, 0, CRASH), (20.2, 12, other)]),
        1,
    );
    assert!(matches!(
        times(&world, NODE, PodWrite::Mark)[..],
        [32.2..35.0]
    ));
    assert_eq!(times(&world, OTHER, PodWrite::Mark), [0.0; 0]);
}

#[test]
fn a_restored_pod_whose_probe_fails_is_marked_within_a_second_of_its_kubelets_report() {
    let probe = setting("[7]", "at = '22s'\nwhat = 'failing_probe'");
    let mut corrections = 0;
    for lasts in 6..16 {
        let world = run(&scenario(&probe, &[(20.0, lasts, UNPLUG)]), 1);
        corrections += times(&world, NODE, PodWrite::Correct).len();
        assert_eq!(
            ready_pods(&world, NODE, 20.0 + lasts as f64 + 12.0),
            PODS - 1
        );
    }
    assert!(
        corrections > 0,
        "no kubelet read its pod while it was marked"
    );
}

#[test]
fn a_new_leader_restores_the_marks_of_one_that_was_killed_or_restarted() {
    for (goodbye, back_at) in [(false, 30), (false, 50), (true, 28), (true, 40)] {
        let stop = format!(
            "{{ stop = {{ target = 'leader_host', part = 'aggregator', goodbye = {goodbye} }} }}"
        );
        let faults = [(20.0, back_at - 20, FREEZE), (27.0, 2, &*stop)];
        let (world, leaders) = run_with_leaders(&scenario(SLOW_POD_LOOP, &faults), 1);
        let from = leaders.last().unwrap().max(back_at as f64);
        let restored = rounds(&world, NODE, PodWrite::Restore);
        assert!(leaders.last() > Some(&27.0), "{leaders:?}");
        assert!(
            matches!(restored[..], [at] if at < from + 3.0),
            "{restored:?} {leaders:?} {back_at}"
        );
    }
}

#[test]
fn behind_a_slow_webhook_pods_leave_before_their_node_and_sooner_than_with_kubernetes() {
    let webhook = setting("[7]", "what.pod_webhook = { latency = '5s' }");
    let world = run(
        &scenario(&format!("{DEFAULT_LEASES}{webhook}"), &[(20.0, 0, CRASH)]),
        1,
    );
    assert_eq!(
        [59.0, 68.0].map(|at| ready_pods(&world, NODE, at)),
        [PODS, 0]
    );
    assert!(world.ready(NODE).unwrap().ours);
    assert!(changes(&world, NODE).all(|(_, it)| it.node_status == ReadyStatus::True));
}

#[test]
fn denied_pods_are_left_to_kubernetes_and_without_it_are_tried_until_they_pass() {
    let denial = setting("[7]", "for = '100s'\nwhat.pod_webhook = { denies = true }");
    let world = run(
        &scenario(&format!("{DEFAULT_LEASES}{denial}"), &[(20.0, 0, CRASH)]),
        1,
    );
    assert!(matches!(
        times(&world, NODE, PodWrite::InTreeMark)[..],
        [..75.0]
    ));

    let world = run(
        &scenario(&format!("{LEASES_OFF}{denial}"), &[(20.0, 0, CRASH)]),
        1,
    );
    assert!(world.ready(NODE).unwrap().ours);
    assert_eq!(
        [99.0, 150.0].map(|at| ready_pods(&world, NODE, at)),
        [PODS, 0]
    );
}

#[test]
fn a_pause_or_a_hold_at_any_moment_of_the_second_step_keeps_no_pod_longer_than_kubernetes() {
    let slow = (50.0, 0, "{ api_slow = { by = '200ms' } }");
    let mut outcomes = BTreeSet::new();
    for stop in [PAUSE, "{ hold = { target = { nodes = [7] } } }"] {
        for tenths in (590..630).step_by(2) {
            let faults = [(20.0, 0, CRASH), slow, (f64::from(tenths) / 10.0, 0, stop)];
            let text = scenario(DEFAULT_LEASES, &faults).replace("150s", "80s");
            let world = run(&text, 1);
            assert_eq!(ready_pods(&world, NODE, 75.0), 0, "{text}");
            outcomes.insert((
                world.ready(NODE).unwrap().ours,
                ready_pods(&world, NODE, 64.0),
            ));
        }
    }
    assert_eq!(
        Vec::from_iter(outcomes),
        [(false, 0), (false, 1), (true, 0)],
        "each moment was hit"
    );
}

#[test]
fn a_starved_leader_does_not_undo_a_kubelets_revert() {
    let file = ScenarioFile::parse(include_str!("explored/27012060.toml")).unwrap();
    let (outcome, _) = run_file(&file, 27_012_060, |_| {}).unwrap();
    assert!(outcome.holds(), "{:?}", outcome.failures);
}
