//! Benchmarks that each run with one command. The module `suites` has the measurements.
//!
//! ```text
//! cargo run --release -p swimlet-bench -- SUITE [--quick] [--json FILE]
//! cargo run --release -p swimlet-bench -- compare OLD.json NEW.json
//! ```

#![cfg(target_os = "linux")]

mod cli;
mod compare;
mod figures;
mod hosts;
mod limits;
mod machine;
mod plot;
mod progress;
mod quic;
mod suites;
mod swarm;
mod table;

use std::path::Path;
use std::process::ExitCode;

/// Runs the command line.
pub fn main() -> ExitCode {
    // The suite `agent` runs the product in a process of its own, from this very build.
    let name = std::env::args_os().next();
    if name.is_some_and(|name| Path::new(&name).ends_with(suites::agent::PRODUCT)) {
        return swimlet::main();
    }
    cli::main()
}
