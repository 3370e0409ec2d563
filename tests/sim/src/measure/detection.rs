//! Measures the time from a crash to swimlet's mark, and to plain foca's first Down event.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use serde::Serialize;
use swimlet_protocol::Moment;

use super::{Measured, Times, draw, is_false_positive};
use crate::baseline::Baseline;
use crate::record::{NodeId, What};
use crate::world::World;
use swimlet_scenario::{Fault, Network, Ppm, Return, Span, Target, Topology};

/// The maximum number of progress steps in a detection benchmark.
pub const STEPS: u32 = 100;
/// How long a cluster runs before the first crash.
const WARM_UP: Duration = Duration::from_secs(20);
/// How long a run continues after the last crash.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// The time between crashes in a small cluster, long enough that no circuit breaker counts two at
/// once.
const CRASH_INTERVAL_SMALL: Duration = Duration::from_secs(75);
/// A crashed machine in a small cluster boots after this time.
const REBOOT_AFTER: Duration = Duration::from_secs(30);
/// The time between crashes in a large cluster. It is not a multiple of any timer's period.
const CRASH_INTERVAL_LARGE: Duration = Duration::from_millis(3_170);
/// Clusters up to this size are small.
const SMALL_MAX: u32 = 500;

/// The time from a crash until the node's replicas are marked, measured over one run.
#[derive(Clone, Debug, Serialize)]
pub struct Detection {
    /// The number of nodes.
    pub nodes: u32,
    /// The world's seed.
    pub seed: u64,
    /// The number of node crashes.
    pub crashes: usize,
    /// The number of crashes after which the node was never marked.
    pub never: usize,
    /// The number of false positives: marks of healthy nodes.
    pub false_writes: u64,
    /// The time from each detected crash to its mark, in microseconds.
    #[serde(skip)]
    pub micros: Vec<u64>,
    /// Summary statistics of `micros`.
    pub times: Times,
}

/// The time from a crash to the first Down event, measured over one run of plain foca.
#[derive(Clone, Debug, Serialize)]
pub struct FocaDetection {
    /// The number of members.
    pub nodes: u32,
    /// The run's random seed.
    pub seed: u64,
    /// The number of member crashes.
    pub crashes: usize,
    /// The number of crashed members that no member declared down.
    pub never: usize,
    /// The time from each detected crash to the first Down event at any member, in microseconds.
    #[serde(skip)]
    pub micros: Vec<u64>,
    /// Summary statistics of `micros`.
    pub times: Times,
}

/// Returns the time of each crash since the start of the run.
fn crash_times(nodes: u32, crashes: u32, seed: u64) -> Vec<Duration> {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
    let interval = if nodes <= SMALL_MAX {
        CRASH_INTERVAL_SMALL
    } else {
        CRASH_INTERVAL_LARGE
    };
    // Jitter keeps the phase of shared timers from biasing the result.
    let mut jitter = move || Duration::from_micros(rng.random_range(0..1_000_000));
    (0..crashes)
        .map(|index| WARM_UP + interval * index + jitter())
        .collect()
}

/// Measures detection of `crashes` consecutive node crashes at 1% packet loss, until the first step.
/// Calls `step` after each of its [`STEPS`].
///
/// # Errors
/// If the topology is invalid.
pub fn detection(nodes: u32, crashes: u32, seed: u64, step: impl Fn()) -> Measured<Detection> {
    let topology = Topology {
        nodes,
        ..Topology::default()
    };
    let network = Network {
        loss: Ppm::percent(1),
        ..Network::default()
    };
    let mut world = World::new(&topology, &network, seed)?;
    world.record_views(false);
    let times = crash_times(nodes, crashes, seed);
    let lasts = (nodes <= SMALL_MAX).then(|| span(REBOOT_AFTER));
    for at in &times {
        let crash = Fault::Crash {
            target: Target::Random(1),
            returns: Return::Same,
        };
        world.schedule(span(*at), lasts, crash);
    }
    for _ in 0..STEPS {
        world.run_for(step_length(&times));
        step();
    }
    let mut crashed: BTreeMap<NodeId, Moment> = BTreeMap::new();
    let mut micros = Vec::new();
    let (mut count, mut false_writes) = (0, 0);
    for record in world.records() {
        match record.what {
            What::Crashed { node } => {
                count += 1;
                crashed.insert(node, record.at);
            }
            What::PodsMarked { node, .. } | What::Written { node, .. } => {
                match crashed.remove(&node) {
                    Some(at) => micros.push(micros_of(record.at.since(at))),
                    None => false_writes += u64::from(is_false_positive(&world, node, record.at)),
                }
            }
            _ => {}
        }
    }
    Ok(Detection {
        nodes,
        seed,
        crashes: count,
        never: count - micros.len(),
        false_writes,
        times: Times::of(micros.clone()),
        micros,
    })
}

/// Measures the same crash schedule as [`detection`] in a cluster of plain foca members.
#[must_use]
pub fn foca_detection(
    nodes: NonZeroU32,
    crashes: u32,
    seed: u64,
    step: impl Fn(),
) -> FocaDetection {
    let network = Network {
        loss: Ppm::percent(1),
        ..Network::default()
    };
    let mut cluster = Baseline::new(nodes, 3, &network, seed);
    let times = crash_times(nodes.get(), crashes, seed);
    let victims = draw(nodes.get(), crashes, seed);
    for (at, node) in times.iter().zip(&victims) {
        cluster.crash(*at, NodeId(*node));
    }
    let mut micros = Vec::new();
    // Stop as soon as all crashes are detected, because foca's simulation cost is quadratic in the
    // members.
    for steps in 1..=STEPS {
        cluster.run_to(step_length(&times) * steps);
        step();
        let first_down = |(at, node): (&Duration, &u32)| {
            let mut downs = cluster.downs().iter();
            let down = downs.find(|down| down.about.0 == *node && down.at >= *at)?;
            Some(micros_of(down.at - *at))
        };
        micros = times.iter().zip(&victims).filter_map(first_down).collect();
        if micros.len() == victims.len() {
            break;
        }
    }
    FocaDetection {
        nodes: nodes.get(),
        seed,
        crashes: victims.len(),
        never: victims.len() - micros.len(),
        times: Times::of(micros.clone()),
        micros,
    }
}

/// The simulated time of one progress step.
fn step_length(crashes: &[Duration]) -> Duration {
    (crashes.last().copied().unwrap_or_default() + DETECTION_TIMEOUT) / STEPS
}

fn span(time: Duration) -> Span {
    Span::from_micros(micros_of(time))
}

fn micros_of(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
