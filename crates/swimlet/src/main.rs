//! The binary; all of it is in the library.

/// The image is linked with musl, whose allocator has one lock for all threads. Builds with glibc use the
/// same allocator, so that benchmarks measure what is shipped.
#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    swimlet::main()
}
