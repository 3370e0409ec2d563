//! Output and flags of the commands that people run.

use std::io::Write;

use clap::{Arg, ArgAction};

/// Writes to standard error, with colours only on a terminal.
pub fn say(text: &str) {
    // A failed write to standard error cannot be reported anywhere.
    drop(anstream::stderr().write_all(text.as_bytes()));
}

/// Writes to standard output.
pub fn out(text: &str) {
    drop(std::io::stdout().write_all(text.as_bytes()));
}

/// A flag that takes no value.
pub fn switch(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name)
        .long(name)
        .action(ArgAction::SetTrue)
        .help(help)
}
