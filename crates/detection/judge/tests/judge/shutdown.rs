//! Graceful node shutdowns, at moments that the simulator's scenarios do not reach.

use swimlet_judge::{Input, Lifecycle, Profile, ReadyStatus};

use super::fake_cluster::{FakeCluster, millis, secs};

/// A cluster with slow Leases, in which `n5` has announced a shutdown and ended its agent's pod.
fn shutting_down() -> FakeCluster {
    let mut cluster = FakeCluster::of(6, &["a"], Profile::Default);
    let host = cluster.host("n5");
    host.lifecycle = vec![Lifecycle::GracefulNodeShutdownInProgress];
    (host.pod, host.reports_status, host.lease_duration) = (None, false, secs(80));
    let (node, passed, failing) = (host.key, Some(secs(1)), None);
    cluster.feed(Input::LeasesSuffice(false));
    cluster.feed(Input::Proof {
        node,
        passed,
        failing,
    });
    cluster.report_status("n5", ReadyStatus::False);
    cluster.leave("n5");
    cluster.send_pod("n5");
    cluster
}

/// A renewal counts from the read that shows it, so it could seem newer than the power loss.
#[test]
fn an_earlier_lease_renewal_does_not_delay_the_mark() {
    for latency in [10, 300, 700, 1_100] {
        for after in (24..40).chain(50..64) {
            let mut cluster = shutting_down();
            cluster.lease_latency = millis(latency);
            cluster.run(secs(after));
            cluster.kill("n5");
            cluster.run(secs(10));
            assert_eq!(cluster.node_marks(), 1, "{after} s, {latency} ms");
        }
    }
}

#[test]
fn the_condition_is_no_announcement_while_the_kubelet_reports_ready() {
    let mut cluster = shutting_down();
    cluster.report_status("n5", ReadyStatus::True);
    cluster.host("n5").lease = None;
    cluster.run(secs(5));
    cluster.host("n5").side = 1;
    cluster.run(secs(60));
    assert_eq!(cluster.decided_marks, []);
}
