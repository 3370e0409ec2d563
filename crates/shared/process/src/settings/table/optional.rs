//! The settings of the optional DaemonSets, which share some with the mesh members.

use super::{For, SETTINGS, Setting};

/// The settings that a network probe shares with an agent.
const SHARED_WITH_PROBE: [&str; 9] = [
    "cluster-id",
    "name",
    "seeds",
    "state-dir",
    "ca-file",
    "log-format",
    "log-level",
    "pod-network-port",
    "token-file",
];

/// The settings that only a network probe has.
const PROBE_ONLY: &[Setting] = &[
    Setting {
        key: "pod-ip",
        role: For::Agent,
        value: "IP",
        default: None,
        help: "Address of the probe's pod [required]",
    },
    Setting {
        key: "host-ips",
        role: For::Agent,
        value: "IP,…",
        default: Some(""),
        help: "Addresses of the probe's node, whose agent relays its reports if the pod network is down",
    },
];

/// The settings that a connection cleaner shares with an agent or an aggregator.
const SHARED_WITH_CLEANER: [&str; 10] = [
    "cluster-id",
    "name",
    "seeds",
    "seeds-file",
    "state-dir",
    "ca-file",
    "log-format",
    "log-level",
    "cleaner-port",
    "token-file",
];

/// The settings that only a connection cleaner has.
const CLEANER_ONLY: &[Setting] = &[
    Setting {
        key: "cleaner-mode",
        role: For::Agent,
        value: "MODE",
        default: Some("observe"),
        help: "observe: only count the connections that would be closed; enforce: close them",
    },
    Setting {
        key: "spared-ports",
        role: For::Agent,
        value: "PORT,…",
        default: Some("445,988,2049,3260,3300,4420,6789,6800-7568,8420,10809"),
        help: "Server ports and port ranges whose connections are never closed; by default those of storage protocols",
    },
    Setting {
        key: "netns-dir",
        role: For::Agent,
        value: "DIR",
        default: Some("/run/netns"),
        help: "Directory in which the container runtime mounts the pods' network namespaces",
    },
    Setting {
        key: "host-ips",
        role: For::Agent,
        value: "IP,…",
        default: Some(""),
        help: "Addresses of the cleaner's node; it listens only on the first, and uses its IP family, or else all IPv4 addresses",
    },
    Setting {
        key: "admin-port",
        role: For::Agent,
        value: "PORT",
        default: Some("10277"),
        help: "TCP port for /livez, /readyz and /metrics",
    },
];

/// Returns the settings of a network probe.
pub(in crate::settings) fn of_probe() -> Vec<&'static Setting> {
    of_members(&SHARED_WITH_PROBE).chain(PROBE_ONLY).collect()
}

/// Returns the settings of a connection cleaner.
pub(in crate::settings) fn of_cleaner() -> Vec<&'static Setting> {
    of_members(&SHARED_WITH_CLEANER)
        .chain(CLEANER_ONLY)
        .collect()
}

fn of_members(keys: &[&str]) -> impl Iterator<Item = &'static Setting> {
    let is_members = |it: &&Setting| it.is_for(For::Agent) || it.is_for(For::Aggregator);
    let settings = SETTINGS.iter().filter(is_members);
    settings.filter(|it| keys.contains(&it.key))
}
