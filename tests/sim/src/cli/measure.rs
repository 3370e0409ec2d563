//! `swimlet-sim measure`.

use std::num::NonZeroU32;
use std::process::ExitCode;
use std::time::Instant;

use serde::Serialize;
use serde_json::{Value, json};
use swimlet_report::{Limit, Run, cargo_command};
use swimlet_sim::{
    CellCounts, Detection, FocaDetection, LARGEST, Times, TopologyError, Weathers, detection_sizes,
    foca_detection, grid_cell, grid_cells, grid_totals, in_parallel, measure_join, measure_rollout,
    measure_steady, measure_weather, measure_zone_loss, threads,
};

use super::args::Benchmark;
use super::output::print_progress;
use super::{CliError, Status, args, limits};

/// A benchmark's results and their limits.
type Measured = Result<(Value, Vec<Limit>), CliError>;

pub(super) fn measure(args: &args::Measure) -> Result<Status, CliError> {
    let (name, (results, mut limits)) = match args.name {
        Benchmark::Detection => ("sim-detection", detection(args)?),
        Benchmark::DetectionLarge => ("sim-detection-large", detection_large(args)?),
        Benchmark::Grid => ("sim-grid", grid(args)?),
        Benchmark::Weather => ("sim-weather", weather(args)?),
        Benchmark::ZoneLoss => ("sim-zone-loss", zone_loss(args)?),
        Benchmark::Steady => ("sim-steady", steady(args)?),
        Benchmark::Join => ("sim-join", join(args)?),
        Benchmark::Rolling => ("sim-rolling", rolling(args)?),
    };
    let name = if args.quick {
        // The limits apply only to full-size runs.
        limits.clear();
        format!("{name}-quick")
    } else {
        name.to_owned()
    };
    let results = json!({ "bars": Value::from_iter(&limits), "measured": results });
    let code = Run::new(&name, &cargo_command("swimlet-sim"), &results).finish(&limits);
    Ok(if code == ExitCode::SUCCESS {
        Status::Passed
    } else {
        Status::Failed
    })
}

/// Calls [`swimlet_sim::in_parallel`] and prints its progress.
fn each<J: Copy + Sync, R: Send>(
    what: &str,
    jobs: &[J],
    threads_max: usize,
    run: impl Fn(J) -> Result<R, TopologyError> + Sync,
) -> Result<Vec<R>, CliError> {
    let report_progress = |done: usize| {
        if done.is_multiple_of(16) || jobs.len() < 16 {
            print_progress(&format!("{what}: {done} of {}", jobs.len()));
        }
    };
    in_parallel(jobs, threads_max, report_progress, run).map_err(input_error)
}

fn detection(args: &args::Measure) -> Measured {
    let sizes = detection_sizes(args.quick);
    let (mut results, mut limits) = (Vec::new(), Vec::new());
    let mut medians = Vec::new();
    for &(nodes, crashes, seeds) in sizes {
        let seeds: Vec<u64> = (args.seed..args.seed + seeds).collect();
        let what = format!("{nodes} nodes, swimlet");
        let worlds = each(&what, &seeds, threads(nodes), |seed| {
            swimlet_sim::detection(nodes, crashes, seed, || {})
        })?;
        medians.push(Times::of_all(&worlds).p50_ms);
        limits.extend(limits::detection(nodes, &worlds));
        results.push(swimlet_report_entry(nodes, &worlds));
    }
    limits.push(limits::medians(&medians));
    for &(nodes, crashes, seeds) in sizes {
        let seeds: Vec<u64> = (args.seed..args.seed + seeds).collect();
        let size = NonZeroU32::new(nodes).unwrap_or(NonZeroU32::MIN);
        let what = format!("{nodes} nodes, foca");
        let clusters = each(&what, &seeds, threads(nodes), |seed| {
            Ok(foca_detection(size, crashes, seed, || {}))
        })?;
        results.push(foca_report_entry(nodes, &clusters));
    }
    Ok((json!({ "loss": "1%", "by_size": results }), limits))
}

fn detection_large(args: &args::Measure) -> Measured {
    let (nodes, crashes, _) = if args.quick { (1_000, 3, 1) } else { LARGEST };
    let (mut results, mut limits, mut medians) = (Vec::new(), Vec::new(), Vec::new());
    // The small cluster is the reference for the spread of the medians.
    for nodes in [100, nodes] {
        let worlds =
            [swimlet_sim::detection(nodes, crashes, args.seed, || {}).map_err(input_error)?];
        medians.push(Times::of_all(&worlds).p50_ms);
        limits.extend(limits::detection(nodes, &worlds));
        results.push(swimlet_report_entry(nodes, &worlds));
    }
    limits.push(limits::medians(&medians));
    limits.push(limits::memory(12_000));
    Ok((json!({ "loss": "1%", "by_size": results }), limits))
}

fn swimlet_report_entry(nodes: u32, worlds: &[Detection]) -> Value {
    json!({
        "what": "crash to write",
        "nodes": nodes,
        "seeds": worlds.len(),
        "crashes": worlds.iter().map(|world| world.crashes).sum::<usize>(),
        "never_written": worlds.iter().map(|world| world.never).sum::<usize>(),
        "false_writes": worlds.iter().map(|world| world.false_writes).sum::<u64>(),
        "times": Times::of_all(worlds),
    })
}

fn foca_report_entry(nodes: u32, clusters: &[FocaDetection]) -> Value {
    let micros = clusters.iter().flat_map(|cluster| cluster.micros.clone());
    json!({
        "what": "crash to first Down of plain foca 2.0",
        "nodes": nodes,
        "seeds": clusters.len(),
        "crashes": clusters.iter().map(|cluster| cluster.crashes).sum::<usize>(),
        "never_down": clusters.iter().map(|cluster| cluster.never).sum::<usize>(),
        "times": Times::of(micros.collect()),
    })
}

fn grid(args: &args::Measure) -> Measured {
    let mut cells = grid_cells(args.seed, if args.quick { 1 } else { 3 });
    if args.quick {
        cells.retain(|cell| [4, 24].contains(&cell.sick) && cell.held_ms >= 8_000);
    }
    let counts: Vec<(CellCounts, CellCounts)> = each("cells", &cells, usize::MAX, grid_cell)?;
    let rows: Vec<Value> = cells
        .iter()
        .zip(&counts)
        .map(|(cell, (swimlet, foca))| json!({ "cell": cell, "ours": swimlet, "foca": foca }))
        .collect();
    let totals = grid_totals(&counts);
    let results = json!({ "nodes": 128, "totals": totals, "cells": rows });
    Ok((results, limits::grid(&totals)))
}

fn weather(args: &args::Measure) -> Measured {
    let weathers = [
        Weathers::Deaf(1),
        Weathers::Deaf(4),
        Weathers::Deaf(13),
        Weathers::Lossy,
        Weathers::Loss(15),
        Weathers::Loss(1),
    ];
    let seeds = if args.quick { 1 } else { 3 };
    let jobs: Vec<(Weathers, u64)> = weathers
        .into_iter()
        .flat_map(|weather| (args.seed..args.seed + seeds).map(move |seed| (weather, seed)))
        .collect();
    let runs = each("impairments", &jobs, usize::MAX, |(weather, seed)| {
        measure_weather(weather, seed)
    })?;
    let limits = runs.iter().flat_map(limits::weather).collect();
    Ok((json!({ "nodes": 128, "runs": runs }), limits))
}

fn zone_loss(args: &args::Measure) -> Measured {
    let nodes = if args.quick { 300 } else { 5_000 };
    let (mut runs, mut limits) = (Vec::new(), Vec::new());
    for with_leader in [false, true] {
        let (run, cost) = timed(|| measure_zone_loss(nodes, with_leader, args.seed))?;
        limits.extend(limits::zone_loss(&run, cost.cpu_s));
        runs.push(json!({ "result": run, "cost": cost }));
    }
    Ok((json!({ "runs": runs }), limits))
}

fn steady(args: &args::Measure) -> Measured {
    let (nodes, seconds) = if args.quick { (300, 30) } else { (5_000, 120) };
    let run =
        measure_steady(nodes, seconds, args.seed, swimlet_report::cpu_s).map_err(input_error)?;
    Ok((json!({ "result": run }), limits::steady(&run)))
}

fn join(args: &args::Measure) -> Measured {
    let nodes = if args.quick { 280 } else { 4_980 };
    let (run, cost) = timed(|| measure_join(nodes, 60, args.seed))?;
    Ok((json!({ "result": run, "cost": cost }), limits::join(&run)))
}

fn rolling(args: &args::Measure) -> Measured {
    let nodes = if args.quick { 300 } else { 5_000 };
    let (run, cost) = timed(|| measure_rollout(nodes, args.seed))?;
    Ok((
        json!({ "result": run, "cost": cost }),
        limits::rolling(&run),
    ))
}

/// The real time and CPU time that a run took.
#[derive(Clone, Copy, Debug, Serialize)]
struct Cost {
    wall_s: f64,
    cpu_s: f64,
}

fn timed<R>(run: impl FnOnce() -> Result<R, TopologyError>) -> Result<(R, Cost), CliError> {
    let (started, cpu_s) = (now(), swimlet_report::cpu_s());
    let result = run().map_err(input_error)?;
    let wall = now().duration_since(started);
    let cost = Cost {
        wall_s: wall.as_secs_f64(),
        cpu_s: swimlet_report::cpu_s() - cpu_s,
    };
    Ok((result, cost))
}

fn input_error(error: impl std::fmt::Display) -> CliError {
    CliError::Input(error.to_string())
}

#[expect(
    clippy::disallowed_methods,
    reason = "the simulator's own speed is measured"
)]
fn now() -> Instant {
    Instant::now()
}
