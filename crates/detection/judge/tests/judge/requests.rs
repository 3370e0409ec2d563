//! Heartbeat requests: what counts as an echo, and what a missing one may decide.

use swimlet_judge::{AgentPod, Input, Profile, ReadyStatus, RequestStatus, Verdict, Wait};

use super::fake_cluster::Mark::{Node, Replicas};
use super::fake_cluster::{FakeCluster, REPLICAS_LEAVE, both_steps, node_name, secs};

fn pod(generation: u64, requested: u64, observed: u64) -> AgentPod {
    AgentPod {
        uid: "pod".into(),
        generation,
        requested,
        observed: Some(observed),
    }
}

fn without_leases(nodes: usize, zones: &[&'static str]) -> FakeCluster {
    let mut cluster = FakeCluster::of(nodes, zones, Profile::Default);
    cluster.update_hosts(0..nodes, |host| host.lease = None);
    cluster
}

fn status(cluster: &FakeCluster, name: &str) -> RequestStatus {
    cluster.judge.request_status(&node_name(name))
}

fn asked(cluster: &FakeCluster, name: &str) -> usize {
    let requests = cluster.requests.iter();
    requests.filter(|it| it.node.as_str() == name).count()
}

#[test]
fn a_missing_echo_does_not_count_while_controls_go_unanswered() {
    let mut cluster = without_leases(20, &["a"]);
    cluster.feed(Input::LeasesSuffice(false));
    cluster.update_hosts(0..20, |host| host.stalled_watch = true);
    cluster.update_hosts(15..19, |host| host.power = false);
    cluster.run(secs(120));
    assert_eq!(cluster.decided_marks, []);
    let status = status(&cluster, "n15");
    assert!(
        matches!(status, RequestStatus::Unanswered { counts: false, .. }),
        "{status:?}"
    );
}

#[test]
fn a_kubelet_that_refuted_the_witnesses_may_echo_late_but_is_marked_within_25_s() {
    for profile in [Profile::Fast, Profile::Default, Profile::Cautious] {
        let mut cluster = FakeCluster::of(20, &["a", "b", "c"], profile);
        cluster.update_hosts(0..20, |host| host.lease = None);
        cluster.host("n15").side = 1;
        cluster.run_until(secs(5), |it| {
            matches!(status(it, "n15"), RequestStatus::Answered { .. })
        });
        cluster.host("n15").stalled_watch = true;
        cluster.run(secs(21));
        assert_eq!(cluster.decided_marks, [], "{profile:?}");
        cluster.run(secs(4));
        assert_eq!(
            cluster.marks("n15"),
            [Replicas(Verdict::Unreachable)],
            "{profile:?}"
        );
    }
}

#[test]
fn an_old_kubelet_is_not_asked() {
    let mut cluster = without_leases(20, &["a"]);
    let old = AgentPod {
        observed: None,
        ..pod(1, 0, 1)
    };
    let old_kubelet = cluster.host("n15");
    (old_kubelet.pod, old_kubelet.stalled_watch) = (Some(old), true);
    cluster.send_pod("n15");
    cluster.update_hosts(15..19, |host| host.power = false);
    cluster.run(secs(60));
    assert_eq!(status(&cluster, "n15"), RequestStatus::Unsupported);
    assert_eq!(cluster.marks("n15"), []);
    assert_eq!(
        cluster.marks("n16"),
        [Replicas(Verdict::Unreachable), Node(Verdict::Unreachable)]
    );
}

#[test]
fn a_kubelet_that_sends_other_heartbeats_gets_the_whole_grace_period() {
    let mut cluster = without_leases(20, &["a", "b", "c"]);
    cluster.host("n15").stalled_watch = true;
    cluster.host("n15").side = 1;
    cluster.run(secs(8));
    cluster.report_status("n15", ReadyStatus::True);
    cluster.run(secs(55));
    assert_eq!(cluster.marks("n15"), [Replicas(Verdict::Unreachable)]);
    assert_eq!(cluster.verdict("n15"), Verdict::MeshCutOff);
    cluster.kill("n15");
    cluster.run_until(secs(85), |cluster| cluster.marks("n15").len() == 2);
}

#[test]
fn no_circuit_breaker_is_lifted_for_50_s_after_an_api_server_was_lost() {
    let marked = |lost: bool, after: u64| {
        let mut cluster = without_leases(20, &["a", "b", "c"]);
        if lost {
            cluster.feed(Input::ApiServerLost);
        }
        cluster.update_hosts(7..20, |host| host.power = false);
        cluster.run(secs(after));
        cluster.marked_nodes()
    };
    assert_eq!((marked(false, 14), marked(false, 35)), (0, 13));
    assert_eq!((marked(true, 49), marked(true, 60)), (0, 13));
}

#[test]
fn a_lost_api_server_replaces_the_breaker_wait() {
    let mut cluster = without_leases(20, &["a", "b", "c"]);
    cluster.update_hosts(7..20, |host| host.power = false);
    cluster.run(secs(10));
    let waits = |cluster: &FakeCluster, name| {
        [Wait::Witness, Wait::Breaker].map(|it| cluster.judge.applicable_wait(&node_name(name), it))
    };
    assert_eq!(waits(&cluster, "n15"), [Wait::Witness, Wait::Breaker]);
    cluster.feed(Input::ApiServerLost);
    assert_eq!(waits(&cluster, "n15"), [Wait::Witness, Wait::ApiLoss]);
    assert_eq!(waits(&cluster, "n5"), [Wait::Witness, Wait::Full]);
}

#[test]
fn a_pause_and_a_hold_stop_requests() {
    let mut cluster = without_leases(20, &["a", "b", "c"]);
    cluster.feed(Input::Paused(true));
    cluster.host("n15").hold = true;
    cluster.send_node("n15");
    cluster.update_hosts(15..17, |host| host.power = false);
    cluster.run(secs(20));
    assert_eq!(cluster.requests, []);
    cluster.feed(Input::Paused(false));
    cluster.run(secs(20));
    assert_eq!(asked(&cluster, "n15"), 0);
    assert_eq!(asked(&cluster, "n16"), 1);
}

/// A kubelet never lowers the generation that it reports, so after a restore of etcd that is ahead.
#[test]
fn a_dead_node_is_marked_although_its_pods_observed_generation_is_ahead() {
    let mut cluster = without_leases(20, &["a", "b", "c"]);
    let restored = cluster.host("n15");
    (restored.pod, restored.stalled_watch) = (Some(pod(1, 0, 100)), true);
    cluster.send_pod("n15");
    cluster.host("n15").power = false;
    cluster.run(secs(60));
    assert_eq!(cluster.marks("n15"), both_steps(Verdict::Unreachable));
}

#[test]
fn a_failed_request_does_not_delay_the_mark() {
    let mut cluster = without_leases(9, &["a", "b", "c"]);
    cluster.denies_requests = true;
    let crashed = cluster.now;
    cluster.kill("n4");
    cluster.run_until(secs(3), |it| {
        matches!(status(it, "n4"), RequestStatus::Failed { .. })
    });
    cluster.denies_requests = false;
    cluster.run(secs(20));
    let time = cluster.marked_after("n4", crashed).expect("a mark");
    assert!(time <= REPLICAS_LEAVE.end + secs(1), "{time:?}");
}

#[test]
fn a_failed_request_gets_one_early_retry() {
    let mut cluster = without_leases(60, &["a"]);
    cluster.denies_requests = true;
    cluster.kill("n40");
    cluster.run(secs(9));
    assert_eq!(asked(&cluster, "n40"), 2);
}
