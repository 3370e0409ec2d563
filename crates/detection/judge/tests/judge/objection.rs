//! A node is marked early only after its kubelet had a chance to object.

use std::time::Duration;

use swimlet_judge::{Limit, Mode, Policy, Profile, Verdict};

use crate::fake_cluster::{FakeCluster, Kubelet, millis, node_name, secs};

/// The ways in which a kubelet cannot be asked.
const OBSTACLES: [fn(&mut FakeCluster); 2] = [
    |cluster| cluster.denies_requests = true,
    FakeCluster::remove_pods,
];

fn cluster_with(obstacle: fn(&mut FakeCluster)) -> FakeCluster {
    let mut cluster = FakeCluster::of(9, &["a", "b", "c"], Profile::Default);
    obstacle(&mut cluster);
    cluster
}

/// Crashes n4, and returns the time until the judge decides to mark it or its pods.
fn time_to_decide(cluster: &mut FakeCluster) -> Duration {
    let crashed = cluster.now;
    cluster.kill("n4");
    cluster.run_until(secs(90), |cluster| {
        cluster.verdict("n4") == Verdict::Unreachable
    });
    cluster.now.since(crashed)
}

#[test]
fn a_node_that_renews_its_lease_keeps_its_pods_whenever_it_loses_its_peers() {
    for obstacle in OBSTACLES {
        for phase in 0..10 {
            let mut cluster = cluster_with(obstacle);

            cluster.run(secs(phase));
            cluster.host("n4").side = 1;
            cluster.run(secs(20));
            assert_eq!(cluster.verdict("n4"), Verdict::MeshCutOff);
            assert_eq!(cluster.judge.stats().decisions_written, 0, "{phase}");
        }
    }
}

#[test]
fn without_a_request_a_crash_is_marked_after_one_missed_renewal_or_the_grace_period() {
    for obstacle in OBSTACLES {
        for (lease, expected) in [(40, millis(11_400)..secs(15)), (480, secs(50)..secs(53))] {
            let mut cluster = cluster_with(obstacle);
            cluster.host("n4").lease_duration = secs(lease);
            let took = time_to_decide(&mut cluster);
            assert!(expected.contains(&took), "{lease}: {took:?}");
        }
    }
}

#[test]
fn the_wait_is_reported_only_while_it_holds_back_a_mark() {
    let mut cluster = cluster_with(OBSTACLES[0]);
    cluster.kill("n4");
    for (seconds, waits) in [(2, false), (6, true), (7, false)] {
        cluster.run(secs(seconds));
        let awaits = cluster
            .judge
            .standing(&node_name("n4"))
            .unwrap()
            .account
            .awaits;
        assert_eq!(
            awaits == swimlet_judge::Awaits::Objection,
            waits,
            "{awaits:?}"
        );
    }
}

#[test]
fn only_observe_mode_without_requests_does_not_wait() {
    use Mode::{Enforce, Observe};
    for (default, own, waits) in [
        (Some(Observe), None, false),
        (Some(Enforce), Some(Observe), false),
        (Some(Observe), Some(Enforce), true),
        (Some(Enforce), None, true),
        (None, Some(Observe), true),
    ] {
        let mut cluster = FakeCluster::without_requests_in(default);
        cluster.remove_pods();
        cluster.set_policy("n4", own.map(|mode| Policy::new(mode, Profile::Default)));
        let took = time_to_decide(&mut cluster);
        assert_eq!(took > secs(6), waits, "{default:?} {own:?}: {took:?}");
    }
}

#[test]
fn a_full_pool_holds_a_dead_node_without_a_lease_or_requests_only_for_the_grace_period() {
    for (power, kubelet) in [(false, Kubelet::Works), (true, Kubelet::Hung)] {
        let mut cluster = cluster_with(OBSTACLES[0]);
        let policy = Policy::new(Mode::Enforce, Profile::Default);
        cluster.set_policy(
            "n4",
            Some(policy.in_pool("full", Limit::Count(0), Mode::Enforce)),
        );
        let host = cluster.host("n4");
        (host.lease, host.power, host.kubelet) = (None, power, kubelet);
        cluster.run(secs(50));
        assert_eq!(cluster.decided_marks, []);
        cluster.run_until(secs(15), |cluster| cluster.node_marks() == 1);
    }
}
