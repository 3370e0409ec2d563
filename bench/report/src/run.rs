//! How every benchmark ends: it stores its report, prints it, and checks its limits.

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use serde_json::Value;

use crate::{Limit, default_path, report, write_to};

/// The results of one benchmark run.
#[derive(Debug)]
#[must_use]
pub struct Run {
    /// The JSON to store.
    pub report: Value,
    /// Where to store it, if not in `target/reports/`.
    pub path: Option<PathBuf>,
    /// The lines to print. By default, they are the figures as JSON.
    pub summary: String,
    /// Whether a line with the report's path follows the summary.
    pub prints_path: bool,
}

impl Run {
    /// The run of the benchmark `name`, which `command` repeats.
    pub fn new(name: &str, command: &str, figures: &Value) -> Self {
        Self {
            report: report(name, command, figures),
            path: None,
            prints_path: true,
            summary: format!("{figures:#}\n"),
        }
    }

    /// The run of `just report NAME`.
    pub fn of_recipe(name: &str, figures: &Value) -> Self {
        Self::new(name, &format!("just report {name}"), figures)
    }

    /// Prints the summary and stores the report. Returns a failure if that is impossible or a limit
    /// is exceeded, and says why on standard error.
    pub fn finish(self, limits: &[Limit]) -> ExitCode {
        let exceeded = limits.iter().filter(|it| !it.holds()).map(Limit::to_string);
        let unpublished = self.publish().err().map(|error| error.to_string());
        let mut code = ExitCode::SUCCESS;
        for failure in exceeded.chain(unpublished) {
            // The exit code reports the failure even if standard error is closed.
            let _ = writeln!(io::stderr(), "{failure}");
            code = ExitCode::FAILURE;
        }
        code
    }

    /// A long run's figures survive if either the file or standard output can be written.
    fn publish(self) -> io::Result<()> {
        let printed = io::stdout().write_all(self.summary.as_bytes());
        let name = self.report["report"].as_str().unwrap_or_default();
        let path = self.path.map_or_else(|| default_path(name), Ok)?;
        write_to(&path, &self.report)?;
        if !self.prints_path {
            return printed;
        }
        printed.and_then(|()| writeln!(io::stdout(), "{}", path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_fails_on_an_exceeded_limit_and_keeps_its_report() {
        let path = default_path("test-of-runs").unwrap();
        let run = |measured: u8| Run::of_recipe("test-of-runs", &measured.into());
        for (measured, code) in [(1, ExitCode::SUCCESS), (2, ExitCode::FAILURE)] {
            assert_eq!(
                run(measured).finish(&[Limit::at_most("x", 1, measured)]),
                code
            );
            let stored: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
            assert_eq!(stored["figures"], measured);
        }
        let unwritable = Run {
            path: Some(path.join("below-a-file")),
            ..run(1)
        };
        assert_eq!(unwritable.finish(&[]), ExitCode::FAILURE);
        std::fs::remove_file(path).unwrap();
    }
}
