//! Measurements in the simulator's virtual time, which do not depend on the machine.

use std::num::NonZeroU32;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use swimlet_sim::{
    CellCounts, Detection, FALSE_DOWNS_AT_HEALTHY_MAX_PPM, FALSE_DOWNS_MAX_PPM, LARGEST, STEPS,
    Times, TopologyError, detection_max_ms, detection_sizes, foca_detection, grid_cell, grid_cells,
    grid_totals, in_parallel, measure_steady,
};

use crate::figures::{Figure, Findings, Phase, Series, Unit};
use crate::limits::{Limits, blocking_within};
use crate::machine::Watch;
use crate::progress::Progress;
use crate::suites::How;

/// The duration of the steady-state measurement, in seconds.
const REST_S: u64 = 60;
/// Seeds of each of the 120 cells.
const GRID_SEEDS: u64 = 3;
const LIMITS: Limits = Limits::of_time(Duration::from_hours(6));

/// The options of the `sim` suite.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// The random seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

pub(crate) fn run(how: &How, options: &Options) -> anyhow::Result<Findings> {
    let (quick, seed) = (how.quick, options.seed);
    blocking_within(LIMITS, move |progress| simulate(quick, seed, progress))
}

fn simulate(quick: bool, seed: u64, progress: &mut Progress) -> anyhow::Result<Findings> {
    let sizes = detection_sizes(quick)
        .iter()
        .chain((!quick).then_some(&LARGEST));
    let mut phases = Vec::new();
    for &(nodes, crashes, worlds) in sizes {
        phases.push(detection(nodes, crashes, worlds, seed, progress)?);
        phases.push(rest(nodes, seed, progress)?);
    }
    phases.push(grid(quick, seed, progress)?);
    Ok(Findings {
        seed: Some(seed),
        quick,
        versions: vec!["foca 2.0".to_owned()],
        phases,
        ..Findings::default()
    })
}

/// Measures crash detection by swimlet and foca in clusters of one size with 1% packet loss.
fn detection(
    nodes: u32,
    crashes: u32,
    worlds: u64,
    seed: u64,
    progress: &mut Progress,
) -> anyhow::Result<Phase> {
    let name = format!("{nodes} simulated nodes lose power, one after the other");
    let seeds: Vec<u64> = (seed..seed + worlds).collect();
    let watch = Watch::start();
    let threads = swimlet_sim::threads(nodes);
    // In a large cluster, one seed takes foca longer than all seeds take swimlet.
    let seeds_of_foca = if threads == 1 { &seeds[..1] } else { &seeds };
    let who = "swimlet";
    let what = format!("{name} ({who})");
    let worlds = in_steps(&what, &seeds, threads, progress, |seed, step| {
        swimlet_sim::detection(nodes, crashes, seed, step)
    })?;
    let [p50, p99] = times(who, "crash to the replicas' mark", &Times::of_all(&worlds));
    let mut figures = match detection_max_ms(nodes) {
        Some(max) => vec![p50.aim(max[0] as f64), p99.aim(max[1] as f64)],
        None => vec![p50, p99],
    };
    let sum = |count: fn(&Detection) -> usize| worlds.iter().map(count).sum::<usize>();
    let never = sum(|world| world.never);
    figures.push(Figure::count(format!("{who}: never marked"), never).must(0.0));
    let living = sum(|world| usize::try_from(world.false_writes).unwrap_or(usize::MAX));
    figures.push(Figure::count(format!("{who}: false marks"), living).must(0.0));
    let micros = worlds.iter().flat_map(|world| &world.micros);
    let mut series = vec![distribution(who, micros, never)];
    let size = NonZeroU32::new(nodes).context("at least one node is required")?;
    let who = "plain foca";
    let what = format!("{name} ({who})");
    let focas = in_steps(&what, seeds_of_foca, threads, progress, |seed, step| {
        Ok(foca_detection(size, crashes, seed, step))
    })?;
    let never: usize = focas.iter().map(|foca| foca.never).sum();
    let micros: Vec<u64> = focas.into_iter().flat_map(|foca| foca.micros).collect();
    figures.push(Figure::count(format!("{who}: never declared Down"), never));
    figures.extend(times(
        who,
        "crash to the first Down",
        &Times::of(micros.clone()),
    ));
    series.push(distribution(who, &micros, never));
    Ok(Phase {
        name,
        figures,
        series,
        load: watch.load(),
    })
}

/// Measures the members' steady-state traffic.
fn rest(nodes: u32, seed: u64, progress: &mut Progress) -> anyhow::Result<Phase> {
    let name = format!("{nodes} simulated nodes in steady state");
    progress.begin(&name, 1);
    let watch = Watch::start();
    let steady = measure_steady(nodes, REST_S, seed, || 0.0)?;
    let figures = vec![
        Figure::new(
            "datagrams sent per member",
            Unit::PerSecond,
            steady.datagrams_per_member_ks as f64 / 1_000.0,
        ),
        Figure::new(
            "bytes sent per member, IP and UDP headers included",
            Unit::BytesPerSecond,
            steady.bytes_per_member_s as f64,
        ),
        Figure::new("false marks", Unit::Count, steady.false_writes as f64).must(0.0),
    ];
    Ok(Phase {
        name,
        figures,
        series: Vec::new(),
        load: watch.load(),
    })
}

fn distribution<'a>(who: &str, micros: impl IntoIterator<Item = &'a u64>, never: usize) -> Series {
    let seconds = micros.into_iter().map(|micros| *micros as f64 / 1e6);
    let never = std::iter::repeat_n(f64::INFINITY, never);
    Series::distribution(who, seconds.chain(never).collect())
}

fn times(who: &str, what: &str, times: &Times) -> [Figure; 2] {
    [("median", times.p50_ms), ("p99", times.p99_ms)].map(|(part, ms)| {
        let value = (times.count > 0).then_some(ms as f64);
        Figure::new(
            format!("{who}: {what}, {part}"),
            Unit::SimulatedMillis,
            value,
        )
    })
}

/// Runs Lifeguard's anomalies (arXiv 1707.00788 §V) in clusters of 128, for swimlet and foca.
fn grid(quick: bool, seed: u64, progress: &mut Progress) -> anyhow::Result<Phase> {
    let mut cells = grid_cells(seed, if quick { 1 } else { GRID_SEEDS });
    if quick {
        cells.retain(|cell| cell.sick == 24 && cell.held_ms == 16_000);
    }
    let name = "some of 128 simulated members are degraded";
    progress.begin(name, cells.len() as u64);
    let watch = Watch::start();
    let tell = |done| progress.reached(done as u64);
    let counts = in_parallel(&cells, usize::MAX, tell, grid_cell)?;
    let totals = grid_totals(&counts);
    let count = |name: &str, count: u64| Figure::new(name, Unit::Count, count as f64);
    let part = |ppm: u64| ppm as f64 / 1_000_000.0;
    let ratio = |name: &str, ppm: u64| Figure::new(name, Unit::Ratio, part(ppm));
    let figures = vec![
        count("false marks", totals.ours.false_writes).must(0.0),
        count("healthy members declared Down", totals.ours.false_all),
        count("the same by plain foca", totals.foca.false_all),
        ratio(
            "relative to foca, at healthy members",
            totals.at_healthy_ppm,
        )
        .aim(part(FALSE_DOWNS_AT_HEALTHY_MAX_PPM)),
        ratio("relative to foca, at all members", totals.all_ppm).aim(part(FALSE_DOWNS_MAX_PPM)),
    ];
    let by_sick = |who: &str, false_all: fn(&(CellCounts, CellCounts)) -> u64| {
        let points = cells.iter().zip(&counts);
        let points = points.map(|(cell, counts)| (cell.sick, false_all(counts) as f64));
        Series::sums(who, points)
    };
    Ok(Phase {
        name: name.to_owned(),
        figures,
        series: vec![
            by_sick("swimlet", |(ours, _)| ours.false_all),
            by_sick("plain foca", |(_, foca)| foca.false_all),
        ],
        load: watch.load(),
    })
}

/// Like [`swimlet_sim::in_parallel`], for simulations that may take minutes and so report progress after each step.
fn in_steps<R: Send>(
    what: &str,
    seeds: &[u64],
    threads_max: usize,
    progress: &mut Progress,
    run: impl Fn(u64, &dyn Fn()) -> Result<R, TopologyError> + Sync,
) -> anyhow::Result<Vec<R>> {
    progress.begin(what, seeds.len() as u64 * u64::from(STEPS));
    let done = AtomicU64::new(0);
    let step = || progress.reached(done.fetch_add(1, Ordering::Relaxed) + 1);
    let run = |seed| run(seed, &step);
    Ok(in_parallel(seeds, threads_max, drop, run)?)
}
