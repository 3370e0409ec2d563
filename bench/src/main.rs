//! The benchmark command. It reads `/proc`, so it runs only on Linux.

use std::process::ExitCode;

use mimalloc::MiMalloc;

/// The product's allocator.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

#[cfg(target_os = "linux")]
fn main() -> ExitCode {
    swimlet_bench::main()
}

#[cfg(not(target_os = "linux"))]
fn main() -> anyhow::Result<ExitCode> {
    anyhow::bail!("the benchmarks run only on Linux")
}
