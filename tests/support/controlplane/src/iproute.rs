//! Runs `ip`, and removes the links and namespaces that it has made.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use rustix::process::Signal;

use crate::process::{run, send};

/// Where `ip netns exec` looks for a namespace's own `hosts` and `resolv.conf`.
pub(crate) const FILES: &str = "/etc/netns";

/// Removes an interface. Removing its peer's namespace would do that too, but only some time later.
pub(crate) fn remove_link(name: &str) {
    let _ = ip(&format!("link del {name}"));
}

/// Kills what runs in the namespace and removes it. Best effort: it may be gone.
pub(crate) fn remove_namespace(namespace: &str) {
    if let Ok(pids) = ip(&format!("netns pids {namespace}")) {
        // A thread of the test may be in there, too: see `Host::in_network`.
        let pids = pids.split_whitespace().filter_map(|pid| pid.parse().ok());
        for pid in pids.filter(|pid| *pid != std::process::id()) {
            let _ = send(pid, Signal::KILL);
        }
    }
    let _ = ip(&format!("netns del {namespace}"));
    let _ = fs::remove_dir_all(files_of(namespace));
}

pub(crate) fn files_of(namespace: &str) -> PathBuf {
    Path::new(FILES).join(namespace)
}

/// Runs `ip` with `arguments`, none of which holds a space.
pub(crate) fn ip(arguments: &str) -> Result<String> {
    run(
        Command::new("ip").args(arguments.split_whitespace()),
        "iproute2",
    )
}
