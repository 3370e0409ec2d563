//! Limits on detection time that a scenario file cannot express.

use std::time::Duration;

use swimlet_sim::{NodeId, Span, Times, What, detection, parse_scenario, run_with};

const SLOW_LEASES: Span = Span::from_secs(480);

/// Returns, for each seed, the time to the first mark from the latest `start` event before it.
fn times_to_mark(name: &str, lease: Span, seeds: u64, start: fn(&What) -> bool) -> Vec<Duration> {
    let path = format!("{}/scenarios/{name}.toml", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(path).unwrap();
    let scenario = parse_scenario(&text).unwrap().with_lease(lease);
    let time = |seed| {
        let (mut started, mut took) = (None, None);
        let outcome = run_with(&scenario, seed, |record| {
            if start(&record.what) {
                started = Some(record.at);
            } else if record.what.marked_node().is_some() {
                took = took.or(started.map(|started| record.at.since(started)));
            }
        });
        assert!(outcome.unwrap().holds(), "seed {seed}");
        took.expect("the node is marked")
    };
    (1..=seeds).map(time).collect()
}

#[test]
fn the_replicas_of_the_leaders_node_are_marked_within_7_s_at_the_median() {
    for lease in [Span::from_secs(40), SLOW_LEASES, Span::ZERO] {
        let is_crash = |what: &What| matches!(what, What::Crashed { .. });
        let mut times = times_to_mark("leader-host-fails", lease, 9, is_crash);
        times.sort_unstable();
        let median = times[times.len() / 2];
        assert!(median <= Duration::from_secs(7), "{lease}: {times:?}");
    }
}

#[test]
fn without_requests_a_crash_is_marked_within_15_s_with_default_leases() {
    let is_crash = |what: &What| matches!(what, What::Crashed { .. });
    for took in times_to_mark(
        "requests-denied-and-crash",
        Span::from_secs(40),
        20,
        is_crash,
    ) {
        assert!(took <= Duration::from_secs(15), "{took:?}");
    }
}

/// With default Leases Kubernetes marks the node first, so the scenario itself requires no mark.
#[test]
fn a_node_lost_in_a_cluster_restart_is_marked_within_60_s_of_the_election() {
    for lease in [SLOW_LEASES, Span::ZERO] {
        let is_election = |what: &What| matches!(what, What::Leads { .. });
        for took in times_to_mark("cluster-restarts", lease, 3, is_election) {
            assert!(took <= Duration::from_secs(60), "{lease}: {took:?}");
        }
    }
}

/// One crash per cluster, because flap damping slows a node's third failure on purpose.
#[test]
fn in_small_clusters_99_percent_of_crashes_are_marked_within_6_s() {
    const CRASHES: u64 = 200;
    for nodes in [4, 5, 7, 10] {
        let world = |seed| detection(nodes, 1, seed, || {}).unwrap();
        let worlds: Vec<_> = (1..=CRASHES).map(world).collect();
        let times = Times::of_all(&worlds);
        assert!(worlds.iter().all(|world| world.micros.len() == 1));
        assert!(times.p99_ms <= 6_000, "{nodes} nodes: {times:?}");
    }
}

/// Exploration found these late or early. Each needs its own seed, which a scenario file cannot name. The
/// invariants check the time, but would also pass if the fault merely ended first.
#[test]
fn failures_among_overlapping_faults_are_marked_within_their_bound() {
    for (seed, text, failed) in [
        (170_248, include_str!("explored/170248.toml"), NodeId(40)),
        (9_002_083, include_str!("explored/9002083.toml"), NodeId(0)),
        (9_004_014, include_str!("explored/9004014.toml"), NodeId(7)),
        (9_004_476, include_str!("explored/9004476.toml"), NodeId(15)),
    ] {
        let mut is_marked = false;
        let outcome = run_with(&parse_scenario(text).unwrap(), seed, |record| {
            is_marked |= matches!(record.what, What::Written { node, .. } if node == failed);
        });
        assert!(outcome.unwrap().holds() && is_marked, "seed {seed}");
    }
}
