//! Counts the instructions of the microbenchmarks in `benches/micro.rs`. Unlike times, the counts do
//! not depend on the machine's load.

use std::process::{Command, Stdio};

use anyhow::{Context, bail};

use super::reports::{LIMITS, cargo_bench};
use crate::figures::{Figure, Findings, Phase, Unit};
use crate::limits::blocking_within;
use crate::machine::Watch;
use crate::progress::Progress;
use crate::suites::How;

/// Counts the instructions between the entry and exit of the benchmark's function `counted`.
///
/// gungraun does the same with a second program, whose version has to match, and leaves reports that
/// `compare` does not read.
const CALLGRIND: &str = "target.'cfg(all())'.runner = ['valgrind', '--tool=callgrind', \
                         '--callgrind-out-file=/dev/null', '--toggle-collect=*counted*']";

pub(crate) fn run(how: &How) -> anyhow::Result<Findings> {
    let quick = how.quick;
    blocking_within(LIMITS, move |progress| count(quick, progress))
}

fn count(quick: bool, progress: &mut Progress) -> anyhow::Result<Findings> {
    let valgrind = Command::new("valgrind").arg("--version").output();
    let valgrind = valgrind.context("cannot run valgrind; install it")?;
    progress.begin("building the microbenchmarks", 1);
    let pieces = output(cargo_bench("micro").args(["--", "--pieces"]))?.0;
    progress.begin("counting instructions", pieces.lines().count() as u64);
    let watch = Watch::start();
    let mut figures = Vec::new();
    for piece in pieces.lines() {
        let (_, told) =
            output(cargo_bench("micro").args(["--config", CALLGRIND, "--", "--count", piece]))?;
        let count = collected(&told).with_context(|| format!("{piece}: no count in {told}"))?;
        figures.push(Figure::new(piece, Unit::Instructions, count));
        progress.reached(figures.len() as u64);
    }
    Ok(Findings {
        quick,
        versions: vec![String::from_utf8_lossy(&valgrind.stdout).trim().to_owned()],
        phases: vec![Phase {
            name: "instruction counts".to_owned(),
            figures,
            series: Vec::new(),
            load: watch.load(),
        }],
        ..Findings::default()
    })
}

/// Runs the command, and returns its standard output and standard error.
fn output(command: &mut Command) -> anyhow::Result<(String, String)> {
    let output = command
        .stdin(Stdio::null())
        .output()
        .context("cannot run cargo")?;
    let [out, told] =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    if !output.status.success() {
        bail!("the bench `micro` failed: {told}");
    }
    Ok((out, told))
}

/// Parses Callgrind's total from `==7== Collected : 1234`. Zero means that it did not find the function.
fn collected(told: &str) -> Option<f64> {
    let line = told.lines().find_map(|line| line.split_once("Collected :"));
    line?.1.trim().parse().ok().filter(|count| *count > 0.0)
}
