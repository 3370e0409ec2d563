//! Runs every scenario file, with one test per seed.
//!
//! Scenarios with over 100 nodes and all seeds after the first are ignored tests, which `.ci/run` runs.
//! `SWIMLET_SIM_SEEDS=20` runs that many seeds instead, and `SWIMLET_SIM_FIRST_SEED` sets the first, which is 1.
//! A failing test prints the command that reproduces it.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    clippy::panic,
    reason = "test helpers may panic"
)]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use libtest_mimic::{Arguments, Failed, Trial};
use swimlet_sim::{Expect, ScenarioFile, Span, run_file};

/// As in the simulator's binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const SCENARIO_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios");

/// The rows of docs/reference/scenarios.md that the simulator can test.
const ROWS: [u8; 33] = [
    1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 23, 30, 31, 32, 33,
    34, 35, 36, 37, 38, 39, 40,
];
/// The rows whose scenarios run under each of [`LEASES`].
const ANY_LEASE: [u8; 2] = [38, 39];
/// The row whose scenarios run with default Leases too. Kubernetes may then mark a node first, so
/// those runs only limit which nodes swimlet marks.
const LEASES_OFF: u8 = 40;
const LEASES: [Span; 3] = [Span::from_secs(40), Span::from_secs(480), Span::ZERO];

fn main() -> ExitCode {
    let arguments = Arguments::from_args();
    let seeds: Option<u64> = std::env::var("SWIMLET_SIM_SEEDS")
        .ok()
        .map(|text| text.parse().expect("SWIMLET_SIM_SEEDS is a number"));
    let first_seed: u64 = std::env::var("SWIMLET_SIM_FIRST_SEED").map_or(1, |text| {
        text.parse().expect("SWIMLET_SIM_FIRST_SEED is a number")
    });
    let mut trials = vec![Trial::test(
        "each_row_has_a_scenario",
        each_row_has_a_scenario,
    )];
    for path in files() {
        let name = path.file_stem().unwrap().to_string_lossy().into_owned();
        let file = match read(&path) {
            Ok(file) => file,
            Err(error) => {
                trials.push(Trial::test(name, || Err(error.into())));
                continue;
            }
        };
        let scenario = &file.scenario;
        // A scenario with `seeds = 0` is too slow for this suite, whatever the override.
        let seeds = if scenario.seeds == 0 { None } else { seeds };
        let mut variants = vec![(name.clone(), scenario.clone())];
        if scenario.numbers.iter().any(|row| ANY_LEASE.contains(row)) {
            let with = |lease| {
                (
                    format!("{name}::lease_{lease}"),
                    scenario.clone().with_lease(lease),
                )
            };
            variants = LEASES.map(with).into();
        }
        if scenario.numbers.contains(&LEASES_OFF) {
            let mut standard = scenario.clone().with_lease(LEASES[0]);
            standard.expects = scenario.expects.iter().filter_map(as_permission).collect();
            variants.push((format!("{name}::default_leases"), standard));
        }
        for seed in first_seed..first_seed + seeds.unwrap_or(scenario.seeds.into()) {
            for (name, variant) in &variants {
                let is_variant = variant.topology != scenario.topology;
                let mut file = file.clone();
                file.scenario = variant.clone();
                let name = format!("{name}::seed_{seed}");
                let trial = Trial::test(name, move || run_trial(&file, is_variant, seed));
                let is_long = seed > first_seed || scenario.topology.nodes > 100;
                trials.push(trial.with_ignored_flag(seeds.is_none() && is_long));
            }
        }
    }
    libtest_mimic::run(&arguments, trials).exit_code()
}

/// Turns an expected mark into a permission to mark those nodes at any time, with any verdict.
/// Replicas must stay or return under any Leases.
fn as_permission(expect: &Expect) -> Option<Expect> {
    if matches!(
        expect,
        Expect::ReplicasReturn { .. } | Expect::ReplicasStay { .. }
    ) {
        return Some(expect.clone());
    }
    let (Expect::Written { of, .. } | Expect::MayBeWritten { of, .. }) = expect else {
        return None;
    };
    Some(Expect::MayBeWritten {
        of: of.clone(),
        verdict: None,
        times: u32::MAX,
        after: Span::ZERO,
        within: None,
    })
}

fn each_row_has_a_scenario() -> Result<(), Failed> {
    let mut covered = BTreeSet::new();
    for path in files() {
        covered.extend(read(&path)?.scenario.numbers);
    }
    let missing: Vec<_> = ROWS.iter().filter(|row| !covered.contains(row)).collect();
    if missing.is_empty() {
        Ok(())
    } else {
        Err(format!("no scenario covers the rows {missing:?}").into())
    }
}

fn files() -> Vec<PathBuf> {
    let entries = std::fs::read_dir(SCENARIO_DIR).expect("the scenario directory is readable");
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort_unstable();
    files
}

fn read(path: &Path) -> Result<ScenarioFile, String> {
    let text = std::fs::read_to_string(path).map_err(|error| error.to_string())?;
    let file =
        ScenarioFile::parse(&text).map_err(|error| format!("{}: {error}", path.display()))?;
    let scenario = &file.scenario;
    if path.file_stem().is_some_and(|stem| *stem == *scenario.name) {
        Ok(file)
    } else {
        Err(format!(
            "{} has the mismatched name {:?}",
            path.display(),
            scenario.name
        ))
    }
}

fn run_trial(file: &ScenarioFile, is_variant: bool, seed: u64) -> Result<(), Failed> {
    let scenario = &file.scenario;
    let (outcome, _) = run_file(file, seed, |_| {}).map_err(|error| error.to_string())?;
    if outcome.holds() {
        return Ok(());
    }
    let mut text = format!(
        "cargo run --release -p swimlet-sim -- run {} --seed {seed}",
        scenario.name
    );
    if is_variant {
        text.push_str(&format!(" --lease {}", scenario.topology.lease));
    }
    for failure in &outcome.failures {
        text.push_str(&format!("\n  {failure}"));
    }
    Err(text.into())
}
