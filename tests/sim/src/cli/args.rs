//! Commands and flags.

use std::path::PathBuf;

use clap::{Parser, Subcommand, ValueEnum};
use serde::de::DeserializeOwned;
use swimlet_sim::{Guard, Span};

/// A deterministic simulator of swimlet in a cluster.
#[derive(Debug, Parser)]
#[command(
    name = "swimlet-sim",
    version,
    about,
    after_help = "Exit codes: 0 all checks passed, 1 a check failed, 64 bad input."
)]
pub(super) struct Args {
    #[command(subcommand)]
    pub(super) command: Command,
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Run a scenario.
    Run(Run),
    /// List scenarios with their descriptions.
    List(List),
    /// Run random fault schedules until the time is up or an invariant is violated.
    Explore(Explore),
    /// Run a benchmark and write its report to target/reports/.
    Measure(Measure),
}

#[derive(Debug, clap::Args)]
pub(super) struct Run {
    /// A scenario file, or the name of a built-in scenario.
    pub(super) file: PathBuf,
    /// The first random seed. The same seed reproduces a run.
    #[arg(long, default_value_t = 1)]
    pub(super) seed: u64,
    /// The number of consecutive seeds to run.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) seeds: u64,
    /// Replace the Lease duration (40s, 480s, or 0s for none) and set a matching grace period.
    #[arg(long, value_name = "DURATION", value_parser = from_text::<Span>)]
    pub(super) lease: Option<Span>,
    /// Print each run's result as a line of JSON.
    #[arg(long)]
    pub(super) json: bool,
    /// Print the run's events, except member state changes and failure reports.
    #[arg(long, conflicts_with = "json")]
    pub(super) trace: bool,
    /// With --trace, also print member state changes and failure reports.
    #[arg(long, requires = "trace")]
    pub(super) views: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct List {
    /// A directory of scenario files to list instead of the built-in ones.
    pub(super) folder: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
pub(super) struct Explore {
    /// How long to explore, in minutes of real time.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub(super) minutes: u64,
    /// The first schedule's seed.
    #[arg(long, default_value_t = 1)]
    pub(super) seed: u64,
    /// The maximum number of runs for shrinking a failing schedule.
    #[arg(long, default_value_t = 400)]
    pub(super) tries: u32,
    /// Continue after a violation.
    #[arg(long)]
    pub(super) go_on: bool,
    /// Disable a safeguard, named as in scenario files, to check that exploration detects its
    /// absence.
    #[arg(long, value_name = "GUARD", value_parser = from_text::<Guard>)]
    pub(super) without: Vec<Guard>,
}

#[derive(Debug, clap::Args)]
pub(super) struct Measure {
    /// The benchmark to run.
    pub(super) name: Benchmark,
    /// Run a small smoke test. Its results are not representative, and limits are not checked.
    #[arg(long)]
    pub(super) quick: bool,
    /// The first random seed.
    #[arg(long, default_value_t = 1)]
    pub(super) seed: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Benchmark {
    /// Time from a crash to the mark, at 10 to 5,000 nodes, compared with plain foca.
    Detection,
    /// Time from a crash to the mark, at 10,000 nodes.
    DetectionLarge,
    /// False positives while members stall, as in the Lifeguard paper, compared with plain foca.
    Grid,
    /// False positives under packet loss, and with nodes that receive no packets.
    Weather,
    /// Time to mark a failed zone, a third of the nodes.
    ZoneLoss,
    /// Traffic and queue lengths in steady state.
    Steady,
    /// Time to converge when thousands of nodes join in a minute.
    Join,
    /// Time to converge in a rolling restart of all agents.
    Rolling,
}

/// Parses a value as scenario files spell it.
fn from_text<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    serde_json::from_value(text.into()).map_err(|error| error.to_string())
}
