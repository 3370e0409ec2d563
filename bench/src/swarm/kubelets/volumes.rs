//! The folder with the volumes of all agent pods.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use anyhow::{Context, Result};
use swimlet_process::random_seed;

/// A folder that is removed with this value. It is in memory, because an agent that syncs its state file to a disk
/// would block the hundreds that share its thread.
pub(crate) struct Volumes {
    pub(super) folder: PathBuf,
}

impl Volumes {
    pub(crate) fn create() -> Result<Self> {
        let folder = format!("/dev/shm/swimlet-bench-{:x}", random_seed());
        DirBuilder::new()
            .mode(0o700)
            .create(&folder)
            .with_context(|| format!("cannot create {folder}"))?;
        Ok(Self {
            folder: folder.into(),
        })
    }
}

impl Drop for Volumes {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.folder) {
            tracing::warn!(%error, folder = %self.folder.display(), "cannot remove the agents' volumes");
        }
    }
}
