//! A node that fails again soon after its return keeps no Ready pod, whichever mark its kubelet has reverted.

use swimlet_judge::ReadyStatus;
use swimlet_sim::PodWrite;

use crate::outage::{
    CRASH, CUT_API, DEFAULT_LEASES, FREEZE, KILL_KUBELET, LEASES_OFF, NO_DELAY, NODE, PAUSE, PODS,
    SLOW_NODE_LOOP, SLOW_POD_LOOP, UNPLUG, changes, ready_pods, run, scenario,
};

const HANG_KUBELET: &str = r#"{ kubelet = { target = { nodes = [7] }, state = "hung" } }"#;
/// The grace period and one pass of the node lifecycle controller.
const KUBERNETES_TAKES: f64 = 55.0;

/// Asserts that no pod is Ready from `due` on, with and without a delay, and in each order of the revert.
#[track_caller]
fn assert_marked_by(due: f64, leases: &str, faults: &[(f64, u64, &str)]) {
    for delay in ["", NO_DELAY] {
        for order in ["", SLOW_NODE_LOOP, SLOW_POD_LOOP] {
            let text = scenario(&format!("{leases}{delay}{order}"), faults);
            for seed in 1..=2 {
                let world = run(&text, seed);
                let changes = Vec::from_iter(changes(&world, NODE).map(|(at, it)| (at, it.write)));
                let ready = [due, 150.0].map(|at| ready_pods(&world, NODE, at));
                assert_eq!(ready, [0, 0], "seed {seed}: {changes:.1?}\n{text}");
            }
        }
    }
}

#[test]
fn the_kubelet_reverts_its_pods_and_its_node_in_either_order() {
    let text = scenario("", &[(20.0, 45, UNPLUG)]);
    let mut orders = Vec::new();
    for seed in 1..=8 {
        let world = run(&text, seed);
        assert_eq!(ready_pods(&world, NODE, 76.0), PODS, "seed {seed}");
        let (_, last) = changes(&world, NODE).last().unwrap();
        assert_eq!(last.write, PodWrite::Revert, "seed {seed}");
        orders.push(last.node_status);
    }
    assert!(orders.contains(&ReadyStatus::True) && orders.contains(&ReadyStatus::Unknown));
}

#[test]
fn a_live_kubelet_keeps_its_pods_under_a_node_that_it_has_not_reverted() {
    let token_rejected = (70.0, 0, "{ token_rejected = { target = { nodes = [7] } } }");
    let outage = (20.0, 45, UNPLUG);
    for (leases, faults) in [
        (DEFAULT_LEASES, &[outage][..]),
        (DEFAULT_LEASES, &[outage, token_rejected]),
        (LEASES_OFF, &[outage]),
    ] {
        let text = scenario(&format!("{leases}{SLOW_NODE_LOOP}"), faults);
        let world = run(&text, 1);
        assert_eq!(world.ready(NODE).unwrap().status, ReadyStatus::Unknown);
        assert_eq!(ready_pods(&world, NODE, 150.0), PODS);
        assert!(changes(&world, NODE).all(|(at, _)| at <= 76.0));
    }
}

#[test]
fn a_kubelet_that_fails_after_a_pause_loses_its_pods_as_soon_as_with_kubernetes_alone() {
    for failure in [KILL_KUBELET, HANG_KUBELET, CUT_API] {
        // At the later time, each loop that is not slow has run.
        for at in [29.5, 39.0] {
            let faults = [(20.0, 8, FREEZE), (at, 0, failure)];
            assert_marked_by(at + KUBERNETES_TAKES, DEFAULT_LEASES, &faults);
        }
    }
}

#[test]
fn a_host_that_dies_after_a_long_outage_loses_its_pods_as_soon_as_with_kubernetes_alone() {
    for leases in [DEFAULT_LEASES, LEASES_OFF] {
        for at in [69.0, 76.0] {
            let faults = [(20.0, 45, UNPLUG), (at, 0, CRASH)];
            assert_marked_by(at + KUBERNETES_TAKES, leases, &faults);
        }
    }
}

#[test]
fn a_pause_of_writes_after_a_brief_outage_leaves_a_dead_host_to_kubernetes() {
    let faults = [(20.0, 8, FREEZE), (29.5, 0, PAUSE), (29.5, 0, CRASH)];
    for more in [
        String::new(),
        SLOW_NODE_LOOP.to_owned(),
        SLOW_POD_LOOP.to_owned(),
        format!("{NO_DELAY}{SLOW_POD_LOOP}"),
    ] {
        let text = scenario(&format!("{DEFAULT_LEASES}{more}"), &faults);
        let ready = ready_pods(&run(&text, 1), NODE, 29.5 + KUBERNETES_TAKES);
        assert_eq!(ready, 0, "{text}");
    }
}

/// Kubernetes marks no pod that a kubelet has reverted under an Unknown Node.
#[test]
fn reverted_pods_of_a_dead_host_are_marked_after_a_pause_of_writes() {
    let faults = [(20.0, 8, FREEZE), (39.0, 50, PAUSE), (39.0, 0, CRASH)];
    assert_marked_by(89.0 + 35.0, DEFAULT_LEASES, &faults);
}
