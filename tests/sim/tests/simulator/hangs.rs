//! Hosts whose kernel answers while their agent and their kubelet hang.

use swimlet_sim::{NodeId, PodWrite};

use crate::outage::{
    DEFAULT_LEASES, LEASES_OFF, NODE, PODS, REPLICAS, SLOW_POD_LOOP, changes, ready_pods, rounds,
    run, run_with_leaders, scenario,
};

const KUBELET: &str = "{ freeze = { target = { nodes = [7] }, part = 'kubelet' } }";
const AGENT: &str = "{ freeze = { target = { nodes = [7] }, part = 'agent' } }";

#[test]
fn replicas_leave_within_7_5_s_and_return_within_2_s_of_the_kubelet() {
    for (leases, seed) in [DEFAULT_LEASES, LEASES_OFF].repeat(3).into_iter().zip(1..) {
        let faults = [(20.0, 20, KUBELET), (20.0, 20, AGENT)];
        let world = run(
            &scenario(&format!("{leases}{SLOW_POD_LOOP}"), &faults),
            seed,
        );
        let ready = [25.0, 27.5, 40.0, 42.0].map(|at| ready_pods(&world, NODE, at));
        assert_eq!(
            ready,
            [PODS, PODS - REPLICAS, PODS - REPLICAS, PODS],
            "seed {seed}"
        );
        assert!(changes(&world, NODE).all(|(_, change)| change.is_replica));
        assert_eq!(world.counters().api_patches, 0);
    }
}

#[test]
fn a_hang_of_4_s_or_of_one_program_changes_no_pod() {
    for faults in [
        &[(20.0, 4, KUBELET), (20.0, 4, AGENT)][..],
        &[(20.0, 30, KUBELET)],
        &[(20.0, 30, AGENT)],
    ] {
        for seed in 1..=3 {
            let world = run(&scenario(LEASES_OFF, faults), seed);
            assert_eq!(changes(&world, NODE).count(), 0, "seed {seed}");
        }
    }
}

/// The leader ends between two runs of the agent, so its successor knows nothing of the hang.
#[test]
fn an_agent_that_runs_now_and_then_restores_nothing_under_any_leader() {
    let stop = "{ stop = { target = 'leader_host', part = 'aggregator', goodbye = true } }";
    let faults = [
        (20.0, 35, KUBELET),
        (20.0, 9, AGENT),
        (31.0, 3, AGENT),
        (32.0, 0, stop),
    ];
    for seed in 1..=3 {
        let text = scenario(&format!("{LEASES_OFF}{SLOW_POD_LOOP}"), &faults);
        let (world, leaders) = run_with_leaders(&text, seed);
        assert!(leaders.iter().any(|at| (32.0..40.0).contains(at)));
        let restores = rounds(&world, NODE, PodWrite::Restore);
        assert!(
            matches!(restores[..], [55.0..66.0]),
            "seed {seed}: {restores:?}"
        );
    }
}

#[test]
fn a_zone_that_hangs_keeps_its_replicas_for_the_grace_period() {
    let [kubelets, agents] = [KUBELET, AGENT].map(|fault| fault.replace("[7]", "[4, 7, 10]"));
    let text = scenario(LEASES_OFF, &[(20.0, 0, &kubelets), (20.0, 0, &agents)]);
    let world = run(&text, 1);
    for node in [4, 7, 10].map(NodeId) {
        let ready = [70.0, 80.0].map(|at| ready_pods(&world, node, at));
        assert_eq!(ready, [PODS, 0]);
    }
}
