//! `swimlet-sim`: runs scenarios, random fault schedules and benchmarks in a simulated cluster.

mod cli;

use std::process::ExitCode;

use mimalloc::MiMalloc;

/// Large simulations are bound by memory latency, which this allocator's large pages reduce.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

fn main() -> ExitCode {
    cli::main()
}
