//! The current step of a run: a progress bar on a terminal, and occasional lines in a log.

use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

const TEMPLATE: &str = "{msg}: {pos} of {len} {wide_bar} {eta} left";
/// The interval between updates of a step that only waits.
const TICK: Duration = Duration::from_secs(1);
/// Seconds between two lines when standard error is not a terminal.
const LOG_INTERVAL_S: u64 = 10;

/// Reports one step after the other on standard error.
pub(crate) struct Progress {
    bar: ProgressBar,
    /// The number of log intervals of this step that have their line.
    logged: AtomicU64,
}

impl Progress {
    pub(crate) fn new() -> Self {
        Self {
            bar: ProgressBar::hidden(),
            logged: AtomicU64::new(0),
        }
    }

    /// Begins a step that is done at `of`.
    pub(crate) fn begin(&mut self, what: &str, of: u64) {
        self.end();
        let style = ProgressStyle::with_template(TEMPLATE);
        self.bar = ProgressBar::new(of)
            .with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
            .with_message(what.to_owned())
            .with_finish(ProgressFinish::AndClear);
        self.logged = AtomicU64::new(0);
        self.bar.tick();
        self.log(what);
    }

    /// Sets how much of the step is done.
    pub(crate) fn reached(&self, done: u64) {
        let of = self.bar.length().unwrap_or(done);
        let done = done.min(of);
        self.bar.set_position(done);
        let due = self.bar.elapsed().as_secs() / LOG_INTERVAL_S;
        if self.logged.fetch_max(due, Ordering::Relaxed) < due {
            self.log(&format!("{}: {done} of {of}", self.bar.message()));
        }
    }

    /// Runs a step that only waits.
    pub(crate) async fn wait(&mut self, what: &str, time: Duration) {
        self.begin(what, time.as_secs());
        while let Some(left) = time.checked_sub(self.bar.elapsed()) {
            self.reached((time - left).as_secs());
            tokio::time::sleep(left.min(TICK)).await;
        }
    }

    /// Removes the bar.
    pub(crate) fn end(&mut self) {
        self.bar.finish_and_clear();
    }

    /// indicatif draws nothing in a file or a pipe.
    fn log(&self, line: &str) {
        if self.bar.is_hidden() {
            // A closed pipe must not end the run.
            let _ = writeln!(std::io::stderr(), "{line}");
        }
    }
}
