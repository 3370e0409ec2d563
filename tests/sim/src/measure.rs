//! The benchmarks. Each is a pure function of its sizes and seeds.
//!
//! They return raw results, which the caller compares with its limits. Times are in simulated time.

mod cluster;
mod detection;
mod grid;
mod jobs;
mod load;
pub(crate) mod plan;

use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom;
use serde::Serialize;
use swimlet_protocol::Moment;

use crate::invariants::INNOCENT_FOR;
use crate::record::{NodeId, Record};
use crate::truth::held_throughout;
use crate::world::World;
use swimlet_scenario::TopologyError;

pub use cluster::{
    Joined, Rolled, Steady, Weathered, Weathers, ZoneLost, join, rolling, steady, weather,
    zone_loss,
};
pub use detection::{Detection, FocaDetection, STEPS, detection, foca_detection};
pub use grid::{Cell, CellCounts, GridTotals, cells, grid_cell, totals};
pub use jobs::each;
pub use load::Load;

/// Summary statistics of a set of durations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Times {
    /// The number of samples.
    pub count: usize,
    /// The median, in milliseconds.
    pub p50_ms: u64,
    /// The 90th percentile, in milliseconds.
    pub p90_ms: u64,
    /// The 99th percentile, in milliseconds.
    pub p99_ms: u64,
    /// The maximum, in milliseconds.
    pub max_ms: u64,
}

impl Times {
    /// Summarizes the detection times of several runs together.
    #[must_use]
    pub fn of_all(worlds: &[Detection]) -> Self {
        let micros = worlds.iter().flat_map(|world| world.micros.iter().copied());
        Self::of(micros.collect())
    }

    /// Summarizes durations given in microseconds. Percentiles use the nearest-rank method, so each
    /// is one of the samples.
    #[must_use]
    pub fn of(mut micros: Vec<u64>) -> Self {
        micros.sort_unstable();
        let at = |percent: usize| {
            let rank = (micros.len() * percent).div_ceil(100).max(1) - 1;
            micros.get(rank).map_or(0, |micros| micros / 1_000)
        };
        Self {
            count: micros.len(),
            p50_ms: at(50),
            p90_ms: at(90),
            p99_ms: at(99),
            max_ms: at(100),
        }
    }
}

/// Whether a mark at `at` is a false positive: the node's host was healthy throughout the preceding
/// [`INNOCENT_FOR`]. Connectivity is not checked, because an unreachable node in these benchmarks
/// is itself crashed, frozen, stalled or lossy.
fn is_false_positive(world: &World, node: NodeId, at: Moment) -> bool {
    let from = at.before(INNOCENT_FOR);
    held_throughout(world.history(node), from, at, |truth| {
        truth.exists && truth.power && !truth.frozen && !truth.sick && !truth.impaired
    })
}

fn count_false_positives(world: &World, records: &[Record]) -> u64 {
    let is_false_mark = |record: &&Record| {
        (record.what.marked_node()).is_some_and(|node| is_false_positive(world, node, record.at))
    };
    records.iter().filter(is_false_mark).count() as u64
}

/// Draws `count` distinct numbers below `total`, or all of them if there are fewer.
fn draw(total: u32, count: u32, seed: u64) -> Vec<u32> {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
    let mut all: Vec<u32> = (0..total).collect();
    all.shuffle(&mut rng);
    all.truncate(count as usize);
    all
}

type Measured<T> = Result<T, TopologyError>;
