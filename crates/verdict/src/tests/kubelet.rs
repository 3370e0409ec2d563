//! The host lives: nothing is ever written before in-tree would, and most of it
//! never.

use super::fake_cluster::{AgentRuns, FakeCluster, Kubelet, secs};
use crate::{Notice, Profile, Rule, Verdict};
use swimlet_protocol::frame::Check;

/// Scenario 13: the agent is killed, node and kubelet are fine.
#[test]
fn a_missing_agent_is_never_written() {
    for profile in [Profile::Default, Profile::Fast, Profile::Cautious] {
        let mut cluster = FakeCluster::of(12, &["a", "b", "c"], profile);
        cluster.host("n5").agent = AgentRuns::Killed;
        cluster.run(secs(15));
        assert_eq!(
            cluster.verdict("n5"),
            Verdict::Alive,
            "a restart is no news"
        );
        cluster.run(secs(600));
        assert!(cluster.writes.is_empty());
        assert_eq!(
            cluster.said("n5"),
            [(Verdict::AgentMissing, Rule::PortAnswers)]
        );
        assert_eq!(
            cluster
                .notices
                .iter()
                .filter(|(_, notice)| matches!(notice, Notice::AgentMissing { .. }))
                .count(),
            1,
            "said once"
        );
        cluster.host("n5").agent = AgentRuns::Yes;
        cluster.run(secs(30));
        assert_eq!(cluster.verdict("n5"), Verdict::Alive);
    }
}

/// Scenario 7: UDP is blocked, TCP works.
#[test]
fn a_blocked_mesh_port_is_reported_and_not_written() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
    cluster.host("n5").mesh_blocked = true;
    cluster.run(secs(300));
    assert!(cluster.writes.is_empty());
    assert_eq!(cluster.verdict("n5"), Verdict::AgentMissing);
}

/// Scenario 14: the kubelet is killed, the agent says so.
#[test]
fn a_killed_kubelet_is_written_with_its_own_reason_and_not_before_in_tree() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
    let killed = cluster.now;
    cluster.host("n5").kubelet = Kubelet::Killed;
    cluster.run_until(secs(120), |cluster| !cluster.written("n5").is_empty());
    let took = cluster.written_after("n5", killed).unwrap();
    assert!((secs(50)..secs(75)).contains(&took), "{took:?}");
    assert_eq!(cluster.written("n5"), [Verdict::KubeletDown]);
    assert_eq!(Verdict::KubeletDown.reason(), Some("KubeletUnresponsive"));
    cluster.run(secs(120));
    assert_eq!(cluster.writes.len(), 1);
    cluster.host("n5").kubelet = Kubelet::Works;
    cluster.run(secs(60));
    assert_eq!(cluster.verdict("n5"), Verdict::Alive);
    assert_eq!(cluster.writes.len(), 1);
}

#[test]
fn a_kubelet_upgrade_of_40_s_is_not_written() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
    cluster.host("n5").kubelet = Kubelet::Killed;
    cluster.run(secs(40));
    cluster.host("n5").kubelet = Kubelet::Works;
    cluster.run(secs(120));
    assert!(cluster.writes.is_empty());
}

/// The agent's word against a moving Lease: the kubelet lives.
#[test]
fn a_heartbeat_contradicts_the_agent_s_word() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
    cluster.host("n5").kubelet = Kubelet::Killed;
    for _ in 0..30 {
        cluster.run(secs(10));
        let host = cluster.host("n5");
        host.lease = host.lease.map(|lease| lease + 1);
    }
    assert!(cluster.writes.is_empty());
}

/// Scenario 31: agent and kubelet restart together, the host lives: an RST is a packet.
#[test]
fn a_refusing_host_is_never_unreachable() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
    let host = cluster.host("n5");
    host.agent = AgentRuns::Killed;
    host.kubelet = Kubelet::Killed;
    cluster.run(secs(45));
    assert!(
        cluster.writes.is_empty(),
        "within its time nothing is written"
    );
    cluster.run_until(secs(60), |cluster| !cluster.written("n5").is_empty());
    assert_eq!(cluster.written("n5"), [Verdict::KubeletDown]);
    assert_eq!(cluster.writes[0].3, Rule::PortDeadAndHeartbeatsSilent);
}

#[test]
fn both_back_within_their_time_are_not_written() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
    let host = cluster.host("n5");
    host.agent = AgentRuns::Killed;
    host.kubelet = Kubelet::Killed;
    cluster.run(secs(45));
    let host = cluster.host("n5");
    host.agent = AgentRuns::Yes;
    host.kubelet = Kubelet::Works;
    cluster.run(secs(60));
    assert!(cluster.writes.is_empty());
    assert_eq!(cluster.verdict("n5"), Verdict::Alive);
}

/// A hung userland whose kernel still accepts.
#[test]
fn a_hung_userland_is_a_kubelet_down() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Default);
    let hung = cluster.now;
    let host = cluster.host("n5");
    host.agent = AgentRuns::Killed;
    host.kubelet = Kubelet::Hung;
    cluster.run_until(secs(120), |cluster| !cluster.written("n5").is_empty());
    let took = cluster.written_after("n5", hung).unwrap();
    assert!((secs(50)..secs(75)).contains(&took), "{took:?}");
    assert_eq!(cluster.written("n5"), [Verdict::KubeletDown]);
}

/// Scenario 15: one node does not reach the API server.
#[test]
fn a_node_cut_off_from_the_api_server_is_written_with_its_own_reason() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
    let cut = cluster.now;
    cluster.host("n5").reaches_api = false;
    cluster.run_until(secs(120), |cluster| !cluster.written("n5").is_empty());
    let took = cluster.written_after("n5", cut).unwrap();
    assert!((secs(50)..secs(75)).contains(&took), "{took:?}");
    assert_eq!(cluster.written("n5"), [Verdict::ApiCutOff]);
    assert_eq!(Verdict::ApiCutOff.reason(), Some("NodeCutOffFromApiServer"));
}

/// Scenario 15: many at once are no nodes but the control plane.
#[test]
fn many_nodes_cut_off_from_the_api_server_are_not_written() {
    let mut cluster = FakeCluster::of(20, &["a", "b", "c"], Profile::Fast);
    cluster.each(0..5, |host| host.reaches_api = false);
    cluster.run(secs(300));
    assert!(cluster.writes.is_empty());
    assert!(
        cluster
            .notices
            .iter()
            .any(|(_, notice)| matches!(notice, Notice::ApiCutOffMany { nodes } if *nodes >= 2))
    );
    // One is left: its clock starts when the others are gone.
    cluster.each(1..5, |host| host.reaches_api = true);
    let alone = cluster.now;
    cluster.run_until(secs(120), |cluster| !cluster.written("n0").is_empty());
    assert!(cluster.written_after("n0", alone).unwrap() >= secs(50));
    assert_eq!(cluster.writes.len(), 1);
}

/// Scenario 36: one port stops while the other works.
#[test]
fn a_path_that_stops_while_the_other_works_is_not_written() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
    cluster.each(0..12, |host| host.port_blocked = true);
    cluster.run(secs(300));
    assert!(cluster.writes.is_empty());
    cluster.each(0..12, |host| host.port_blocked = false);
    cluster.host("n5").mesh_blocked = true;
    cluster.run(secs(300));
    assert!(cluster.writes.is_empty());
}

/// Scenario 36: where only the mesh port ever had a path, its silence is weak
/// evidence, and the heartbeats must be silent for two periods besides.
#[test]
fn one_path_alone_is_weak_evidence() {
    let mut cluster = FakeCluster::unaskable(12, &["a", "b", "c"], Profile::Default);
    cluster.each(0..12, |host| {
        host.port_blocked = true;
        host.port_baseline = false;
    });
    cluster.host("n5").mesh_blocked = true;
    cluster.run(secs(120));
    assert!(cluster.writes.is_empty(), "its heartbeats move");
    let died = cluster.now;
    cluster.kill("n7");
    cluster.run_until(secs(60), |cluster| !cluster.written("n7").is_empty());
    assert!(cluster.written_after("n7", died).unwrap() >= secs(20));
    assert_eq!(cluster.writes[0].3, Rule::NoPacketAndHeartbeatsSilent);
    assert_eq!(cluster.writes.len(), 1);
}

/// A kubelet whose checks pass and whose heartbeats stopped (an expired client
/// certificate, a hung sync loop): found by its missing status reports, confirmed by
/// its Lease, never before in-tree would.
#[test]
fn a_kubelet_that_stops_reporting_is_found_without_the_agent_s_word() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
    cluster.run(secs(400));
    assert_eq!(cluster.lease_reads, 0);
    let stopped = cluster.now;
    cluster.host("n5").mute = true;
    cluster.run_until(secs(900), |cluster| !cluster.written("n5").is_empty());
    assert!(cluster.written_after("n5", stopped).unwrap() >= secs(50));
    assert_eq!(cluster.written("n5"), [Verdict::ApiCutOff]);
    assert_eq!(cluster.writes[0].3, Rule::HeartbeatsSilent);
    assert_eq!(cluster.writes.len(), 1);
}

/// A kubelet that hangs for good is written although its port is now and then found to work.
#[test]
fn checks_that_fail_now_and_then_put_it_off_once() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
    cluster.run(secs(400));
    cluster.host("n5").mute = true;
    for _ in 0..30 {
        cluster.host("n5").says = Some((Check::Failing, Check::Passing));
        cluster.run(secs(10));
        cluster.host("n5").says = None;
        cluster.run(secs(30));
    }
    assert_eq!(cluster.written("n5"), [Verdict::ApiCutOff]);
}

/// Slow status reports alone are no evidence: the Lease moves.
#[test]
fn slow_status_reports_with_a_moving_lease_are_no_evidence() {
    let mut cluster = FakeCluster::of(6, &["a", "b", "c"], Profile::Fast);
    cluster.each(0..6, |host| host.reports_status = false);
    cluster.run(secs(2_000));
    assert!(cluster.writes.is_empty());
    assert!(cluster.lease_reads > 0, "they were looked at");
    assert!(cluster.lease_reads < 6 * 4 * 5, "{}", cluster.lease_reads);
}

/// Scenario 15 with slow Leases: that its agent does not reach the API server is no
/// reason to write a node whose kubelet goes another way.
#[test]
fn an_agent_without_a_path_does_not_cut_its_kubelet_off() {
    let mut cluster = FakeCluster::of(12, &["a", "b", "c"], Profile::Fast);
    let host = cluster.host("n5");
    host.lease_duration = secs(3_600);
    host.says = Some((Check::Passing, Check::Failing));
    cluster.run(secs(3_600));
    assert!(cluster.writes.is_empty(), "{:?}", cluster.writes);
    // Once its heartbeats are silent too, it is written.
    cluster.host("n5").mute = true;
    cluster.run_until(secs(3_600), |cluster| !cluster.written("n5").is_empty());
    assert_eq!(cluster.written("n5"), [Verdict::ApiCutOff]);
}
