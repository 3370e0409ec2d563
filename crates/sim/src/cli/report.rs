//! Writes reports to target/reports/.

use std::path::PathBuf;

use serde_json::Value;

use super::CliError;

/// Writes a report and returns its path.
pub(super) fn write(name: &str, results: &Value) -> Result<PathBuf, CliError> {
    swimlet_report::write(name, &command(), results).map_err(|source| CliError::Output {
        what: format!("the report {name}"),
        source,
    })
}

/// Returns the command line that reproduces this run.
fn command() -> String {
    let arguments = std::env::args().skip(1).collect::<Vec<_>>().join(" ");
    format!("cargo run --release -p swimlet-sim -- {arguments}")
}
