//! swimlet: gossip-based peer liveness for Kubernetes.
//!
//! One binary, several roles: see `swimlet --help`. Roles parse their whole
//! configuration before they start anything.
//!
//! It is a library only so that the fuzz targets reach what strangers reach, and the harness in
//! `bench/` what runs: there is no interface here but the command line.

mod agent;
mod aggregator;
mod cli;
mod config;
mod demo;
mod enrol;
mod follow;
#[doc(hidden)]
pub mod fuzzing;
mod inspect;
mod loopback;
mod manual;
mod member;
mod os;
mod process;
#[doc(hidden)]
pub mod swarm;
mod v1;

use std::process::ExitCode;

/// A usage or configuration error, as `sysexits.h` numbers it.
const EXIT_USAGE: u8 = 64;

/// Runs what the command line asks for.
#[must_use]
pub fn main() -> ExitCode {
    match cli::run(std::env::args_os()) {
        Ok(code) => code,
        Err(cli::Failure::Usage(message)) => {
            cli::say(&message);
            ExitCode::from(EXIT_USAGE)
        }
        Err(cli::Failure::Run(error)) => {
            cli::say(&format!("swimlet: {error:#}\n"));
            ExitCode::FAILURE
        }
    }
}
