//! Windows, where only the client commands run.

use std::fs::File;
use std::io;
use std::path::Path;

use tokio::signal::windows::{CtrlC, ctrl_c};

/// Ctrl-C.
pub struct Signals(CtrlC);

impl Signals {
    /// Starts listening for the signals.
    pub fn listen() -> io::Result<Self> {
        ctrl_c().map(Self)
    }

    /// Waits for a signal and returns its name.
    pub async fn next(&mut self) -> &'static str {
        self.0.recv().await;
        "Ctrl-C"
    }
}

/// Windows has no open file limit.
pub fn descriptor_limit() -> Option<u64> {
    None
}

/// Does nothing: there is no limit to raise.
pub fn raise_descriptor_limit() {}

/// Creates a new file with the permissions of its directory. The only such file on Windows is in
/// the temporary directory, which by default belongs to the user.
pub fn create_private(path: &Path) -> io::Result<File> {
    File::create_new(path)
}
