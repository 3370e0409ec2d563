//! The two steps with default settings, the restore, and the pods of a Node that is Unknown.

use swimlet_judge::PodOrder::{Leave, MarkAll, MarkRemaining, MarkReplicas, Restore, Wait};
use swimlet_judge::{
    ApiHealth, Input, Lifecycle, Mode, Output, PodReport, Profile, ReadyStatus, Verdict,
};
use swimlet_protocol::Role;

use super::delay::after_a_crash;
use super::fake_cluster::{FakeCluster, Kubelet, key, millis, node_name, secs};

fn healthy() -> FakeCluster {
    FakeCluster::of(12, &["a", "b", "c"], Profile::Default)
}

fn has_had(cluster: &FakeCluster, order: swimlet_judge::PodOrder) -> bool {
    cluster.orders.iter().any(|it| it.2 == order)
}

#[test]
fn the_leaders_stalls_lengthen_the_delay_but_do_not_restart_it() {
    let mut cluster = after_a_crash(Mode::Enforce);
    let failed_at = cluster.now.before(secs(10));
    for _ in 0..3 {
        cluster.stop(secs(2));
        cluster.run(secs(13));
    }
    let marked = cluster.node_marked_after("n3", failed_at).unwrap();
    assert!((secs(45)..secs(50)).contains(&marked), "{marked:?}");
}

#[test]
fn an_announced_shutdown_ends_the_delay_once_the_host_is_silent() {
    let mut cluster = healthy();

    let host = cluster.host("n3");
    host.lifecycle = vec![Lifecycle::GracefulNodeShutdownInProgress];
    host.ready.as_mut().unwrap().status = ReadyStatus::False;
    host.reports_status = false;
    cluster.send_node("n3");
    cluster.run(secs(20));
    assert!(cluster.orders.is_empty());
    let off_at = cluster.now;
    cluster.kill("n3");
    cluster.run(secs(10));
    assert!(cluster.node_marked_after("n3", off_at).unwrap() >= secs(4));
}

#[test]
fn the_suspects_are_listed_only_while_replicas_depend_on_them() {
    let mut cluster = after_a_crash(Mode::Enforce);
    let only_n3 = Output::SuspectedNodes([node_name("n3")].into());
    assert_eq!(cluster.outputs.last(), Some(&only_n3));
    cluster.run(secs(35));
    cluster.outputs.clear();
    cluster.run(secs(5));
    assert_eq!(cluster.outputs, []);
}

/// The slices may not show yet that its pods have left.
#[test]
fn a_node_that_another_writer_has_marked_is_a_suspect_although_its_agent_answers() {
    let mut cluster = after_a_crash(Mode::Enforce);
    marked_by_another(&mut cluster, "n4", "NodeStatusUnknown");
    cluster.run(secs(1));
    let both = Output::SuspectedNodes(["n3", "n4"].map(node_name).into());
    assert_eq!(cluster.outputs.last(), Some(&both));
}

#[test]
fn replicas_are_restored_within_a_second_of_their_host() {
    let mut cluster = after_a_crash(Mode::Enforce);
    cluster.host("n3").power = true;
    cluster.run_until(secs(1), |cluster| cluster.order("n3") == Restore);
    cluster.run(secs(35));
    let orders = Vec::from_iter(cluster.orders.iter().map(|it| it.2));
    assert_eq!(orders, [MarkReplicas, Wait, Restore, Leave]);
    assert_eq!(cluster.node_marks(), 0);
}

#[test]
fn with_restores_off_the_pods_of_a_host_that_is_back_are_left_to_its_kubelet() {
    let mut cluster = FakeCluster::configured(|config| config.restores_pods = false);

    cluster.kill("n3");
    cluster.run(secs(10));
    cluster.host("n3").power = true;
    cluster.run(secs(2));
    let orders = Vec::from_iter(cluster.orders.iter().map(|it| it.2));
    assert_eq!(orders, [MarkReplicas, Wait, Leave]);
}

#[test]
fn an_old_packet_restores_nothing() {
    let mut cluster = after_a_crash(Mode::Enforce);
    let (node, age) = (key(Role::Agent, "n3"), millis(0));
    cluster.feed(Input::Heard { node, age });
    cluster.run(secs(60));
    assert!(has_had(&cluster, Wait) && !has_had(&cluster, Restore));
    assert_eq!(cluster.node_marks(), 1);
}

#[test]
fn each_condition_alone_prevents_a_restore() {
    let changes: [fn(&mut FakeCluster); 4] = [
        |cluster| cluster.feed(Input::AgentStarted(key(Role::Agent, "n3"))),
        |cluster| cluster.host("n3").frozen_verifier = true,
        |cluster| cluster.run(secs(35)),
        |cluster| {
            let node = cluster.node_ref("n3");
            cluster.api_works = false;
            assert!(cluster.prove_off(&node, secs(0)));
        },
    ];
    for (index, change) in changes.into_iter().enumerate() {
        let mut cluster = after_a_crash(Mode::Enforce);
        change(&mut cluster);
        cluster.host("n3").power = true;
        cluster.run(secs(20));
        assert_eq!(cluster.verdict("n3"), Verdict::Alive, "change {index}");
        assert!(!has_had(&cluster, Restore), "change {index}");
    }
}

fn report(cluster: &mut FakeCluster, report: PodReport) {
    let node = cluster.node_ref("n3");
    cluster.feed(Input::Pods { node, report });
}

/// A follower, while another leader may be marking the replicas of a silent host.
fn following_a_crash() -> FakeCluster {
    let mut cluster = healthy();
    cluster.feed(Input::Leadership(false));
    cluster.kill("n3");
    cluster.run(secs(10));
    cluster
}

#[test]
fn a_new_leader_restores_within_a_second_of_the_host_or_of_its_election() {
    for is_back_first in [false, true] {
        let mut cluster = following_a_crash();
        cluster.host("n3").power = is_back_first;
        cluster.run(secs(5));
        cluster.feed(Input::Leadership(true));
        cluster.host("n3").power = true;
        cluster.run_until(secs(1), |cluster| cluster.order("n3") == Restore);
        assert!(cluster.orders.iter().all(|it| it.1 == node_name("n3")));
        assert!(cluster.last_basis.agent_known_for > secs(15));
    }
}

#[test]
fn a_new_leader_restores_nothing_if_the_agent_has_restarted_since_the_failure() {
    for is_leader_first in [false, true] {
        let mut cluster = following_a_crash();
        cluster.feed(Input::Leadership(is_leader_first));
        cluster.host("n3").power = true;
        cluster.feed(Input::AgentStarted(key(Role::Agent, "n3")));
        cluster.run(secs(2));
        cluster.feed(Input::Leadership(true));
        cluster.run(secs(10));
        assert!(!has_had(&cluster, Restore), "{is_leader_first}");
    }
}

#[test]
fn the_order_tells_how_long_the_agents_process_has_been_known() {
    let mut cluster = healthy();
    cluster.feed(Input::AgentStarted(key(Role::Agent, "n3")));
    cluster.kill("n3");
    cluster.run(secs(10));
    cluster.host("n3").power = true;
    cluster.run_until(secs(1), |cluster| cluster.order("n3") == Restore);
    assert!((secs(10)..=secs(11)).contains(&cluster.last_basis.agent_known_for));
}

#[test]
fn a_restore_waits_for_a_kubelet_that_first_reports_that_it_is_not_ready() {
    let mut cluster = after_a_crash(Mode::Enforce);
    (cluster.host("n3").power, cluster.host("n3").reports_status) = (true, false);
    cluster.report_status("n3", ReadyStatus::False);
    cluster.run(secs(10));
    assert!(!has_had(&cluster, Restore));
    cluster.report_status("n3", ReadyStatus::True);
    cluster.run_until(secs(2), |cluster| cluster.order("n3") == Restore);
}

#[test]
fn restored_pods_are_watched_for_15_s() {
    let mut cluster = after_a_crash(Mode::Enforce);
    cluster.host("n3").power = true;
    cluster.run(secs(25));
    report(&mut cluster, PodReport::Restored);
    cluster.run(secs(15));
    assert_eq!(cluster.order("n3"), Restore);
    cluster.run_until(secs(2), |cluster| cluster.order("n3") == Leave);
}

#[test]
fn only_a_cordon_or_a_removal_from_before_the_failure_counts_as_a_drain() {
    let drains: [fn(&mut FakeCluster); 2] = [
        |cluster| cluster.host("n3").cordoned = true,
        |cluster| cluster.host("n3").deleting = true,
    ];
    for (drain, comes_first) in drains.into_iter().flat_map(|it| [(it, true), (it, false)]) {
        let mut cluster = healthy();
        if !comes_first {
            cluster.feed(Input::Paused(true));
            cluster.kill("n3");
            cluster.run(secs(5));
        }
        drain(&mut cluster);
        cluster.send_node("n3");
        cluster.feed(Input::Paused(false));
        cluster.kill("n3");
        cluster.run_until(secs(20), |cluster| cluster.order("n3") == MarkReplicas);
        assert_eq!(cluster.last_basis.was_draining, comes_first);
    }
}

#[test]
fn a_reverted_pod_spares_all_for_22_s() {
    let mut cluster = after_a_crash(Mode::Enforce);
    report(&mut cluster, PodReport::Reverted);
    cluster.run(secs(21));
    assert_eq!(cluster.order("n3"), Wait);
    cluster.run_until(secs(2), |cluster| cluster.order("n3") == MarkReplicas);
    cluster.run_until(secs(10), |cluster| cluster.order("n3") == MarkAll);
}

#[test]
fn a_restore_ends_when_the_agent_reports_that_its_kubelet_fails() {
    let mut cluster = after_a_crash(Mode::Enforce);
    (cluster.host("n3").power, cluster.host("n3").kubelet) = (true, Kubelet::Killed);
    cluster.run(secs(15));
    assert_eq!(cluster.order("n3"), Wait);
}

/// A marked node whose host is back, and whose kubelet has not reverted the mark yet.
fn back_under_our_mark() -> FakeCluster {
    let mut cluster = healthy();
    cluster.kill("n3");
    cluster.run(secs(600));
    assert_eq!(cluster.order("n3"), MarkRemaining);
    (cluster.host("n3").power, cluster.host("n3").stalled_watch) = (true, true);
    cluster.host("n3").reports_status = false;
    cluster.host("n3").reverts_marks = false;
    cluster.run_until(secs(11), |cluster| cluster.order("n3") == Leave);
    cluster
}

#[test]
fn the_pods_under_our_mark_are_spared_while_the_kubelet_runs() {
    let mut cluster = back_under_our_mark();
    cluster.orders.clear();
    cluster.run(secs(120));
    assert!(!cluster.is_ready("n3") && cluster.orders.is_empty());
}

/// As after a restore of etcd. No proof check runs here, so only its Lease shows that the kubelet works again.
#[test]
fn a_kubelet_that_renews_its_lease_again_under_our_mark_is_alive() {
    let mut cluster = healthy();
    cluster.host("n3").heartbeats_stopped = true;
    cluster.await_node_mark("n3", secs(900));
    cluster.run(secs(60));
    assert_eq!(cluster.verdict("n3"), Verdict::ApiCutOff);

    let host = cluster.host("n3");
    (host.heartbeats_stopped, host.stalled_watch) = (false, true);
    (host.reports_status, host.reverts_marks) = (false, false);
    cluster.run_until(secs(15), |cluster| cluster.order("n3") == Leave);
    cluster.orders.clear();
    cluster.run(secs(120));
    assert_eq!(cluster.verdict("n3"), Verdict::Alive);
    assert!(!cluster.is_ready("n3") && cluster.orders.is_empty());
}

/// Its kubelet may have reverted the pods, and may be about to revert the Node.
#[test]
fn a_host_that_falls_silent_just_after_its_return_keeps_its_pods_for_22_s() {
    let mut cluster = back_under_our_mark();
    cluster.kill("n3");
    cluster.run(secs(21));
    assert_eq!(cluster.order("n3"), Wait);
    cluster.run_until(secs(2), |cluster| cluster.order("n3") == MarkRemaining);
}

/// A kubelet that recovered meanwhile could not revert its mark.
#[test]
fn the_first_long_api_outage_spares_the_pods_under_our_mark_for_22_s() {
    let mut cluster = healthy();
    cluster.kill("n3");
    cluster.run(secs(60));
    for (outage, order) in [(5, MarkRemaining), (10, Wait), (10, MarkRemaining)] {
        cluster.feed(Input::Api(ApiHealth::Failing));
        cluster.run(secs(outage));
        cluster.feed(Input::Api(ApiHealth::Working));
        cluster.run(secs(21));
        assert_eq!(cluster.order("n3"), order);
        cluster.run_until(secs(2), |cluster| cluster.order("n3") == MarkRemaining);
    }
}

#[test]
fn an_api_outage_in_which_the_host_returns_spares_its_pods_too() {
    let mut cluster = healthy();
    cluster.kill("n3");
    cluster.run(secs(60));
    cluster.feed(Input::Api(ApiHealth::Failing));
    let host = cluster.host("n3");
    (host.power, host.reaches_api) = (true, false);
    cluster.run(secs(60));
    cluster.feed(Input::Api(ApiHealth::Working));
    cluster.run(secs(21));
    assert_eq!(cluster.order("n3"), Wait);
    cluster.run_until(secs(2), |cluster| cluster.order("n3") == MarkRemaining);
}

/// Kubernetes alone takes at least 40 s.
#[test]
fn the_pods_under_our_mark_are_marked_again_when_the_node_fails_again() {
    let failures: [fn(&mut FakeCluster); 4] = [
        |cluster| cluster.kill("n3"),
        |cluster| cluster.host("n3").kubelet = Kubelet::Killed,
        |cluster| cluster.host("n3").reaches_api = false,
        |cluster| cluster.host("n3").heartbeats_stopped = true,
    ];
    for fail in failures {
        let mut cluster = back_under_our_mark();
        cluster.run(secs(1));
        fail(&mut cluster);
        cluster.run_until(secs(35), |cluster| cluster.order("n3") == MarkRemaining);
        assert_eq!(cluster.writes.len(), 2, "one for each step");
    }
}

pub(crate) fn marked_by_another(cluster: &mut FakeCluster, name: &str, reason: &str) {
    let ready = cluster.host(name).ready.as_mut().unwrap();
    (ready.status, ready.reason) = (ReadyStatus::Unknown, reason.to_owned());
    cluster.host(name).heartbeats_stopped = true;
    cluster.send_node(name);
}

#[test]
fn the_pods_under_another_writers_unknown_are_marked_only_while_the_host_is_silent() {
    let mut cluster = healthy();
    marked_by_another(&mut cluster, "n3", "SetByAnotherTool");
    cluster.host("n3").kubelet = Kubelet::Killed;
    cluster.run(secs(90));
    assert!(cluster.orders.is_empty());
    cluster.kill("n3");
    cluster.run_until(secs(10), |cluster| cluster.order("n3") == MarkRemaining);
    cluster.feed(Input::Leadership(false));
    cluster.run_until(secs(2), |cluster| cluster.order("n3") == Leave);
}

/// A live kubelet may revert its pods before its Node.
#[test]
fn they_are_spared_for_30_s_after_that_unknown_unless_a_decision_came_first() {
    let mut cluster = healthy();
    marked_by_another(&mut cluster, "n3", "NodeStatusUnknown");
    cluster.kill("n3");
    cluster.run(secs(29));
    assert!(cluster.orders.is_empty());
    cluster.run_until(secs(3), |cluster| cluster.order("n3") == MarkRemaining);

    let mut cluster = after_a_crash(Mode::Enforce);
    marked_by_another(&mut cluster, "n3", "NodeStatusUnknown");
    cluster.run(secs(10));
    assert!(cluster.order("n3") == MarkRemaining && !has_had(&cluster, Leave));
}

#[test]
fn a_reverted_pod_spares_them_too() {
    let mut cluster = after_a_crash(Mode::Enforce);
    marked_by_another(&mut cluster, "n3", "NodeStatusUnknown");
    cluster.run(secs(40));
    assert_eq!(cluster.order("n3"), MarkRemaining);
    report(&mut cluster, PodReport::Reverted);
    cluster.run(secs(21));
    assert_eq!(cluster.order("n3"), Wait);
}

/// A partitioned leader must not mark the pods on the other side.
#[test]
fn a_circuit_breaker_spares_them_unless_kubernetes_saw_the_heartbeats_stop() {
    let mut cluster = healthy();
    marked_by_another(&mut cluster, "n3", "SetByAnotherTool");
    marked_by_another(&mut cluster, "n6", "NodeStatusUnknown");
    cluster.update_hosts([0, 3, 6, 9], |host| host.power = false);
    cluster.run(secs(32));
    assert!(cluster.breakers().zone_confirmation);
    assert_eq!(
        (cluster.order("n3"), cluster.order("n6")),
        (Leave, MarkRemaining)
    );
}
