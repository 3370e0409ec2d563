//! The second step marks the pods first, and how long the Node waits for them.

use std::ops::Range;
use std::time::Duration;

use swimlet_judge::PodOrder::{MarkAll, MarkRemaining};
use swimlet_judge::{ApiHealth, Input, Lifecycle, Mode, PodReport, Policy, Profile, ReadyStatus};

use super::fake_cluster::{FakeCluster, Kubelet, secs};

const REFUSED: PodReport = PodReport::Stuck {
    age: Duration::ZERO,
};

fn healthy(second_step: Option<PodReport>) -> FakeCluster {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    cluster.second_step = second_step;
    cluster
}

fn set_policy(cluster: &mut FakeCluster, change: impl FnOnce(&mut Policy)) {
    let (node, mut policy) = (
        cluster.node_ref("n3"),
        Policy::new(Mode::Enforce, Profile::Default),
    );
    change(&mut policy);
    let policy = Some(policy);
    cluster.feed(Input::Policy { node, policy });
}

/// Kills a node, and asserts after how many seconds its Node is marked.
#[track_caller]
fn assert_marked_after(mut cluster: FakeCluster, seconds: Range<u64>) {
    let failed_at = cluster.now;
    cluster.kill("n3");
    cluster.run(secs(seconds.end));
    let marked = cluster.node_marked_after("n3", failed_at);
    assert!(marked >= Some(secs(seconds.start)), "{marked:?}");
}

#[test]
fn every_failure_marks_all_pods_and_then_the_node() {
    let failures: [fn(&mut FakeCluster); 2] = [
        |cluster| cluster.kill("n3"),
        |cluster| cluster.host("n3").kubelet = Kubelet::Killed,
    ];
    for fail in failures {
        let mut cluster = healthy(None);
        fail(&mut cluster);
        cluster.run_until(secs(70), |cluster| cluster.order("n3") == MarkAll);
        cluster.run(secs(10));
        assert_eq!(cluster.node_marks(), 0);
        let (node, report) = (cluster.node_ref("n3"), PodReport::AllMarked);
        cluster.feed(Input::Pods { node, report });
        cluster.run(secs(1));
        let orders = Vec::from_iter(cluster.orders.iter().map(|it| it.2));
        assert!(orders.ends_with(&[MarkAll, MarkRemaining]), "{orders:?}");
        assert!(!cluster.is_ready("n3"));
    }
}

#[test]
fn with_default_settings_a_stuck_pod_leaves_the_node_to_kubernetes_for_65_s() {
    assert_marked_after(healthy(Some(PodReport::AllMarked)), 39..42);
    assert_marked_after(healthy(Some(REFUSED)), 64..67);
}

#[test]
fn otherwise_the_node_waits_5_s_for_it() {
    let mut fenced = healthy(Some(REFUSED));
    set_policy(&mut fenced, |policy| policy.is_fenced = true);
    assert_marked_after(fenced, 44..47);

    let mut slow_leases = healthy(Some(REFUSED));
    slow_leases.feed(Input::LeasesSuffice(false));
    assert_marked_after(slow_leases, 44..47);

    let mut early = healthy(Some(REFUSED));
    set_policy(&mut early, |policy| policy.node_mark_delay = secs(20));
    assert_marked_after(early, 24..27);

    // Kubernetes marks no pods when it turns False into Unknown.
    let mut shutting_down = healthy(Some(REFUSED));
    let host = shutting_down.host("n3");
    host.lifecycle = vec![Lifecycle::GracefulNodeShutdownInProgress];
    (host.ready.as_mut().unwrap().status, host.reports_status) = (ReadyStatus::False, false);
    shutting_down.send_node("n3");
    assert_marked_after(shutting_down, 9..15);
}

#[test]
fn a_controller_that_reports_nothing_for_30_s_counts_as_stuck() {
    assert_marked_after(healthy(None), 74..77);
}

#[test]
fn a_node_waits_for_its_turn_while_the_controller_finishes_others() {
    let mut cluster = healthy(None);
    cluster.kill("n3");
    for _ in 0..12 {
        cluster.run(secs(10));
        let (node, report) = (cluster.node_ref("n4"), PodReport::AllMarked);
        cluster.feed(Input::Pods { node, report });
    }
    assert_eq!((cluster.order("n3"), cluster.node_marks()), (MarkAll, 0));
}

#[test]
fn a_machine_that_is_proven_off_does_not_wait_for_its_pods() {
    let mut cluster = healthy(None);
    cluster.kill("n3");
    cluster.run(secs(10));
    let node = cluster.node_ref("n3");
    assert!(cluster.prove_off(&node, secs(0)));
    cluster.run(secs(1));
    assert_eq!(
        (cluster.order("n3"), cluster.node_marks()),
        (MarkRemaining, 1)
    );
}

#[test]
fn pods_that_were_stuck_in_an_api_outage_get_one_more_try_before_their_node() {
    for outages in [1, 2] {
        let mut cluster = healthy(Some(REFUSED));
        set_policy(&mut cluster, |policy| policy.is_fenced = true);
        cluster.kill("n3");
        for _ in 0..outages {
            cluster.run_until(secs(45), |cluster| cluster.order("n3") == MarkAll);
            cluster.run(secs(1));
            cluster.feed(Input::Api(ApiHealth::Failing));
            cluster.run(secs(40));
            cluster.feed(Input::Api(ApiHealth::Working));
        }
        cluster.await_node_mark("n3", secs(30));
        assert_eq!(
            cluster.orders.iter().filter(|it| it.2 == MarkAll).count(),
            2
        );
    }
}

#[test]
fn a_pause_ends_the_second_step_and_leaves_the_node_to_kubernetes() {
    let mut cluster = healthy(None);
    cluster.kill("n3");
    cluster.run_until(secs(42), |cluster| cluster.order("n3") == MarkAll);
    cluster.feed(Input::Paused(true));
    cluster.run(secs(120));
    assert!(cluster.is_ready("n3") && !cluster.order("n3").marks());
}
