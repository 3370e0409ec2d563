//! The command line.

mod args;
mod explore;
mod limits;
mod list;
mod measure;
mod output;
mod run;
mod trace;

use std::process::ExitCode;

use clap::Parser;

use args::{Args, Command};

/// The exit code for invalid input (`EX_USAGE` in sysexits.h).
const BAD_INPUT: u8 = 64;
/// The exit code for a failed check or an output error.
const FAILED: u8 = 1;

/// An error that stops a command.
#[derive(Debug, thiserror::Error)]
enum CliError {
    /// An argument or a scenario file is invalid.
    #[error("{0}")]
    Input(String),
    /// The result could not be printed or saved.
    #[error("{what}: {source}")]
    Output {
        what: String,
        #[source]
        source: std::io::Error,
    },
}

/// Whether a command's checks passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    Passed,
    Failed,
}

pub(crate) fn main() -> ExitCode {
    let args = match Args::try_parse() {
        Ok(args) => args,
        Err(error) => {
            let code = if error.use_stderr() { BAD_INPUT } else { 0 };
            return match error.print() {
                Ok(()) => ExitCode::from(code),
                Err(_) => ExitCode::from(FAILED),
            };
        }
    };
    let result = match &args.command {
        Command::Run(args) => run::run(args),
        Command::List(args) => list::list(args),
        Command::Explore(args) => explore::explore(args),
        Command::Measure(args) => measure::measure(args),
    };
    match result {
        Ok(Status::Passed) => ExitCode::SUCCESS,
        Ok(Status::Failed) => ExitCode::from(FAILED),
        Err(error) => {
            let code = match error {
                CliError::Input(_) => BAD_INPUT,
                CliError::Output { .. } => FAILED,
            };
            output::print_error(&error.to_string());
            ExitCode::from(code)
        }
    }
}
