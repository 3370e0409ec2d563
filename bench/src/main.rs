//! The benchmark command. It reads `/proc`, so it runs only on Linux.

use std::process::ExitCode;

use mimalloc::MiMalloc;

/// Its large pages speed up memory access for thousands of members.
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
