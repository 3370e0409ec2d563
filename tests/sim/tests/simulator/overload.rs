//! The mesh and the judge with little CPU time. The scenarios named `starved-leader-*` cover a lost zone.

use std::collections::BTreeSet;
use std::time::Duration;

use swimlet_protocol::Moment;
use swimlet_sim::{MemberId, ScenarioFile, World, within_quota};

/// When each test's fault begins.
const IDLE_FOR: u64 = 20;

/// Runs a cluster with Leases off until its fault is due. Returns it with its idle datagram rate.
fn idle_cluster(nodes: u32, sections: &str) -> (World, u64) {
    let topology = format!("nodes = {nodes}, lease = '0s', in_tree_grace = '10m'");
    let text = format!(
        "name = 'test'\nshows = 'Overload.'\nlasts = '5m'\ntopology = {{ {topology} }}\n{sections}"
    );
    let file = ScenarioFile::parse(&text).unwrap();
    let mut world = World::new(&file.scenario.topology, &file.scenario.network, 1).unwrap();
    world.record_views(false);
    world.set_settings(&file.settings);
    for fault in file.scenario.faults {
        world.schedule(fault.at, fault.lasts, fault.what);
    }
    let idle = datagram_rate(&mut world, IDLE_FOR);
    (world, idle)
}

/// Runs for `seconds`, and returns the datagrams per second.
fn datagram_rate(world: &mut World, seconds: u64) -> u64 {
    let before = world.counters().datagrams_sent;
    world.run_for(Duration::from_secs(seconds));
    (world.counters().datagrams_sent - before) / seconds
}

fn sum(world: &World, counter: fn(swimlet_mesh::Stats) -> u64) -> u64 {
    let stats = (0..world.members()).filter_map(|member| world.mesh_stats(MemberId(member)));
    stats.map(counter).sum()
}

/// The number of nodes whose replicas or Node were marked.
fn marks(world: &World) -> usize {
    let records = world.records().iter();
    BTreeSet::from_iter(records.filter_map(|record| record.what.marked_node())).len()
}

fn assert_recovers_within(world: &mut World, seconds: u64, idle: u64) {
    world.run_for(Duration::from_secs(seconds - 5));
    let rate = datagram_rate(world, 5);
    assert!(rate < 2 * idle, "{rate} datagrams a second, against {idle}");
    let judge = world.judge(world.leader().unwrap()).unwrap();
    assert_eq!(judge.suspects().count(), 0);
    assert_eq!(judge.seen().alive, world.nodes());
    assert_eq!(marks(world), 0);
}

#[test]
fn the_mesh_recovers_from_ten_seconds_without_cpu() {
    let (mut world, idle) = idle_cluster(
        500,
        "setting = [
            { what.shared_cpu = { millicores = 500 } },
            { at = '20s', for = '10s', what.shared_cpu = { millicores = 10 } },
            { at = '20s', for = '10s', what.aggregator_cpu = { millicores = 5 } },
        ]",
    );
    world.run_for(Duration::from_secs(10));
    assert!(
        sum(&world, |stats| stats.suspensions) > 250,
        "most agents stalled"
    );
    assert_recovers_within(&mut world, 30, idle);
}

#[test]
fn starved_aggregators_recover_from_the_loss_of_all_udp() {
    let (mut world, idle) = idle_cluster(250,
        "setting = [{ what.aggregator_cpu = { millicores = 50 } }]
        fault = [{ at = '20s', for = '20s', what.cut = { from = 'all', to = 'all', ports = ['mesh'] } }]");
    let leader = world.leader();
    world.run_for(Duration::from_secs(20));
    assert!(
        sum(&world, |stats| stats.misses) > 2_500,
        "every link failed"
    );
    world.run_for(Duration::from_secs(10));
    let handshakes = world.counters().handshakes;
    assert_recovers_within(&mut world, 20, idle);
    assert_eq!(world.leader(), leader);
    let later = world.counters().handshakes - handshakes;
    assert!(later < 50, "{later} handshakes: agents changed their home");
}

#[test]
fn agents_that_share_a_cpu_recover_from_restarting_together() {
    let (mut world, idle) = idle_cluster(300,
        "setting = [{ what.shared_cpu = { millicores = 300 } }]
        fault = [{ at = '20s', for = '10s', what.stop = { target = 'all', part = 'agent', over = '10s' } }]");
    let handshakes = world.counters().handshakes;
    assert_recovers_within(&mut world, 180, idle);
    assert!(
        world.counters().handshakes > handshakes + 1_500,
        "every link is new"
    );
}

#[test]
fn the_replicas_of_a_lost_zone_are_marked_within_eight_seconds() {
    let (mut world, idle) = idle_cluster(
        200,
        "fault = [{ at = '20s', what.crash = { target = { zone = 1 } } }]",
    );
    let leader = world.leader().unwrap();
    let before = world.cpu_time(leader);
    let peak = (0..4).map(|_| datagram_rate(&mut world, 2)).max().unwrap();
    assert_eq!((marks(&world), world.leader()), (67, Some(leader)));
    let per_node = (world.cpu_time(leader) - before) / 67;
    println!(
        "{per_node:?} of the leader's CPU for each dead node; {peak} datagrams a second, against {idle}"
    );
}

/// Scenario 3 starves agents with this quota.
#[test]
fn work_beyond_a_quota_moves_to_the_next_periods() {
    let done = |start, work| {
        within_quota(Moment::from_micros(start), Duration::from_micros(work), 50).as_micros()
    };
    assert_eq!(done(1_004_000, 999), 1_004_999);
    assert_eq!(done(1_004_000, 1_000), 1_100_000);
    assert_eq!(done(1_050_000, 12_000), 1_302_000);
}
