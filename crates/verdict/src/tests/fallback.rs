//! Nodes that only their heartbeats speak of, in each regime.

use super::fake_cluster::{AgentRuns, FakeCluster, millis, secs};
use crate::{
    ApiHealth, Input, Notice, Profile, ReadyStatus, Regime, RegimeSeen, Rule, Verdict, WatchHealth,
    WriteOutcome,
};

/// Nine nodes, the first ones without an agent.
fn cluster(agentless: usize, regime: Option<Regime>) -> FakeCluster {
    let mut cluster = FakeCluster::empty(Profile::Default);
    for index in 0..9 {
        cluster.add(&format!("n{index}"), ["a", "b", "c"][index % 3]);
    }
    cluster.each(0..agentless, |host| host.agent = AgentRuns::Never);
    tell(&mut cluster, regime);
    cluster.settle();
    // Two renewals of each Lease are seen, so its pace is known.
    cluster.run(secs(80));
    cluster.lease_reads = 0;
    cluster
}

fn tell(cluster: &mut FakeCluster, regime: Option<Regime>) {
    cluster.feed(Input::Regime(RegimeSeen {
        regime,
        unsafe_leases: false,
    }));
}

/// What the in-tree controller does by itself, or may do, is left to it.
#[test]
fn a_silent_node_without_an_agent_is_left_to_the_in_tree_controller() {
    for regime in [None, Some(Regime::Standard)] {
        let mut cluster = cluster(1, regime);
        cluster.kill("n0");
        cluster.run(secs(1800));
        assert!(
            cluster.writes.is_empty(),
            "{regime:?}: {:?}",
            cluster.writes
        );
        assert_eq!(cluster.lease_reads, 0, "nobody asks for what nobody uses");
    }
}

/// Where nobody else does it in time: not before in-tree's default grace period, once, and the
/// kubelet's return ends it.
#[test]
fn a_silent_node_without_an_agent_is_written_when_its_heartbeats_expire() {
    for regime in [Regime::Relaxed, Regime::External] {
        let mut cluster = cluster(1, Some(regime));
        cluster.run(secs(600));
        assert!(cluster.writes.is_empty(), "{:?}", cluster.writes);
        let died = cluster.now;
        cluster.kill("n0");
        cluster.run(secs(1800));
        assert_eq!(cluster.written("n0"), [Verdict::HeartbeatSilent]);
        assert_eq!(cluster.writes[0].3, Rule::HeartbeatExpired);
        let after = cluster.written_after("n0", died).unwrap();
        // Its last renewal was up to 10 s before it died.
        assert!(
            (secs(50)..secs(98)).contains(&(after + secs(10))),
            "{after:?}"
        );

        cluster.host("n0").power = true;
        cluster.run(secs(1800));
        assert_eq!(cluster.writes.len(), 1, "{:?}", cluster.writes);
        assert_eq!(cluster.verdict("n0"), Verdict::Unmonitored);
    }
}

/// Scenario 30, with a Node that goes only once it is not Ready.
#[test]
fn a_silent_node_without_an_agent_is_written_while_it_is_removed() {
    let mut cluster = cluster(1, Some(Regime::External));
    cluster.host("n0").deleting = true;
    cluster.show("n0");
    cluster.run(secs(600));
    assert!(cluster.writes.is_empty(), "{:?}", cluster.writes);
    cluster.kill("n0");
    cluster.run(secs(1_000));
    assert_eq!(cluster.written("n0"), [Verdict::HeartbeatSilent]);
}

/// Two observed periods are what counts where Leases are slow, and status reports where there
/// are none.
#[test]
fn the_time_follows_the_heartbeats_that_the_node_has() {
    let dies = |change: fn(&mut super::fake_cluster::FakeHost)| {
        let mut cluster = FakeCluster::empty(Profile::Default);
        for index in 0..9 {
            cluster.add(&format!("n{index}"), "a");
        }
        cluster.host("n0").agent = AgentRuns::Never;
        change(cluster.host("n0"));
        tell(&mut cluster, Some(Regime::External));
        cluster.settle();
        cluster.run(secs(3000));
        assert!(cluster.writes.is_empty(), "{:?}", cluster.writes);
        let died = cluster.now;
        cluster.kill("n0");
        cluster.run(secs(3000));
        cluster.written_after("n0", died).unwrap()
    };
    let slow = dies(|host| host.lease_duration = secs(480));
    assert!((secs(125)..secs(450)).contains(&slow), "{slow:?}");
    let none = dies(|host| host.lease = None);
    assert!((secs(600)..secs(950)).contains(&none), "{none:?}");
}

/// A silence counts only while our own calls succeed: kubelets are cut off by the same outage.
#[test]
fn an_outage_or_a_relist_starts_the_silence_anew() {
    let outage = |cluster: &mut FakeCluster| {
        cluster.api_works = false;
        cluster.feed(Input::Api(ApiHealth::Failing));
        cluster.run(secs(300));
        cluster.api_works = true;
        cluster.feed(Input::Api(ApiHealth::Working));
    };
    let relist = |cluster: &mut FakeCluster| {
        cluster.run(secs(45));
        cluster.feed(Input::NodesListed);
    };
    let stale = |cluster: &mut FakeCluster| {
        cluster.feed(Input::NodeWatch(WatchHealth::Stale));
        cluster.run(secs(300));
        cluster.feed(Input::NodeWatch(WatchHealth::Fresh));
    };
    let broken: [&dyn Fn(&mut FakeCluster); 3] = [&outage, &relist, &stale];
    for (index, breaks) in broken.into_iter().enumerate() {
        let mut cluster = cluster(2, Some(Regime::Relaxed));
        cluster.kill("n0");
        breaks(&mut cluster);
        assert!(cluster.writes.is_empty(), "{index}: {:?}", cluster.writes);
        let over = cluster.now;
        cluster.run(secs(200));
        let after = cluster.written_after("n0", over).unwrap();
        assert!(after >= secs(50), "{index}: {after:?}");
        assert!(cluster.written("n1").is_empty(), "{index}");
    }
}

/// When the regime is no longer sure, what waits at the writer is taken back.
#[test]
fn a_regime_that_is_no_longer_sure_withdraws_what_waits() {
    let mut cluster = cluster(1, Some(Regime::Relaxed));
    cluster.writer_takes = secs(2);
    cluster.kill("n0");
    cluster.run_until(secs(120), |cluster| {
        cluster.said("n0").last() == Some(&(Verdict::HeartbeatSilent, Rule::HeartbeatExpired))
    });
    tell(&mut cluster, None);
    cluster.run(secs(600));
    assert!(cluster.writes.is_empty(), "{:?}", cluster.writes);
}

/// An aggregator that sees half of the agents or fewer writes none of them either.
#[test]
fn who_sees_a_minority_does_not_write_silent_heartbeats() {
    let mut cluster = cluster(1, Some(Regime::Relaxed));
    cluster.each(1..6, |host| host.side = 1);
    cluster.kill("n0");
    cluster.run(secs(300));
    assert!(cluster.written("n0").is_empty(), "{:?}", cluster.writes);
}

/// Guards a live node: the Lease is read once more right before the write.
#[test]
fn a_renewal_at_the_last_moment_forbids_the_write() {
    for seed in 0..20 {
        let mut cluster = cluster(1, Some(Regime::Relaxed));
        cluster.run(millis(500 * seed));
        cluster.host("n0").mute = true;
        // It is back before anybody could have written it, or was written rightly.
        let muted = cluster.now;
        cluster.run(secs(40) + millis(700 * seed));
        cluster.host("n0").mute = false;
        cluster.run(secs(200));
        if let Some(after) = cluster.written_after("n0", muted) {
            assert!(after <= secs(51) + millis(700 * seed), "{seed}: {after:?}");
        }
    }
}

/// A node that the mesh cannot judge for want of verifiers.
#[test]
fn an_unverifiable_node_is_written_when_its_heartbeats_expire() {
    for (regime, written) in [(Regime::Relaxed, 1), (Regime::Standard, 0)] {
        let mut cluster = cluster(0, Some(regime));
        cluster.remove_pods();
        cluster.each(0..9, |host| host.pathless = true);
        cluster.aggregators.clear();
        cluster.kill("n3");
        cluster.run(secs(40));
        assert!(cluster.writes.is_empty(), "{:?}", cluster.writes);
        cluster.run(secs(600));
        let found = cluster.written("n3");
        assert_eq!(found.len(), written, "{regime}: {found:?}");
        assert!(found.iter().all(|it| *it == Verdict::HeartbeatSilent));
    }
}

/// The reads' budget, and that refusals by the API server cost no more.
#[test]
fn reads_stay_within_their_budget() {
    let mut cluster = FakeCluster::empty(Profile::Default);
    for index in 0..400 {
        cluster.add(&format!("n{index}"), "a");
        cluster.host(&format!("n{index}")).agent = AgentRuns::Never;
    }
    cluster.claims = false;
    tell(&mut cluster, Some(Regime::Relaxed));
    cluster.settle();
    cluster.run(secs(60));
    // 10 a second, in whole turns of 40 s.
    assert!(
        (350..=850).contains(&cluster.lease_reads),
        "{}",
        cluster.lease_reads
    );
}

/// A refused write is decided anew, on a new look.
#[test]
fn a_refused_write_is_decided_anew() {
    let mut cluster = cluster(1, Some(Regime::Relaxed));
    cluster.api_refuses = Some(WriteOutcome::Conflict);
    cluster.kill("n0");
    cluster.run(secs(100));
    assert!(cluster.writes.is_empty());
    cluster.api_refuses = None;
    cluster.run(secs(20));
    assert_eq!(cluster.written("n0"), [Verdict::HeartbeatSilent]);
}

/// Guards clients that are no kubelets: one that renews more slowly than its Lease says lives.
#[test]
fn a_lease_is_held_to_the_pace_that_it_was_seen_to_keep() {
    let mut cluster = FakeCluster::empty(Profile::Default);
    for index in 0..9 {
        cluster.add(&format!("n{index}"), "a");
    }
    let host = cluster.host("n0");
    host.agent = AgentRuns::Never;
    host.mute = true;
    tell(&mut cluster, Some(Regime::External));
    cluster.settle();
    for _ in 0..40 {
        cluster.run(secs(70));
        let host = cluster.host("n0");
        host.lease = host.lease.map(|lease| lease + 1);
    }
    assert!(cluster.writes.is_empty(), "{:?}", cluster.writes);
    cluster.run(secs(200));
    assert_eq!(cluster.written("n0"), [Verdict::HeartbeatSilent]);
}

/// Guards kubelets that are told to renew no Lease any more: only their status reports still say that they live.
#[test]
fn a_lease_that_was_given_up_is_no_death() {
    let mut cluster = cluster(1, Some(Regime::External));
    cluster.host("n0").mute = true;
    cluster.host("n0").lease_may_have_ended = true;
    for _ in 0..3 {
        cluster.kubelet_writes("n0", ReadyStatus::True);
        cluster.run(secs(450));
        assert!(cluster.writes.is_empty(), "{:?}", cluster.writes);
        // By its second report the Lease is seen to be left over.
        cluster.host("n0").lease = None;
    }
    cluster.run(secs(1_000));
    assert_eq!(cluster.written("n0"), [Verdict::HeartbeatSilent]);
}

/// 35 in the judge: said once, and again by who leads next.
#[test]
fn unsafe_leases_are_said_once_by_each_leader() {
    let mut cluster = cluster(0, None);
    let said = |cluster: &FakeCluster| {
        let notices = cluster.notices.iter();
        notices
            .filter(|(_, it)| *it == Notice::UnsafeLeases)
            .count()
    };
    let unsafe_leases = |on| {
        Input::Regime(RegimeSeen {
            regime: Some(Regime::Standard),
            unsafe_leases: on,
        })
    };
    cluster.feed(unsafe_leases(true));
    cluster.run(secs(60));
    assert_eq!(said(&cluster), 1);
    cluster.feed(Input::Leadership(false));
    cluster.run(secs(5));
    cluster.feed(Input::Leadership(true));
    cluster.run(secs(5));
    assert_eq!(said(&cluster), 2);
    cluster.feed(unsafe_leases(false));
    cluster.run(secs(5));
    cluster.feed(unsafe_leases(true));
    cluster.run(secs(5));
    assert_eq!(said(&cluster), 3);
}
