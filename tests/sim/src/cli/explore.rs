//! `swimlet-sim explore`.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use swimlet_checker::Bounds;
use swimlet_sim::{
    Name, Outcome, Scenario, ScenarioFile, generate_file, known_limit, run_file, shrink_file,
};

use super::output::{print_line, print_progress};
use super::{CliError, Status, args};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

pub(super) fn explore(args: &args::Explore) -> Result<Status, CliError> {
    let started = now();
    let time = Duration::from_secs(args.minutes * 60);
    let mut last_progress = started;
    let mut tally = Tally::default();
    for seed in args.seed.. {
        if now().duration_since(started) >= time {
            break;
        }
        let mut file = generate_file(seed);
        file.scenario.topology.without.clone_from(&args.without);
        let (outcome, bounds) = run_file(&file, seed, |_| {}).map_err(input_error)?;
        tally.add(&file.scenario, &outcome);
        tally.bounds.add(&bounds);
        if let Some(limit) = known_limit(&file, seed, &outcome) {
            tally.known.push(json!({ "seed": seed, "limit": limit }));
            print_line(&format!("# seed {seed} shows a known limit: {limit}"))?;
        } else if let Some(name) = outcome.first_violation() {
            tally
                .violations
                .push(json!({ "seed": seed, "invariant": name }));
            shrink_and_print(&file, seed, name, args.tries)?;
            if !args.go_on {
                break;
            }
        }
        if now().duration_since(last_progress) >= PROGRESS_INTERVAL {
            last_progress = now();
            print_progress(&format!("seed {seed}: {}", tally.summary(started)));
        }
    }
    let path = swimlet_report::write(
        &format!("sim-explore-from-{}", args.seed),
        &swimlet_report::cargo_command("swimlet-sim"),
        &tally.to_json(args.seed, started),
    )
    .map_err(|source| CliError::Output {
        what: "the report".to_owned(),
        source,
    })?;
    let summary = tally.summary(started);
    print_line(&format!(
        "from seed {} on, {summary}\n{}",
        args.seed,
        path.display()
    ))?;
    let mostly_held = tally.rules.mostly_held();
    if !mostly_held {
        print_line(
            "more than a quarter of a rule's cases were exempt, so this run is inconclusive",
        )?;
    }
    Ok(if tally.violations.is_empty() && mostly_held {
        Status::Passed
    } else {
        Status::Failed
    })
}

/// Totals over the schedules run so far.
#[derive(Default)]
struct Tally {
    schedules: u64,
    simulated: Duration,
    faults: usize,
    marks: usize,
    rules: swimlet_checker::Tally,
    bounds: Bounds,
    violations: Vec<Value>,
    /// Violations that a stated limit explains. They do not fail the run.
    known: Vec<Value>,
}

impl Tally {
    fn add(&mut self, scenario: &Scenario, outcome: &Outcome) {
        self.schedules += 1;
        self.simulated += scenario.lasts.duration();
        self.faults += scenario.faults.len();
        self.marks += outcome.summary.writes.len();
        self.rules.add(&outcome.summary.rules);
    }

    fn summary(&self, started: Instant) -> String {
        format!(
            "{} schedules with {} faults and {} marks, {:.1} simulated hours, in {} s ({:.0} s of \
             CPU time): {} violated an invariant, and {} more showed a known limit\n{}\n{}",
            self.schedules,
            self.faults,
            self.marks,
            self.simulated.as_secs_f64() / 3_600.0,
            now().duration_since(started).as_secs(),
            swimlet_report::cpu_s(),
            self.violations.len(),
            self.known.len(),
            self.rules,
            self.bounds
        )
    }

    fn to_json(&self, first: u64, started: Instant) -> Value {
        json!({
            "first_seed": first,
            "schedules": self.schedules,
            "faults": self.faults,
            "writes": self.marks,
            "simulated_hours": self.simulated.as_secs_f64() / 3_600.0,
            "wall_s": now().duration_since(started).as_secs(),
            "cpu_s": swimlet_report::cpu_s(),
            "rules": self.rules,
            "bounds": self.bounds,
            "violations": self.violations,
            "known_limits": self.known,
        })
    }
}

/// Shrinks a failing schedule and prints it as a scenario file.
fn shrink_and_print(
    file: &ScenarioFile,
    seed: u64,
    name: Name,
    tries: u32,
) -> Result<(), CliError> {
    print_progress(&format!(
        "seed {seed} violates {name}; shrinking the schedule"
    ));
    let shrunk = shrink_file(file, name, tries, |candidate| {
        run_file(candidate, seed, |_| {}).ok()?.0.first_violation()
    });
    let (outcome, _) = run_file(&shrunk, seed, |_| {}).map_err(input_error)?;
    let text = shrunk.to_toml().map_err(input_error)?;
    let failures: Vec<_> = outcome
        .failures
        .iter()
        .map(|failure| format!("# {failure}"))
        .collect();
    print_line(&format!(
        "# seed {seed} violates {name}; to reproduce it, save this output as FILE and run:\n\
         # cargo run --release -p swimlet-sim -- run FILE --seed {seed}\n{}\n{text}",
        failures.join("\n")
    ))
}

fn input_error(error: impl std::fmt::Display) -> CliError {
    CliError::Input(error.to_string())
}

#[expect(clippy::disallowed_methods, reason = "--minutes is real time")]
fn now() -> Instant {
    Instant::now()
}
