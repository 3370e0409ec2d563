//! Opens the page in a browser.

use std::fs;
use std::io::Write;
use std::path::PathBuf;

use anyhow::Context;

use swimlet_process::random_seed;

/// A temporary HTML file that redirects a browser to the page.
///
/// Every local user can read a process's arguments. The browser is therefore given a file that only
/// its owner can read, instead of the URL with its secret.
pub(super) struct RedirectFile(PathBuf);

impl RedirectFile {
    /// Opens `url` in a browser. Fails if there is no display.
    pub(super) fn open(url: &str) -> anyhow::Result<Self> {
        let has_display = ["DISPLAY", "WAYLAND_DISPLAY"]
            .iter()
            .any(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty()));
        anyhow::ensure!(
            has_display || !cfg!(target_os = "linux"),
            "no display is available"
        );
        let name = format!("swimlet-{:016x}.html", random_seed());
        let redirect = Self(std::env::temp_dir().join(name));
        let mut file = swimlet_process::create_private(&redirect.0)
            .with_context(|| format!("cannot create {}", redirect.0.display()))?;
        // This command built the URL, so it needs no HTML escaping.
        let page = format!(
            "<!doctype html><meta charset=utf-8><title>swimlet</title>\
             <meta http-equiv=refresh content=\"0;url={url}\"><a href=\"{url}\">The status page</a>\n"
        );
        file.write_all(page.as_bytes())?;
        open::that_detached(&redirect.0)?;
        Ok(redirect)
    }
}

impl Drop for RedirectFile {
    fn drop(&mut self) {
        // A leftover file is harmless, because the URL is invalid once this process exits.
        let _ = fs::remove_file(&self.0);
    }
}
