//! Standard output and standard error.

use std::io::Write;

use super::CliError;

/// Prints to standard output and flushes it.
pub(super) fn print_line(text: &str) -> Result<(), CliError> {
    let mut out = std::io::stdout().lock();
    writeln!(out, "{text}")
        .and_then(|()| out.flush())
        .map_err(|source| CliError::Output {
            what: "standard output".to_owned(),
            source,
        })
}

/// Prints to standard error. A write error is ignored, because the exit code reports the failure
/// too.
pub(super) fn print_error(text: &str) {
    let mut err = std::io::stderr().lock();
    drop(writeln!(err, "swimlet-sim: {text}"));
}

/// Prints to standard error, because standard output is for results.
pub(super) fn print_progress(text: &str) {
    let mut err = std::io::stderr().lock();
    drop(writeln!(err, "{text}"));
}
