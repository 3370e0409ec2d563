//! Every scenario file with every seed it asks for, one test each.
//!
//! `SWIMLET_SIM_SEEDS=20` runs so many seeds of each instead; a failing one prints the
//! command that repeats it.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test that cannot go on fails"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use libtest_mimic::{Arguments, Failed, Trial};
use swimlet_sim::Span;
use swimlet_sim::scenario::{Scenario, parse, run};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios");

/// The rows of docs/scenarios.md that a simulator can show.
const ROWS: [u8; 33] = [
    1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 23, 30, 31, 32, 33,
    34, 35, 36, 37, 38, 39, 40,
];
/// The rows whose scenarios run under each of [`LEASES`].
const ANY_LEASE: [u8; 2] = [38, 39];
/// The row whose scenarios run with default Leases too. Kubernetes may then mark a node first, so
/// only the invariants check those runs.
const LEASES_OFF: u8 = 40;
const LEASES: [Span; 3] = [Span::from_secs(40), Span::from_secs(480), Span::ZERO];

fn main() -> ExitCode {
    let arguments = Arguments::from_args();
    let seeds: Option<u64> = std::env::var("SWIMLET_SIM_SEEDS")
        .ok()
        .map(|text| text.parse().expect("SWIMLET_SIM_SEEDS is a number"));
    let mut trials = vec![
        Trial::test("each_row_has_a_scenario", each_row),
        Trial::test("the_page_names_each_scenario", page_and_files_agree),
        Trial::test("the_page_names_tests_that_exist", tests_exist),
    ];
    for path in files() {
        let name = path.file_stem().unwrap().to_string_lossy().into_owned();
        let scenario = match read(&path) {
            Ok(scenario) => scenario,
            Err(error) => {
                trials.push(Trial::test(name, || Err(error.into())));
                continue;
            }
        };
        // None: it is too long for every day.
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
            standard.open = true;
            standard.expects.clear();
            variants.push((format!("{name}::default_leases"), standard));
        }
        for seed in 1..=seeds.unwrap_or(scenario.seeds.into()) {
            for (name, scenario) in &variants {
                let scenario = scenario.clone();
                let name = format!("{name}::seed_{seed}");
                trials.push(Trial::test(name, move || holds(&scenario, seed)));
            }
        }
    }
    libtest_mimic::run(&arguments, trials).exit_code()
}

/// Guards that no row is forgotten.
fn each_row() -> Result<(), Failed> {
    let mut shown = BTreeSet::new();
    for path in files() {
        shown.extend(read(&path)?.numbers);
    }
    let missing: Vec<_> = ROWS.iter().filter(|row| !shown.contains(row)).collect();
    if missing.is_empty() {
        Ok(())
    } else {
        Err(format!("no scenario shows {missing:?}").into())
    }
}

fn page() -> String {
    std::fs::read_to_string(format!("{ROOT}/tests/scenarios.md")).unwrap()
}

/// The last column of tests/scenarios.md, by the row's number.
fn shown_by() -> BTreeMap<u8, String> {
    let row = |line: &str| {
        let mut cells = line.strip_prefix("| ")?.strip_suffix(" |")?.split(" | ");
        Some((cells.next()?.parse().ok()?, cells.last()?.to_owned()))
    };
    page().lines().filter_map(row).collect()
}

/// Guards the page: what it says that the simulator shows is what the files say they show.
fn page_and_files_agree() -> Result<(), Failed> {
    let mut said = BTreeSet::new();
    for (row, cell) in shown_by() {
        for part in cell.split(';') {
            let names = part.split_once("`sim` ").map_or("", |(_, names)| names);
            let names = names.split(',').map(|name| name.trim().to_owned());
            said.extend(
                names
                    .filter(|name| !name.is_empty())
                    .map(|name| (row, name)),
            );
        }
    }
    let mut are = BTreeSet::new();
    for path in files() {
        let scenario = read(&path)?;
        are.extend(
            scenario
                .numbers
                .iter()
                .map(|row| (*row, scenario.name.clone())),
        );
    }
    let differ: Vec<_> = said.symmetric_difference(&are).collect();
    if differ.is_empty() {
        Ok(())
    } else {
        Err(format!("tests/scenarios.md and the files' `numbers` differ in {differ:?}").into())
    }
}

/// Guards the page: a test that was renamed or dropped shows nothing.
fn tests_exist() -> Result<(), Failed> {
    let mut sources = String::new();
    let mut folders = vec![
        Path::new(ROOT).join("crates"),
        Path::new(ROOT).join("tests/e2e"),
    ];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|ending| ending == "rs") {
                sources.push_str(&std::fs::read_to_string(path).unwrap());
            }
        }
    }
    let words: BTreeSet<&str> = sources
        .split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .collect();
    let page = page();
    let named = page.split([' ', ',', ';', '\n']);
    let missing: Vec<_> = named
        .filter(|name| name.contains('_') && !words.contains(name))
        .collect();
    if missing.is_empty() {
        Ok(())
    } else {
        Err(format!("tests/scenarios.md names tests that are not there: {missing:?}").into())
    }
}

fn files() -> Vec<PathBuf> {
    let entries = std::fs::read_dir(FOLDER).expect("the scenarios are there");
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort_unstable();
    files
}

fn read(path: &Path) -> Result<Scenario, String> {
    let text = std::fs::read_to_string(path).map_err(|error| error.to_string())?;
    let scenario = parse(&text).map_err(|error| format!("{}: {error}", path.display()))?;
    if path.file_stem().is_some_and(|stem| *stem == *scenario.name) {
        Ok(scenario)
    } else {
        Err(format!(
            "{} names itself {:?}",
            path.display(),
            scenario.name
        ))
    }
}

fn holds(scenario: &Scenario, seed: u64) -> Result<(), Failed> {
    let outcome = run(scenario, seed).map_err(|error| error.to_string())?;
    if outcome.holds() {
        return Ok(());
    }
    let mut text = format!(
        "cargo run --release -p swimlet-sim -- run {} --seed {seed}",
        scenario.name
    );
    if scenario.numbers.iter().any(|row| ANY_LEASE.contains(row)) {
        text.push_str(&format!(" --lease {}", scenario.topology.lease));
    }
    for failure in &outcome.failures {
        text.push_str(&format!("\n  {failure}"));
    }
    Err(text.into())
}
