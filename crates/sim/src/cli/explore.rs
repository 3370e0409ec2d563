//! `swimlet-sim explore`.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use swimlet_sim::explore::{generate, shrink, violated};
use swimlet_sim::invariants::Name;
use swimlet_sim::scenario::{Outcome, Scenario};

use super::output::{progress, say};
use super::{CliError, Verdict, args, report};

/// Between two lines of progress.
const TELL_EVERY: Duration = Duration::from_secs(30);

pub(super) fn explore(args: &args::Explore) -> Result<Verdict, CliError> {
    let started = now();
    let time = Duration::from_secs(args.minutes * 60);
    let mut told = started;
    let mut tally = Tally::default();
    for seed in args.seed.. {
        if now().duration_since(started) >= time {
            break;
        }
        let mut scenario = generate(seed);
        scenario.topology.without.clone_from(&args.without);
        let (name, outcome) = violated(&scenario, seed).map_err(input)?;
        tally.add(&scenario, &outcome);
        if let Some(name) = name {
            tally
                .violations
                .push(json!({ "seed": seed, "invariant": name }));
            tell(&scenario, seed, name, args.tries)?;
            if !args.go_on {
                break;
            }
        }
        if now().duration_since(told) >= TELL_EVERY {
            told = now();
            progress(&format!("seed {seed}: {}", tally.summary(started)));
        }
    }
    let path = report::write(
        &format!("sim-explore-from-{}", args.seed),
        &tally.figures(args.seed, started),
    )?;
    let summary = tally.summary(started);
    say(&format!(
        "from seed {} on, {summary}\n{}",
        args.seed,
        path.display()
    ))?;
    let mostly_held = tally.rules.mostly_held();
    if !mostly_held {
        say("more than a quarter of a rule's cases were exempt, so this run shows too little")?;
    }
    Ok(if tally.violations.is_empty() && mostly_held {
        Verdict::Holds
    } else {
        Verdict::Fails
    })
}

/// What was explored.
#[derive(Default)]
struct Tally {
    schedules: u64,
    simulated: Duration,
    faults: usize,
    writes: usize,
    rules: swimlet_checker::Tally,
    violations: Vec<Value>,
}

impl Tally {
    fn add(&mut self, scenario: &Scenario, outcome: &Outcome) {
        self.schedules += 1;
        self.simulated += scenario.lasts.duration();
        self.faults += scenario.faults.len();
        self.writes += outcome.summary.writes.len();
        self.rules.add(&outcome.summary.rules);
    }

    fn summary(&self, started: Instant) -> String {
        format!(
            "{} schedules with {} faults and {} writes, {:.1} simulated hours, in {} s ({:.0} s of \
             CPU time): {} violated an invariant\n{}",
            self.schedules,
            self.faults,
            self.writes,
            self.simulated.as_secs_f64() / 3_600.0,
            now().duration_since(started).as_secs(),
            swimlet_report::cpu_s(),
            self.violations.len(),
            self.rules
        )
    }

    fn figures(&self, first: u64, started: Instant) -> Value {
        json!({
            "first_seed": first,
            "schedules": self.schedules,
            "faults": self.faults,
            "writes": self.writes,
            "simulated_hours": self.simulated.as_secs_f64() / 3_600.0,
            "wall_s": now().duration_since(started).as_secs(),
            "cpu_s": swimlet_report::cpu_s(),
            "rules": self.rules,
            "violations": self.violations,
        })
    }
}

/// Shrinks a violation and prints it as a file that one can run.
fn tell(scenario: &Scenario, seed: u64, name: Name, tries: u32) -> Result<(), CliError> {
    progress(&format!("seed {seed} violates {name}; it is being shrunk"));
    let shrunk = shrink(scenario, name, tries, |candidate| {
        violated(candidate, seed).ok().and_then(|(name, _)| name)
    });
    let (_, outcome) = violated(&shrunk.scenario, seed).map_err(input)?;
    let text = shrunk.scenario.to_toml().map_err(input)?;
    let failures: Vec<_> = outcome
        .failures
        .iter()
        .map(|failure| format!("# {failure}"))
        .collect();
    say(&format!(
        "# seed {seed} violates {name}; kept in a file, this repeats it:\n\
         # cargo run --release -p swimlet-sim -- run FILE --seed {seed}\n{}\n{text}",
        failures.join("\n")
    ))
}

fn input(error: impl std::fmt::Display) -> CliError {
    CliError::Input(error.to_string())
}

#[expect(
    clippy::disallowed_methods,
    reason = "how long to explore is told in the time of the one who waits"
)]
fn now() -> Instant {
    Instant::now()
}
