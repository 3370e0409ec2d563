//! Hosts whose kernel answers while their agent and their kubelet hang.

use std::time::Duration;

use swimlet_judge::PodOrder::{MarkReplicas, Restore};
use swimlet_judge::{Done, Input, Profile, Rule, Verdict};

use super::fake_cluster::Mark::Replicas;
use super::fake_cluster::{
    AgentState, FakeCluster, FakeHost, Kubelet, REPLICAS_LEAVE, millis, node_name, secs,
};

const MARKED_WITHIN: Duration = secs(7);

fn of(nodes: usize) -> FakeCluster {
    FakeCluster::of(nodes, &["a", "b", "c"], Profile::Default)
}

const fn hang(host: &mut FakeHost) {
    (host.agent, host.kubelet) = (AgentState::Killed, Kubelet::Hung);
}

const fn recover(host: &mut FakeHost) {
    (host.agent, host.kubelet) = (AgentState::Running, Kubelet::Works);
}

/// The nodes that the rule has decided to mark, in order.
fn marked_early(cluster: &FakeCluster) -> Vec<&str> {
    let early = (cluster.decided_marks.iter()).filter(|mark| mark.rule == Rule::HostHangs);
    early.map(|mark| mark.node.as_str()).collect()
}

/// Nine nodes, of which `n3` hangs and has lost its replicas.
fn after_a_hang() -> FakeCluster {
    let mut cluster = of(9);
    hang(cluster.host("n3"));
    cluster.run_until(MARKED_WITHIN, |cluster| cluster.order("n3") == MarkReplicas);
    cluster
}

#[test]
fn the_replicas_leave_after_5_to_7_s_and_the_node_when_it_would_without_the_rule() {
    for (delay, powered_for) in [(0, 99), (40, 99), (90, 99), (40, 20)] {
        let [(early, node), (late, without)] = [true, false].map(|is_on| {
            let mut cluster = FakeCluster::configured(|config| {
                (config.node_mark_delay, config.marks_hung_hosts) = (secs(delay), is_on);
            });
            let began = cluster.now;
            hang(cluster.host("n3"));
            cluster.run(secs(powered_for));
            cluster.kill("n3");
            cluster.await_node_mark("n3", secs(60));
            let mut orders = cluster.orders.iter();
            let all_pods = orders.find(|order| order.2 > Restore).unwrap().0;
            assert!(all_pods.since(began) >= secs(50), "{:?}", cluster.orders);
            let node = cluster.node_marked_after("n3", began).unwrap();
            (cluster.marked_after("n3", began).unwrap(), node)
        });
        assert!((secs(5)..MARKED_WITHIN).contains(&early), "{early:?}");
        assert!(late >= secs(powered_for.min(50)), "{late:?}");
        assert!(node.abs_diff(without) < millis(600), "{node:?} {without:?}");
    }
}

#[test]
fn without_a_lease_the_first_step_waits_for_no_request_through_the_node() {
    let mut cluster = of(9);
    cluster.allow_node_requests();
    cluster.feed(Input::LeasesSuffice(false));
    cluster.host("n3").lease = None;
    cluster.run(secs(15));
    hang(cluster.host("n3"));
    cluster.run_until(MARKED_WITHIN, |cluster| cluster.order("n3") == MarkReplicas);
}

#[test]
fn nothing_but_a_hang_of_both_programs_is_marked_early() {
    let faults: [fn(&mut FakeCluster); 7] = [
        |cluster| cluster.host("n3").kubelet = Kubelet::Works,
        |cluster| cluster.host("n3").kubelet = Kubelet::Killed,
        |cluster| cluster.host("n3").agent = AgentState::Running,
        |cluster| cluster.leave("n3"),
        |cluster| cluster.denies_requests = true,
        |cluster| cluster.update_hosts(0..9, |host| host.stalled_watch = true),
        |cluster| {
            cluster.run(secs(5));
            recover(cluster.host("n3"));
        },
    ];
    for (row, change) in faults.into_iter().enumerate() {
        let mut cluster = of(9);
        hang(cluster.host("n3"));
        change(&mut cluster);
        cluster.run(secs(45));
        assert_eq!(cluster.decided_marks, [], "row {row}");
    }
}

/// As on saturated CPUs, where the kubelet can be slow for 20 s. It may answer in time only by its echoes.
#[test]
fn an_agent_that_was_silent_beside_its_running_kubelet_shows_no_hang_for_a_minute() {
    for (port_blocked, runs_for, is_marked) in [
        (false, 0, false),
        (true, 0, false),
        (false, 30, false),
        (false, 60, true),
    ] {
        let mut cluster = of(9);
        let host = cluster.host("n3");
        (host.agent, host.port_blocked) = (AgentState::Killed, port_blocked);
        cluster.run(secs(5));
        recover(cluster.host("n3"));
        cluster.host("n3").port_blocked = false;
        cluster.run(secs(runs_for));
        hang(cluster.host("n3"));
        cluster.run(secs(25));
        assert_eq!(
            marked_early(&cluster).len(),
            usize::from(is_marked),
            "{runs_for} s"
        );
    }
}

#[test]
fn only_the_kubelet_ends_the_mark() {
    let mut cluster = after_a_hang();
    for agent in [AgentState::Running, AgentState::Killed, AgentState::Running] {
        cluster.host("n3").agent = agent;
        cluster.run(secs(4));
        let account = cluster.judge.standing(&node_name("n3")).unwrap().account;
        assert_eq!(account.done, Done::Replicas);
        assert_eq!(cluster.verdict("n3"), Verdict::KubeletDown);
    }
    assert!(!cluster.was_restored("n3"));
    recover(cluster.host("n3"));
    cluster.run_until(secs(11), |cluster| cluster.order("n3") == Restore);
    assert_eq!(cluster.marks("n3"), [Replicas(Verdict::KubeletDown)]);
}

#[test]
fn the_replicas_return_within_a_second_of_the_kubelet_even_without_an_echo() {
    for stalled_watch in [false, true] {
        let mut cluster = after_a_hang();
        cluster.run(secs(13));
        let host = cluster.host("n3");
        (host.stalled_watch, host.heartbeats_stopped) = (stalled_watch, stalled_watch);
        recover(host);
        cluster.run_until(secs(1), |cluster| cluster.order("n3") == Restore);
    }
}

#[test]
fn earlier_hangs_do_not_delay_the_mark_of_a_crash() {
    let mut cluster = of(9);
    for _ in 0..5 {
        hang(cluster.host("n3"));
        cluster.run_until(MARKED_WITHIN, |cluster| cluster.order("n3") == MarkReplicas);
        recover(cluster.host("n3"));
        cluster.run(secs(5));
    }
    cluster.kill("n3");
    cluster.run_until(REPLICAS_LEAVE.end, |it| it.order("n3") == MarkReplicas);
}

#[test]
fn a_hung_host_counts_towards_the_limit_while_it_drops_connections() {
    let mut cluster = of(9);
    cluster.update_hosts(3..=4, hang);
    cluster.run(secs(10));
    cluster.host("n4").port_blocked = true;
    cluster.run(secs(20));
    assert_eq!(marked_early(&cluster), [""; 0]);
}

#[test]
fn an_agent_alone_restores_nothing_after_an_election_or_a_silence() {
    let interruptions: [fn(&mut FakeCluster); 2] = [
        |cluster| {
            // As a follower, this judge has seen only the request.
            cluster.feed(Input::Leadership(false));
            let pod = cluster.host("n3").pod.as_mut().unwrap();
            (pod.generation, pod.requested) = (99, 99);
            cluster.send_pod("n3");
            cluster.run(secs(10));
            cluster.feed(Input::Leadership(true));
        },
        |cluster| {
            cluster.run(MARKED_WITHIN);
            cluster.host("n3").port_blocked = true;
            cluster.run_until(secs(5), |it| it.verdict("n3") == Verdict::Unreachable);
        },
    ];
    for interrupt in interruptions {
        let mut cluster = of(9);
        hang(cluster.host("n3"));
        interrupt(&mut cluster);
        let host = cluster.host("n3");
        (host.agent, host.reports_lost, host.port_blocked) = (AgentState::Running, true, false);
        cluster.run(secs(10));
        assert!(!cluster.was_restored("n3"));
        // Its port shows that the kubelet is back, before any echo does.
        let host = cluster.host("n3");
        (host.kubelet, host.stalled_watch) = (Kubelet::Works, true);
        cluster.run_until(secs(2), |cluster| cluster.order("n3") == Restore);
    }
}

#[test]
fn hosts_that_hang_together_are_marked_only_if_they_are_one_or_a_tenth_of_all() {
    for (nodes, hung, marked) in [(5, 1, 1), (19, 2, 0), (20, 2, 2), (30, 4, 0)] {
        let mut cluster = of(nodes);
        cluster.update_hosts(1..=hung, hang);
        cluster.run(secs(45));
        assert_eq!(marked_early(&cluster).len(), marked, "{hung} of {nodes}");
        let is_capped = (cluster.verdicts("n1")).contains(&(Verdict::Withheld, Rule::HangLimit));
        assert_eq!(is_capped, marked == 0);
        cluster.run_until(secs(10), |cluster| cluster.node_marks() == hung);
    }
}

#[test]
fn a_mark_stays_and_counts_for_five_minutes_even_if_its_node_is_deleted() {
    let mut cluster = after_a_hang();
    let hang_for_10_s = |cluster: &mut FakeCluster| {
        hang(cluster.host("n4"));
        cluster.run(secs(10));
        recover(cluster.host("n4"));
    };
    hang_for_10_s(&mut cluster);
    assert_eq!(cluster.orders.len(), 1, "{:?}", cluster.orders);
    cluster.feed(Input::NodeGone(cluster.node_ref("n3")));
    cluster.hosts.remove("n3");
    cluster.run(secs(275));
    hang_for_10_s(&mut cluster);
    assert_eq!(marked_early(&cluster), ["n3"]);
    cluster.run(secs(5));
    hang_for_10_s(&mut cluster);
    assert_eq!(marked_early(&cluster), ["n3", "n4"]);
}

#[test]
fn observe_mode_reports_the_first_step_and_orders_nothing() {
    let mut cluster = of(9);
    cluster.enforce = false;
    hang(cluster.host("n3"));
    cluster.run(MARKED_WITHIN);
    let account = cluster.judge.standing(&node_name("n3")).unwrap().account;
    assert_eq!(account.done, Done::WouldMarkReplicas);
    let node_follows_in = account.until.unwrap().since(cluster.now);
    assert!((secs(43)..secs(45)).contains(&node_follows_in));
    assert_eq!(cluster.orders, []);
}
