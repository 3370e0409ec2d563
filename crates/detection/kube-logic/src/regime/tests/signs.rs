//! What starts the proof checks, and what stops them.

use super::*;

/// The grace period of a controller manager that marks no node.
const NEVER: u64 = 1_000_000;

impl ClusterSim {
    fn runs_proof_checks(&self) -> bool {
        !self.observer.leases_suffice(self.now, &self.report())
    }

    fn run_without_proof_checks(&mut self, seconds: u64) {
        for second in 0..seconds {
            self.step();
            assert!(!self.runs_proof_checks(), "after {second} s");
        }
    }

    /// Restarts every kubelet with `enableNodeLease: false`.
    fn stop_renewing(&mut self) {
        for kubelet in &mut self.kubelets {
            (kubelet.lease, kubelet.reported) = (None, self.now);
        }
    }
}

#[test]
fn kubelets_that_all_stop_renewing_are_noticed_within_three_minutes() {
    for nodes in [3, 20, 100] {
        for delay in (0..80).step_by(13) {
            let mut sim = ClusterSim::of(vec![Some(40); nodes], NEVER);
            sim.run(400 + delay);
            assert!(!sim.runs_proof_checks());
            sim.stop_renewing();
            // An aggregator needs up to 5 s more to act on it.
            sim.run(170);
            let report = sim.report();
            assert!(sim.runs_proof_checks(), "{nodes}, {delay}: {report:?}");
            assert!(report.renewals_may_end(), "{nodes}, {delay}: {report:?}");
        }
    }
}

#[test]
fn neither_a_virtual_kubelet_nor_a_failure_starts_proof_checks() {
    let mut sim = ClusterSim::of([None, Some(480), Some(40), Some(40), Some(40)], 50);
    sim.kubelets[0].reports_every = 10;
    sim.kubelets[1].reports_every = 10;
    let answering = |sim: &mut ClusterSim, names: &[&str]| {
        let answers = |name: &NodeName| names.contains(&name.as_str());
        sim.observer.set_answering_agents(answers);
    };
    sim.step();
    answering(&mut sim, &["n2", "n3", "n4"]);
    sim.run_without_proof_checks(300);
    // One kubelet dies beside its agent, and Kubernetes marks it.
    sim.kubelets[2].alive = false;
    sim.run_without_proof_checks(700);
    // A host crashes while the controller manager is away.
    (sim.kubelets[3].alive, sim.grace) = (false, NEVER);
    answering(&mut sim, &["n2", "n4"]);
    sim.run_without_proof_checks(1500);
}

#[test]
fn an_observed_grace_period_does_not_stop_proof_checks() {
    let mut sim = ClusterSim::of([Some(40); 6], 50);
    sim.run(400);
    sim.kubelets[0].alive = false;
    sim.run(90);
    assert!(sim.report().rule.grace_s.is_some_and(|grace| grace < 60.0));
    sim.grace = 180;
    sim.set_leases(200);
    sim.run(120);
    assert!(sim.runs_proof_checks());
    assert_eq!(sim.report().rule.grace_s, None, "it no longer fits");
}

#[test]
fn neither_failed_reads_nor_lost_agents_stop_proof_checks() {
    let mut sim = ClusterSim::of([Some(200); 3], 180);
    sim.run(60);
    sim.observer.set_answering_agents(|_| true);
    sim.observer.set_answering_agents(|_| false);
    sim.run(1500);
    assert!(sim.runs_proof_checks());
    for _ in 0..2 * 3600 {
        sim.now += secs(1);
        while let Action::Look(node) = sim.observer.poll(sim.now) {
            sim.observer.looked(sim.now, &node, Look::Failed);
        }
    }
    assert!(sim.runs_proof_checks());
}

#[test]
fn a_slow_lease_in_a_large_cluster_keeps_proof_checks_on_until_it_is_restored() {
    let mut sim = ClusterSim::of([Some(40); 150], NEVER);
    sim.run(20);
    let mut kubelets = sim.observer.kubelets.values();
    let sampled = kubelets.find(|kubelet| kubelet.sampled_at.is_some());
    let name = sampled.unwrap().node.name.clone();
    let slow = sim.kubelets.iter().position(|it| it.name == name).unwrap();
    sim.kubelets[slow].lease = Some(200);
    // As after a start, the next read finds it.
    sim.observer.kubelets.get_mut(&name).unwrap().follow_up_at = Some(sim.now);
    for _ in 0..70 {
        sim.run(60);
        assert!(sim.runs_proof_checks());
    }
    sim.kubelets[slow].lease = Some(40);
    sim.run(720);
    assert!(!sim.runs_proof_checks());
}

#[test]
fn only_current_default_flags_outweigh_a_declaration() {
    let mut sim = ClusterSim::of([Some(40); 3], 50);
    sim.run(30);
    sim.observer.declare_external();
    let state = |sim: &ClusterSim| (sim.runs_proof_checks(), sim.report().is_external());
    assert_eq!(state(&sim), (true, true));
    sim.observer.set_flags(sim.now, Detection::Default);
    assert_eq!(state(&sim), (false, false));
    sim.run(60);
    assert_eq!(state(&sim), (true, true));
}

#[test]
fn the_wrong_order_is_answered_with_the_keps_two_settings() {
    let mut sim = ClusterSim::of([Some(40); 6], 50);
    sim.control_plane = true;
    sim.show_flag(50);
    sim.run(400);
    sim.stop_renewing();
    sim.run(300);
    let steps = sim.report().unsafe_leases.unwrap().mend.join("; ");
    assert!(steps.contains("enableNodeLease"), "{steps}");
    assert!(steps.contains("--node-liveness-source=external"), "{steps}");
    assert!(!steps.contains("grace"), "{steps}");
}
