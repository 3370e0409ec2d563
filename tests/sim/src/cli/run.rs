//! `swimlet-sim run`.

use std::path::{Path, PathBuf};

use swimlet_sim::{Outcome, Record, ScenarioFile, Span, What, Writer, run_file};

use super::output::{print_error, print_line};
use super::trace::{format_record, in_plain_terms};
use super::{CliError, Status, args};

pub(super) const BUILT_IN_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios");

pub(super) fn run(args: &args::Run) -> Result<Status, CliError> {
    let path = resolve(&args.file);
    let mut file = read(&path)?;
    if let Some(lease) = args.lease {
        file.scenario = file.scenario.with_lease(lease);
    }
    let mut status = Status::Passed;
    for seed in args.seed..args.seed.saturating_add(args.seeds) {
        let show = |record: &Record| {
            if args.trace && (args.views || !is_membership_event(record)) {
                // A closed pipe is reported when the outcome is printed.
                drop(print_line(&format_record(record)));
            }
        };
        let (outcome, _) =
            run_file(&file, seed, show).map_err(|error| CliError::Input(error.to_string()))?;
        if !outcome.holds() {
            status = Status::Failed;
        }
        if args.json {
            let line = serde_json::to_string(&outcome)
                .map_err(|error| CliError::Input(error.to_string()))?;
            print_line(&line)?;
        } else {
            print_line(&format_outcome(&outcome))?;
        }
        if !outcome.holds() {
            let lease = args.lease.map(|lease| format!(" --lease {lease}"));
            print_error(&(reproduction_hint(&args.file, &outcome) + &lease.unwrap_or_default()));
        }
    }
    Ok(status)
}

/// Returns `file` if it exists, or else the built-in scenario of that name if there is one.
fn resolve(file: &Path) -> PathBuf {
    let built_in = Path::new(BUILT_IN_DIR).join(file).with_extension("toml");
    if !file.exists() && built_in.exists() {
        return built_in;
    }
    file.to_owned()
}

pub(super) fn read(path: &Path) -> Result<ScenarioFile, CliError> {
    let input_error = |error: &dyn std::fmt::Display| {
        CliError::Input(format!("{}: {error}", path.display()).trim_end().to_owned())
    };
    let text = std::fs::read_to_string(path).map_err(|error| input_error(&error))?;
    ScenarioFile::parse(&text).map_err(|error| input_error(&error))
}

fn is_membership_event(record: &Record) -> bool {
    matches!(record.what, What::Held { .. } | What::Accused { .. })
}

fn format_outcome(outcome: &Outcome) -> String {
    let state = if outcome.holds() { "passed" } else { "FAILED" };
    let summary = &outcome.summary;
    let mut text = format!(
        "{} with seed {}: {state} (trace {})",
        outcome.scenario, outcome.seed, outcome.trace_hash
    );
    for failure in &outcome.failures {
        text.push_str(&format!("\n  {failure}"));
    }
    for (at, line) in timeline(outcome) {
        text.push_str(&format!("\n  {at}: {line}"));
    }
    text.push_str(&format!(
        "\n  {} marks, {} reverted, {} by Kubernetes, {} false Down events, {} leader changes",
        summary.writes.len(),
        summary.taken_back,
        summary.in_tree,
        summary.false_downs,
        summary.leaders
    ));
    text.push_str(&format!("\n  {}", summary.rules));
    if !summary.notices.is_empty() {
        let counted = |(kind, count): (&String, _)| format!("{} ({count})", in_plain_terms(kind));
        let notices: Vec<_> = summary.notices.iter().map(counted).collect();
        text.push_str(&format!("\n  notices: {}", notices.join(", ")));
    }
    text
}

/// Both steps' marks and the replicas' returns, in order.
fn timeline(outcome: &Outcome) -> Vec<(Span, String)> {
    let mut lines = Vec::new();
    for absence in &outcome.summary.replicas {
        let line = |what, by: Writer| {
            format!(
                "replicas of node {} {what} by {}",
                absence.node.0,
                by.name()
            )
        };
        lines.push((absence.at, line("marked", absence.marked_by)));
        let returned = absence.returned_at.zip(absence.restored_by);
        lines.extend(returned.map(|(at, by)| (at, line("restored", by))));
    }
    for write in &outcome.summary.writes {
        let (node, verdict, by) = (write.node.0, &write.verdict, write.by.0);
        lines.push((
            write.at,
            format!("node {node} marked as {verdict} by member {by}"),
        ));
    }
    lines.sort_by_key(|(at, _)| *at);
    lines
}

fn reproduction_hint(file: &Path, outcome: &Outcome) -> String {
    format!(
        "{} failed with seed {}; to reproduce it: cargo run --release -p swimlet-sim -- run {} --seed {}",
        outcome.scenario,
        outcome.seed,
        file.display(),
        outcome.seed
    )
}
