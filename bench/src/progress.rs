//! How far it is: a line with the time left, which a terminal shows in one place.

use std::io::{IsTerminal, Write};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::machine::now;

/// Between two looks of the line.
const EVERY: Duration = Duration::from_secs(1);
/// Between two lines in a file or a pipe, where they stay.
const LOGGED_EVERY: Duration = Duration::from_secs(10);
/// Before so much is done nobody can say how long the rest takes.
const KNOWN_AFTER: f64 = 0.05;

/// Tells of one step after the other.
pub(crate) struct Progress {
    what: String,
    of: u64,
    began: Instant,
    /// When the line was last looked after.
    shown: Mutex<Instant>,
    on_terminal: bool,
}

impl Progress {
    /// Nothing is told yet.
    pub(crate) fn new() -> Self {
        Self {
            what: String::new(),
            of: 0,
            began: now(),
            shown: Mutex::new(now()),
            on_terminal: std::io::stderr().is_terminal(),
        }
    }

    /// Begins a step that is done at `of`.
    pub(crate) fn begin(&mut self, what: &str, of: u64) {
        self.end();
        (self.what, self.of, self.began) = (what.to_owned(), of, now());
        write(&if self.on_terminal {
            self.what.clone()
        } else {
            format!("{what}\n")
        });
    }

    /// So much of it is done.
    pub(crate) fn reached(&self, done: u64) {
        let Ok(mut shown) = self.shown.lock() else {
            return;
        };
        let (every, before, after) = if self.on_terminal {
            (EVERY, CLEAR, "")
        } else {
            (LOGGED_EVERY, "", "\n")
        };
        if now().duration_since(self.began.max(*shown)) < every {
            return;
        }
        *shown = now();
        let done = done.min(self.of);
        let passed = now().duration_since(self.began);
        let left = left(passed, done, self.of).map(|left| format!(", {left}"));
        let left = left.unwrap_or_default();
        write(&format!(
            "{before}{}: {done} of {}{left}{after}",
            self.what, self.of
        ));
    }

    /// A step that is nothing but time.
    pub(crate) async fn wait(&mut self, what: &str, time: Duration) {
        self.begin(what, time.as_secs());
        while let Some(left) = time.checked_sub(now().duration_since(self.began)) {
            self.reached((time - left).as_secs());
            tokio::time::sleep(left.min(EVERY)).await;
        }
    }

    /// Takes the line away.
    pub(crate) fn end(&mut self) {
        if self.on_terminal {
            write(CLEAR);
        }
    }
}

/// To the line's beginning, and nothing on it (ECMA-48, EL).
const CLEAR: &str = "\r\u{1b}[K";

fn write(text: &str) {
    let mut err = std::io::stderr().lock();
    // Nobody reads it if it cannot be written.
    let _ = err.write_all(text.as_bytes()).and_then(|()| err.flush());
}

/// How long the rest takes at this pace.
fn left(passed: Duration, done: u64, of: u64) -> Option<String> {
    let part = done as f64 / of.max(1) as f64;
    if part < KNOWN_AFTER {
        return None;
    }
    let seconds = (passed.as_secs_f64() * (1.0 / part - 1.0)).max(0.0).round() as u64;
    Some(match seconds {
        0..120 => format!("about {seconds} s left"),
        _ => format!("about {} min left", seconds.div_ceil(60)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_is_told_once_it_can_be_known() {
        let passed = Duration::from_secs(30);
        assert_eq!(left(passed, 1, 100), None);
        assert_eq!(left(passed, 25, 100).unwrap(), "about 90 s left");
        assert_eq!(left(passed, 10, 100).unwrap(), "about 5 min left");
        assert_eq!(left(passed, 100, 100).unwrap(), "about 0 s left");
    }
}
