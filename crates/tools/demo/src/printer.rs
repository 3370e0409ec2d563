//! Prints the demo's output as plain text, coloured text or JSON.

use std::io::{IsTerminal, stdout};
use std::time::Duration;

use serde_json::{Value, json};

use swimlet_process::print_text;

/// Selects the colour of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tone {
    Neutral,
    Bad,
    Good,
}

/// The output format.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Printer {
    /// One JSON object per line.
    Json,
    /// Text without escape sequences.
    Plain,
    /// Coloured text, with a progress line.
    Terminal,
}

impl Printer {
    /// Selects the format from `--json`, `NO_COLOR` and whether stdout is a terminal.
    pub(crate) fn new(json: bool) -> Self {
        if json {
            Self::Json
        } else if stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none() {
            Self::Terminal
        } else {
            Self::Plain
        }
    }

    /// Prints one step. `event` and `fields` appear only in JSON.
    pub(crate) fn print(self, at: Duration, tone: Tone, event: &str, text: &str, fields: Value) {
        match self {
            Self::Json => {
                let mut object = json!({ "event": event, "at_ms": millis(at), "text": text });
                if let (Value::Object(object), Value::Object(fields)) = (&mut object, fields) {
                    object.extend(fields);
                }
                print_text(&format!("{object}\n"));
            }
            Self::Plain => print_text(&format!("{:7.3}s  {text}\n", at.as_secs_f64())),
            Self::Terminal => {
                let colour = match tone {
                    Tone::Neutral => "0",
                    Tone::Bad => "1;31",
                    Tone::Good => "1;32",
                };
                print_text(&format!(
                    "\r\x1b[2K\x1b[2m{:7.3}s\x1b[0m  \x1b[{colour}m{text}\x1b[0m\n",
                    at.as_secs_f64()
                ));
            }
        }
    }

    /// Replaces the progress line, on a terminal.
    pub(crate) fn progress(self, at: Duration, text: &str) {
        if let Self::Terminal = self {
            print_text(&format!(
                "\r\x1b[2K\x1b[2m{:7.3}s  {text}\x1b[0m",
                at.as_secs_f64()
            ));
        }
    }

    pub(crate) fn clear_progress(self) {
        if let Self::Terminal = self {
            print_text("\r\x1b[2K");
        }
    }

    /// Prints the final summary: `object` in JSON, otherwise `text`.
    pub(crate) fn summary(self, text: &str, object: &Value) {
        self.clear_progress();
        match self {
            Self::Json => print_text(&format!("{object}\n")),
            Self::Plain | Self::Terminal => print_text(&format!("\n{text}\n")),
        }
    }
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Node names on one line, for an error message.
pub(super) fn format_names(names: impl IntoIterator<Item = impl ToString>) -> String {
    let names: Vec<_> = names.into_iter().map(|name| name.to_string()).collect();
    format!("[{}]", names.join(", "))
}

pub(super) fn format_seconds(duration: Duration) -> String {
    format!("{:.1} s", duration.as_secs_f64())
}
