//! The `swimlet` program, for benchmarks that run it as a process.

use std::path::{Path, PathBuf};

/// Returns a link named `swimlet` to the harness, which is the product under that name.
pub(crate) fn program() -> PathBuf {
    let link = Path::new(env!("CARGO_TARGET_TMPDIR")).join("swimlet");
    // It may point to the build of another profile.
    drop(std::fs::remove_file(&link));
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_swimlet-bench"), &link).unwrap();
    link
}
