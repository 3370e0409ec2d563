//! The limits that benchmark results must meet, so that a regression fails `measure`.

use swimlet_report::Limit;
use swimlet_sim::{
    Detection, FALSE_DOWNS_AT_HEALTHY_MAX_PPM, FALSE_DOWNS_MAX_PPM, GridTotals, Joined, Load,
    Rolled, STEADY_BYTES_PER_S_MAX, Steady, Times, Weathered, ZoneLost, detection_max_ms,
};

/// The largest allowed difference between the median detection times of different cluster sizes.
const MEDIAN_SPREAD_MAX_MS: u64 = 1_000;
/// The longest allowed queue of membership updates or failure reports in steady state.
const STEADY_QUEUE_MAX: u64 = 8;

/// The limits on crash detection for one cluster size.
pub(super) fn detection(nodes: u32, runs: &[Detection]) -> Vec<Limit> {
    let what = |metric: &str| format!("{nodes} nodes: {metric}");
    let never: u64 = runs.iter().map(|run| run.never as u64).sum();
    let false_writes: u64 = runs.iter().map(|run| run.false_writes).sum();
    let mut limits = vec![
        Limit::at_most(what("crashes never marked"), 0, never),
        Limit::at_most(what("false positives"), 0, false_writes),
    ];
    if let Some([p50, p99]) = detection_max_ms(nodes) {
        let times = Times::of_all(runs);
        limits.push(Limit::at_most(what("median in ms"), p50, times.p50_ms));
        limits.push(Limit::at_most(what("p99 in ms"), p99, times.p99_ms));
    }
    limits
}

/// The limit on how much the median detection time depends on the cluster size.
pub(super) fn medians(medians_ms: &[u64]) -> Limit {
    let shortest = medians_ms.iter().min().copied().unwrap_or_default();
    let longest = medians_ms.iter().max().copied().unwrap_or_default();
    let what = "spread of the medians across cluster sizes, in ms".to_owned();
    Limit::at_most(what, MEDIAN_SPREAD_MAX_MS, longest - shortest)
}

pub(super) fn grid(totals: &GridTotals) -> Vec<Limit> {
    vec![
        Limit::at_most("false positives", 0, totals.ours.false_writes),
        Limit::at_most(
            "false Down events at healthy members, in millionths of foca's",
            FALSE_DOWNS_AT_HEALTHY_MAX_PPM,
            totals.at_healthy_ppm,
        ),
        Limit::at_most(
            "all false Down events, in millionths of foca's",
            FALSE_DOWNS_MAX_PPM,
            totals.all_ppm,
        ),
    ]
}

pub(super) fn weather(run: &Weathered) -> Vec<Limit> {
    let what = |metric: &str| format!("{:?}, seed {}: {metric}", run.weather, run.seed);
    vec![
        Limit::at_most(what("false positives"), 0, run.false_writes),
        Limit::at_most(what("false Down events"), 0, run.false_downs),
        Limit::at_most(
            what("healthy members missing from a member table"),
            0,
            run.lost_view_max as u64,
        ),
    ]
}

pub(super) fn zone_loss(run: &ZoneLost, cpu_s: f64) -> Vec<Limit> {
    let (leader_location, last_ms) = if run.with_leader {
        ("leader inside", 25_000)
    } else {
        ("leader outside", 10_000)
    };
    let what = |metric: &str| format!("{leader_location}: {metric}");
    let unmarked = run.fell.saturating_sub(run.written) as u64;
    vec![
        Limit::at_most(what("false positives"), 0, run.false_writes),
        Limit::at_most(what("nodes never marked"), 0, unmarked),
        Limit::at_most(what("last mark in ms"), last_ms, run.times.max_ms),
        speed(300, run.seconds, cpu_s),
        memory(4_000),
    ]
}

/// The limit on this process's peak memory.
pub(super) fn memory(max_mb: u64) -> Limit {
    Limit::at_most(
        "peak memory in MB",
        max_mb,
        swimlet_report::peak_memory_mb(),
    )
}

/// The lower limit on simulation speed, in simulated milliseconds per CPU second.
fn speed(min: u64, simulated_s: u64, cpu_s: f64) -> Limit {
    let what = "simulated milliseconds per CPU second";
    let speed = simulated_s as f64 * 1_000.0 / cpu_s.max(0.001);
    Limit::at_least(what, min, speed as u64)
}

pub(super) fn steady(run: &Steady) -> Vec<Limit> {
    vec![
        Limit::at_most("false positives", 0, run.false_writes),
        Limit::at_most(
            "datagrams sent per member in 1,000 s",
            5_000,
            run.datagrams_per_member_ks,
        ),
        Limit::at_most(
            "bytes sent per member and second",
            STEADY_BYTES_PER_S_MAX,
            run.bytes_per_member_s,
        ),
        Limit::at_most(
            "longest queue of membership updates",
            STEADY_QUEUE_MAX,
            run.load.news_max,
        ),
        Limit::at_most(
            "longest queue of failure reports",
            STEADY_QUEUE_MAX,
            run.load.claims_max,
        ),
        speed(20_000, run.seconds, run.cpu_s),
        memory(4_000),
    ]
}

pub(super) fn join(run: &Joined) -> Vec<Limit> {
    let mut limits = vec![
        Limit::at_most("false positives", 0, run.false_writes),
        Limit::at_most(
            "seconds until the mesh converges",
            run.over_s + 120,
            run.converged_s,
        ),
    ];
    limits.push(dropped(&run.load));
    limits
}

pub(super) fn rolling(run: &Rolled) -> Vec<Limit> {
    let mut limits = vec![
        Limit::at_most("marks", 0, run.writes),
        Limit::at_most(
            "seconds until the mesh converges",
            run.over_s + 120,
            run.converged_s,
        ),
    ];
    limits.push(dropped(&run.load));
    limits
}

fn dropped(load: &Load) -> Limit {
    Limit::at_most("failure reports dropped by queues", 0, load.claims_dropped)
}
