//! `swimlet-sim measure`.

use std::num::NonZeroU32;
use std::time::Instant;

use serde::Serialize;
use serde_json::{Value, json};
use swimlet_sim::measure::{
    self, CellCounts, Detection, FocaDetection, Times, Weathers, cells, totals,
};
use swimlet_sim::{Profile, TopologyError};

use super::args::What;
use super::bars::Bar;
use super::output::{complain, progress, say};
use super::{CliError, Verdict, args, bars, report};

/// Figures, and what they have to reach.
type Measured = Result<(Value, Vec<Bar>), CliError>;

pub(super) fn measure(args: &args::Measure) -> Result<Verdict, CliError> {
    let started = now();
    let (name, (figures, mut bars)) = match args.what {
        What::Detection => ("sim-detection", detection(args)?),
        What::DetectionLarge => ("sim-detection-large", detection_large(args)?),
        What::Grid => ("sim-grid", grid(args)?),
        What::Weather => ("sim-weather", weather(args)?),
        What::ZoneLoss => ("sim-zone-loss", zone_loss(args)?),
        What::Steady => ("sim-steady", steady(args)?),
        What::Join => ("sim-join", join(args)?),
        What::Rolling => ("sim-rolling", rolling(args)?),
    };
    let name = if args.quick {
        // The bars are for the whole.
        bars.clear();
        format!("{name}-quick")
    } else {
        name.to_owned()
    };
    let figures = json!({ "bars": bars, "measured": figures });
    let path = report::write(&name, &figures)?;
    let text = serde_json::to_string_pretty(&figures).unwrap_or_default();
    say(&format!(
        "{text}\n{} after {} s",
        path.display(),
        now().duration_since(started).as_secs()
    ))?;
    let mut verdict = Verdict::Holds;
    for bar in bars.iter().filter(|bar| !bar.holds()) {
        complain(&bar.to_string());
        verdict = Verdict::Fails;
    }
    Ok(verdict)
}

/// [`measure::each`], with its progress in the terminal.
fn each<J: Copy + Sync, R: Send>(
    what: &str,
    jobs: &[J],
    threads_max: usize,
    run: impl Fn(J) -> Result<R, TopologyError> + Sync,
) -> Result<Vec<R>, CliError> {
    let tell = |done: usize| {
        if done.is_multiple_of(16) || jobs.len() < 16 {
            progress(&format!("{what}: {done} of {}", jobs.len()));
        }
    };
    measure::each(jobs, threads_max, tell, run).map_err(input)
}

fn detection(args: &args::Measure) -> Measured {
    // Five seeds of sixty crashes are three hundred.
    let sizes: &[(u32, u32, u64)] = if args.quick {
        &[(10, 3, 1), (100, 4, 1), (1_000, 10, 1)]
    } else {
        &[(10, 6, 10), (100, 12, 5), (1_000, 60, 2), (5_000, 60, 5)]
    };
    let (mut figures, mut bars) = (Vec::new(), Vec::new());
    for profile in [Profile::Default, Profile::Fast] {
        let mut medians = Vec::new();
        for &(nodes, crashes, seeds) in sizes {
            let seeds: Vec<u64> = (args.seed..args.seed + seeds).collect();
            let what = format!("{nodes} nodes, {profile:?}");
            let worlds = each(&what, &seeds, threads(nodes), |seed| {
                measure::detection(nodes, profile, crashes, seed, || {})
            })?;
            medians.push(Times::of_all(&worlds).p50_ms);
            bars.extend(bars::detection(nodes, profile, &worlds));
            figures.push(ours(nodes, profile, &worlds));
        }
        bars.push(bars::medians(profile, &medians));
    }
    for &(nodes, crashes, seeds) in sizes {
        let seeds: Vec<u64> = (args.seed..args.seed + seeds).collect();
        let size = NonZeroU32::new(nodes).unwrap_or(NonZeroU32::MIN);
        let what = format!("{nodes} of foca");
        let clusters = each(&what, &seeds, threads(nodes), |seed| {
            Ok(measure::foca_detection(size, crashes, seed, || {}))
        })?;
        figures.push(focas(nodes, &clusters));
    }
    Ok((json!({ "loss": "1%", "by_size": figures }), bars))
}

fn detection_large(args: &args::Measure) -> Measured {
    let (nodes, crashes) = if args.quick { (1_000, 3) } else { (10_000, 20) };
    let profile = Profile::Default;
    let (mut figures, mut bars, mut medians) = (Vec::new(), Vec::new(), Vec::new());
    // Beside a small one, for the medians.
    for nodes in [100, nodes] {
        let worlds =
            [measure::detection(nodes, profile, crashes, args.seed, || {}).map_err(input)?];
        medians.push(Times::of_all(&worlds).p50_ms);
        bars.extend(bars::detection(nodes, profile, &worlds));
        figures.push(ours(nodes, profile, &worlds));
    }
    bars.push(bars::medians(profile, &medians));
    bars.push(bars::memory(12_000));
    Ok((json!({ "loss": "1%", "by_size": figures }), bars))
}

/// Large worlds one at a time: memory is what is short.
fn threads(nodes: u32) -> usize {
    if nodes > 2_000 { 1 } else { usize::MAX }
}

fn ours(nodes: u32, profile: Profile, worlds: &[Detection]) -> Value {
    json!({
        "what": "crash to write",
        "nodes": nodes,
        "profile": profile,
        "seeds": worlds.len(),
        "crashes": worlds.iter().map(|world| world.crashes).sum::<usize>(),
        "never_written": worlds.iter().map(|world| world.never).sum::<usize>(),
        "false_writes": worlds.iter().map(|world| world.false_writes).sum::<u64>(),
        "times": Times::of_all(worlds),
    })
}

fn focas(nodes: u32, clusters: &[FocaDetection]) -> Value {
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
    let mut cells = cells(args.seed, if args.quick { 1 } else { 3 });
    if args.quick {
        cells.retain(|cell| [4, 24].contains(&cell.sick) && cell.held_ms >= 8_000);
    }
    let counts: Vec<(CellCounts, CellCounts)> =
        each("cells", &cells, usize::MAX, measure::grid_cell)?;
    let rows: Vec<Value> = cells
        .iter()
        .zip(&counts)
        .map(|(cell, (ours, foca))| json!({ "cell": cell, "ours": ours, "foca": foca }))
        .collect();
    let totals = totals(&counts);
    let figures = json!({ "nodes": 128, "totals": totals, "cells": rows });
    Ok((figures, bars::grid(&totals)))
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
    let runs = each("weathers", &jobs, usize::MAX, |(weather, seed)| {
        measure::weather(weather, seed)
    })?;
    let bars = runs.iter().flat_map(bars::weather).collect();
    Ok((json!({ "nodes": 128, "runs": runs }), bars))
}

fn zone_loss(args: &args::Measure) -> Measured {
    let nodes = if args.quick { 300 } else { 5_000 };
    let (mut runs, mut bars) = (Vec::new(), Vec::new());
    for with_leader in [false, true] {
        let (run, cost) = timed(|| measure::zone_loss(nodes, with_leader, args.seed))?;
        bars.extend(bars::zone_loss(&run, cost.cpu_s));
        runs.push(json!({ "result": run, "cost": cost }));
    }
    Ok((json!({ "runs": runs }), bars))
}

fn steady(args: &args::Measure) -> Measured {
    let (nodes, seconds) = if args.quick { (300, 30) } else { (5_000, 120) };
    let run = measure::steady(nodes, seconds, args.seed, swimlet_report::cpu_s).map_err(input)?;
    Ok((json!({ "result": run }), bars::steady(&run)))
}

fn join(args: &args::Measure) -> Measured {
    let nodes = if args.quick { 280 } else { 4_980 };
    let (run, cost) = timed(|| measure::join(nodes, 60, args.seed))?;
    Ok((json!({ "result": run, "cost": cost }), bars::join(&run)))
}

fn rolling(args: &args::Measure) -> Measured {
    let nodes = if args.quick { 300 } else { 5_000 };
    let (run, cost) = timed(|| measure::rolling(nodes, args.seed))?;
    Ok((json!({ "result": run, "cost": cost }), bars::rolling(&run)))
}

/// What a run cost this machine.
#[derive(Clone, Copy, Debug, Serialize)]
struct Cost {
    wall_s: f64,
    cpu_s: f64,
}

fn timed<R>(run: impl FnOnce() -> Result<R, TopologyError>) -> Result<(R, Cost), CliError> {
    let (started, cpu_s) = (now(), swimlet_report::cpu_s());
    let result = run().map_err(input)?;
    let wall = now().duration_since(started);
    let cost = Cost {
        wall_s: wall.as_secs_f64(),
        cpu_s: swimlet_report::cpu_s() - cpu_s,
    };
    Ok((result, cost))
}

fn input(error: impl std::fmt::Display) -> CliError {
    CliError::Input(error.to_string())
}

#[expect(
    clippy::disallowed_methods,
    reason = "how long a simulation takes is one of the figures"
)]
fn now() -> Instant {
    Instant::now()
}
