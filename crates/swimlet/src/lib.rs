//! swimlet: gossip-based peer liveness for Kubernetes.
//!
//! This crate is the command table of the binary; see `swimlet --help`. Each command lives in its own
//! crate. It is a library so that the benchmarks can run the product from their own build.

mod commands;
mod manual;

use std::process::ExitCode;

use swimlet_process::say;

use commands::Failure;

/// A usage or configuration error, as `sysexits.h` numbers it.
const EXIT_USAGE: u8 = 64;

/// Runs what the command line asks for.
pub fn main() -> ExitCode {
    match commands::run(std::env::args_os()) {
        Ok(code) => code,
        Err(Failure::Usage(message)) => {
            say(&message);
            ExitCode::from(EXIT_USAGE)
        }
        Err(Failure::Run(error)) => {
            say(&format!("swimlet: {error:#}\n"));
            ExitCode::FAILURE
        }
    }
}
