//! The limits that benchmark results must meet, so that a regression fails `measure`.

use serde::Serialize;
use swimlet_sim::Profile;
use swimlet_sim::measure::{
    Detection, GridTotals, Joined, Load, Rolled, Steady, Times, Weathered, ZoneLost,
};

/// The largest allowed difference between the median detection times of different cluster sizes.
const MEDIAN_SPREAD_MAX_MS: u64 = 1_000;
/// The longest allowed queue of membership updates or failure reports in steady state.
const STEADY_QUEUE_MAX: u64 = 8;

/// A measured value and its bound.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct Limit {
    what: String,
    bound: Bound,
    /// `None` if the measured event never happened.
    measured: Option<u64>,
    holds: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Bound {
    AtMost(u64),
    AtLeast(u64),
}

impl Limit {
    fn new(what: impl Into<String>, bound: Bound, measured: Option<u64>) -> Self {
        let holds = match (bound, measured) {
            (_, None) => false,
            (Bound::AtMost(max), Some(measured)) => measured <= max,
            (Bound::AtLeast(min), Some(measured)) => measured >= min,
        };
        Self {
            what: what.into(),
            bound,
            measured,
            holds,
        }
    }

    fn at_most(what: impl Into<String>, max: u64, measured: u64) -> Self {
        Self::new(what, Bound::AtMost(max), Some(measured))
    }

    pub(super) const fn holds(&self) -> bool {
        self.holds
    }
}

impl std::fmt::Display for Limit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (relation, bound) = match self.bound {
            Bound::AtMost(bound) => ("at most", bound),
            Bound::AtLeast(bound) => ("at least", bound),
        };
        let measured = self
            .measured
            .map_or_else(|| "never".to_owned(), |measured| measured.to_string());
        write!(f, "{}: {measured}, expected {relation} {bound}", self.what)
    }
}

/// The limits on crash detection for one cluster size and profile.
pub(super) fn detection(nodes: u32, profile: Profile, runs: &[Detection]) -> Vec<Limit> {
    let what = |metric: &str| format!("{nodes} nodes, {profile:?}: {metric}");
    let never = runs.iter().map(|run| run.never as u64).sum();
    let false_writes = runs.iter().map(|run| run.false_writes).sum();
    let mut limits = vec![
        Limit::at_most(what("crashes never marked"), 0, never),
        Limit::at_most(what("false positives"), 0, false_writes),
    ];
    if nodes == 5_000 {
        let (p50, p99) = match profile {
            Profile::Default => (5_500, 7_000),
            // `fast` also waits 1.5 s for the answer to a heartbeat request, which gives a median of 3.3 s.
            Profile::Fast => (3_500, 4_500),
            Profile::Cautious => return limits,
        };
        let times = Times::of_all(runs);
        limits.push(Limit::at_most(what("median in ms"), p50, times.p50_ms));
        limits.push(Limit::at_most(what("p99 in ms"), p99, times.p99_ms));
    }
    limits
}

/// The limit on how much the median detection time depends on the cluster size.
pub(super) fn medians(profile: Profile, medians_ms: &[u64]) -> Limit {
    let shortest = medians_ms.iter().min().copied().unwrap_or_default();
    let longest = medians_ms.iter().max().copied().unwrap_or_default();
    let what = format!("{profile:?}: spread of the medians across cluster sizes, in ms");
    Limit::at_most(what, MEDIAN_SPREAD_MAX_MS, longest - shortest)
}

/// No false positives, and at most the ratios of false Down events that Lifeguard achieves (arXiv
/// 1707.00788 §V).
pub(super) fn grid(totals: &GridTotals) -> Vec<Limit> {
    vec![
        Limit::at_most("false positives", 0, totals.ours.false_writes),
        Limit::at_most(
            "false Down events at healthy members, in millionths of foca's",
            19_000,
            totals.at_healthy_ppm,
        ),
        Limit::at_most(
            "all false Down events, in millionths of foca's",
            15_000,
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
    Limit::new(
        "peak memory in MB",
        Bound::AtMost(max_mb),
        swimlet_report::peak_memory_mb(),
    )
}

/// The lower limit on simulation speed, in simulated milliseconds per CPU second.
fn speed(min: u64, simulated_s: u64, cpu_s: f64) -> Limit {
    let what = "simulated milliseconds per CPU second";
    let speed = simulated_s as f64 * 1_000.0 / cpu_s.max(0.001);
    Limit::new(what, Bound::AtLeast(min), Some(speed as u64))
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
            1_000,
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
        Limit::new(
            "seconds until the mesh converges",
            Bound::AtMost(run.over_s + 120),
            run.converged_s,
        ),
    ];
    limits.push(dropped(&run.load));
    limits
}

pub(super) fn rolling(run: &Rolled) -> Vec<Limit> {
    let mut limits = vec![
        Limit::at_most("marks", 0, run.writes),
        Limit::new(
            "seconds until the mesh converges",
            Bound::AtMost(run.over_s + 120),
            run.converged_s,
        ),
    ];
    limits.push(dropped(&run.load));
    limits
}

fn dropped(load: &Load) -> Limit {
    Limit::at_most("failure reports dropped by queues", 0, load.claims_dropped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_fails_if_it_is_exceeded_or_has_no_measurement() {
        assert!(Limit::at_most("x", 5, 5).holds());
        let missed = Limit::at_most("x", 5, 6);
        assert!(!missed.holds());
        assert_eq!(missed.to_string(), "x: 6, expected at most 5");
        assert!(Limit::new("x", Bound::AtLeast(20), Some(20)).holds());
        assert!(!Limit::new("x", Bound::AtLeast(20), Some(19)).holds());
        assert!(!Limit::new("x", Bound::AtMost(180), None).holds());
    }
}
