//! The fence devices against mocks on loopback, and against scripts that act as fence agents.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

#[cfg(unix)]
mod agent;
mod http;
mod proxmox;
mod redfish;
mod server;

use std::collections::BTreeMap;

const PASSWORD: &str = "correct-horse";

fn map(entries: &[(&str, &str)]) -> BTreeMap<String, String> {
    let entries = entries.iter();
    entries
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
        .collect()
}
