//! Closes TCP connections to a dead node (docs/adr/0045). Nothing here calls the Kubernetes API.
//!
//! The leader enters an *order* for each dead node in its [`Ledger`], and [`serve`]s the ledger to
//! the cleaners. A cleaner keeps a copy of the orders. While it has one, it *sweeps*: it reads its
//! node's sockets and conntrack entries, and closes those that `rules::decide` selects.
//!
//! `rules`, `ledger`, `orders` and `wire` do no I/O.

#![cfg_attr(
    not(target_os = "linux"),
    allow(dead_code, reason = "the cleaner itself runs only on Linux")
)]

#[cfg(target_os = "linux")]
mod cilium;
#[cfg(target_os = "linux")]
mod cleaner;
#[cfg(target_os = "linux")]
mod data_plane;
#[cfg(all(target_os = "linux", feature = "test-hooks"))]
mod hooks;
#[cfg(target_os = "linux")]
mod kernel;
mod ledger;
mod links;
mod orders;
mod rules;
mod server;
#[cfg(target_os = "linux")]
mod sweep;
#[cfg(test)]
mod tests;
mod wire;

use swimlet_protocol::lock;

#[cfg(target_os = "linux")]
pub use cleaner::Cleaner;
#[cfg(all(target_os = "linux", feature = "test-hooks"))]
pub use hooks::{DataPlane, Sweeper, misses_service, test_kernel};
pub use ledger::{Failure, Ledger, Outage, SILENCE_MAX};
pub use rules::{NodeState, PortRange, Settings};
pub use server::serve;
pub use wire::ORDER_LIFETIME;

/// The prefix of the cleaners' trust domain. The host mesh refuses their certificates.
pub const GROUP: &str = "connection-cleaner";

/// Counts input or work that was dropped.
fn count_drops(reason: &'static str, count: usize) {
    let name = swimlet_process::catalogue::cleaner::DROPS;
    metrics::counter!(name, "reason" => reason).increment(count as u64);
}
