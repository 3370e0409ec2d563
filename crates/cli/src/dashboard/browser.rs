//! Opens the page in a browser.

use std::fs;
use std::io::Write;
use std::path::PathBuf;

use anyhow::Context;

use swimlet_process::random_seed;

/// A file that leads a browser to the page.
///
/// Every user of this machine can read what programs are called with, so a browser is called with
/// a file that its owner alone can read, and not with the address and its secret.
pub(super) struct Shortcut(PathBuf);

impl Shortcut {
    /// Opens `url`, if there is a screen.
    pub(super) fn open(url: &str) -> anyhow::Result<Self> {
        let has_screen = ["DISPLAY", "WAYLAND_DISPLAY"]
            .iter()
            .any(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty()));
        anyhow::ensure!(
            has_screen || !cfg!(target_os = "linux"),
            "no display is available"
        );
        let name = format!("swimlet-{:016x}.html", random_seed());
        let shortcut = Self(std::env::temp_dir().join(name));
        let mut file = swimlet_process::os::create_private(&shortcut.0)
            .with_context(|| format!("cannot create {}", shortcut.0.display()))?;
        // The address is ours, with nothing in it that HTML would read.
        let page = format!(
            "<!doctype html><meta charset=utf-8><title>swimlet</title>\
             <meta http-equiv=refresh content=\"0;url={url}\"><a href=\"{url}\">The status page</a>\n"
        );
        file.write_all(page.as_bytes())?;
        open::that_detached(&shortcut.0)?;
        Ok(shortcut)
    }
}

impl Drop for Shortcut {
    fn drop(&mut self) {
        // What is left behind leads nowhere: the address dies with this process.
        let _ = fs::remove_file(&self.0);
    }
}
