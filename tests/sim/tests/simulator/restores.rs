//! The mark of replicas in a brief outage, and their restore.

use std::ops::RangeInclusive;

use swimlet_sim::{NodeId, PodWrite};

use crate::outage::{
    CRASH, CUT_API, DEFAULT_LEASES, FREEZE, KILL_KUBELET, LEASES_OFF, NO_DELAY, NODE, PAUSE, PODS,
    REPLICAS, SLOW_NODE_LOOP, SLOW_POD_LOOP, UNPLUG, changes, ready_pods, rounds, run, scenario,
};

const SEEDS: RangeInclusive<u64> = 1..=3;
/// The mark of an outage that begins at 20 s.
const MARKED: RangeInclusive<f64> = 22.0..=24.5;

/// Asserts when the leader marks the replicas of [`NODE`], and when it restores them.
#[track_caller]
fn assert_times(text: &str, marked: &[RangeInclusive<f64>], restored: &[RangeInclusive<f64>]) {
    for seed in SEEDS {
        let world = run(text, seed);
        let [marks, restores] =
            [PodWrite::Mark, PodWrite::Restore].map(|write| rounds(&world, NODE, write));
        let fit = |times: &[f64], ranges: &[RangeInclusive<f64>]| {
            let mut pairs = times.iter().zip(ranges);
            times.len() == ranges.len() && pairs.all(|(time, range)| range.contains(time))
        };
        assert!(
            fit(&marks, marked) && fit(&restores, restored),
            "seed {seed}: marked at {marks:.1?} and restored at {restores:.1?}\n{text}"
        );
    }
}

#[test]
fn replicas_return_within_a_second_of_their_host_and_nothing_else_changes() {
    for (fault, leases) in [(FREEZE, DEFAULT_LEASES), (UNPLUG, LEASES_OFF)] {
        for lasts in [8, 20, 33] {
            let text = scenario(&format!("{leases}{SLOW_POD_LOOP}"), &[(20.0, lasts, fault)]);
            let back = 20.0 + lasts as f64;
            assert_times(&text, &[MARKED], &[back..=back + 1.0]);
            let world = run(&text, 4);
            assert!(changes(&world, NODE).all(|(_, change)| change.is_replica));
            assert_eq!(world.counters().api_patches, 0);
        }
    }
}

#[test]
fn a_lease_renewal_keeps_the_pods_of_a_kubelet_that_does_not_echo() {
    let deaf = (21.0, 0, "{ deaf_watch = { target = { nodes = [7] } } }");
    let text = scenario("", &[(20.0, 8, UNPLUG), deaf]);
    assert_times(&text, &[MARKED], &[28.0..=29.0]);
}

#[test]
fn nothing_is_restored_after_a_reboot_a_long_outage_a_hold_or_a_pause_of_writes() {
    let hold = "{ hold = { target = { nodes = [7] } } }";
    for faults in [
        &[(20.0, 8, CRASH)][..],
        &[(20.0, 45, UNPLUG), (27.0, 0, CUT_API)],
        &[(20.0, 20, UNPLUG), (28.0, 0, hold)],
        &[(20.0, 20, UNPLUG), (28.0, 0, PAUSE)],
    ] {
        assert_times(&scenario(SLOW_POD_LOOP, faults), &[MARKED], &[]);
    }
}

#[test]
fn without_a_delay_only_the_kubelet_restores_the_pods_of_a_marked_node() {
    for slow_loop in [SLOW_NODE_LOOP, SLOW_POD_LOOP] {
        let text = scenario(&format!("{NO_DELAY}{slow_loop}"), &[(20.0, 8, FREEZE)]);
        assert_times(&text, &[MARKED], &[]);
    }
}

/// Whether the replicas are restored meanwhile depends on when the agent next checks its kubelet.
#[test]
fn the_pods_of_a_kubelet_that_dies_in_a_pause_are_marked_within_60_s() {
    for (outage, lasts) in [(UNPLUG, 7), (FREEZE, 7), (FREEZE, 20), (FREEZE, 35)] {
        let dies = (19.9 + lasts as f64, 0, KILL_KUBELET);
        let text = scenario(LEASES_OFF, &[(20.0, lasts, outage), dies]);
        for seed in 1..=6 {
            let world = run(&text, seed);
            let ready = [dies.0 + 60.0, 150.0].map(|at| ready_pods(&world, NODE, at));
            assert_eq!(ready, [0, 0], "seed {seed}\n{text}");
        }
    }
}

#[test]
fn a_crash_after_a_pause_is_marked_within_11_s() {
    // Observers first probe a member again up to 10 s after its return, and evidence is weak after a revert.
    for (crash, marked) in [
        (31.0, 33.0..=42.0),
        (45.0, 47.0..=53.0),
        (80.0, 82.0..=88.0),
    ] {
        let text = scenario(SLOW_POD_LOOP, &[(20.0, 8, FREEZE), (crash, 0, CRASH)]);
        assert_times(&text, &[MARKED, marked], &[28.0..=29.0]);
    }
}

/// Flap damping may leave a later outage unmarked.
#[test]
fn replicas_follow_a_flapping_link() {
    let text = include_str!("../../scenarios/pause-on-a-flapping-link.toml");
    for seed in SEEDS {
        let world = run(text, seed);
        let ready = [25.0, 29.0, 51.0, 73.0, 101.0].map(|at| ready_pods(&world, NODE, at));
        assert_eq!(
            ready,
            [PODS - REPLICAS, PODS, PODS, PODS, PODS - REPLICAS],
            "seed {seed}"
        );
    }
}

#[test]
fn a_zone_that_returns_gets_its_replicas_back_and_loses_them_in_a_crash() {
    let world = run(include_str!("../../scenarios/pause-of-a-zone.toml"), 1);
    let zone = (0..world.nodes()).map(NodeId);
    for node in zone.filter(|node| world.zone_of(*node) == 2) {
        let [marks, restores] =
            [PodWrite::Mark, PodWrite::Restore].map(|write| rounds(&world, node, write));
        let is_timely = matches!(
            (&*marks, &*restores),
            ([..=30.0, 57.0..=65.0], [40.0..=45.0])
        );
        assert!(
            is_timely,
            "{node:?}: marked at {marks:?}, restored at {restores:?}"
        );
    }
}

/// The writes to a node's first replica.
fn writes(text: &str, node: u32, seed: u64) -> Vec<PodWrite> {
    let world = run(text, seed);
    let changes = changes(&world, NodeId(node)).filter(|(_, change)| change.pod == 0);
    changes.map(|(_, change)| change.write).collect()
}

/// The new node's answer restarts the case. With this seed, the next decision comes just after the boot.
#[test]
fn a_second_decision_does_not_undo_the_revert_of_a_kubelet_that_has_just_booted() {
    let text = r#"
        name = "a"
        shows = "b"
        lasts = "90s"
        topology = { nodes = 8, zones = 1, lease = "0s", in_tree_grace = "10m" }
        fault = [
          { at = "32s", for = "18s", what.api_slow = { by = "2.5s" } },
          { at = "68.995s", for = "5.956s", what.crash = { target = { nodes = [5] } } },
          { at = "72s", what.join = { count = 1, address_of = 5 } },
        ]
        [network]
        loss = "1%"
        reorder = "2%"
        between = { min = "5ms", max = "25ms", tail = "250ms", straggle = "1%" }
        api = { min = "5ms", max = "25ms", tail = "250ms", straggle = "1%" }"#;
    assert_eq!(writes(text, 5, 312_363), [PodWrite::Mark, PodWrite::Revert]);
}

/// Kubernetes marks the live node because its Lease is too slow. The node then loses its peers for 5 s.
#[test]
fn witnesses_do_not_undo_a_revert_under_the_fresh_mark_of_kubernetes() {
    let text = r#"
        name = "a"
        shows = "b"
        lasts = "45s"
        fault = [
          { at = "29s", for = "5s", what.partition = { target.leader_with = "35%", ports = ["mesh", "kubelet"] } },
        ]
        [topology]
        nodes = 3
        zones = 1
        aggregators = 1
        lease = "8m"
        in_tree_grace = "50s"
        kubelets_echo = false
        api_servers = 3"#;
    let expected = [PodWrite::InTreeMark, PodWrite::Revert];
    assert_eq!(writes(text, 2, 312_328), expected);
}
