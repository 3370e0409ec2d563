//! Checks a history of failures and marks against three rules, from the ground truth alone.
//!
//! The simulator and the real test cluster both use it. It knows no constant, counter or verdict of
//! the judge. ADR 42 gives the reason for each exemption.
//!
//! | rule | says |
//! | --- | --- |
//! | [`Rule::NotLater`] | a node with an agent pod is marked once its kubelet has been unable to renew a Lease for [`MARKED_WITHIN`], or [`MARKED_WITHIN_OVERLAP`] if faults overlap |
//! | [`Rule::NotWrong`] | a node whose kubelet could have renewed a Lease is not marked |
//! | [`Rule::NotHasty`] | a host that still answers is not marked within [`GRACE`] of the last possible renewal |
//!
//! Call [`Checker::observe`] about once a second and just before each [`Checker::mark`].

mod checker;
mod report;
mod truth;

#[cfg(test)]
mod tests;

use std::time::Duration;

pub use checker::Checker;
pub use report::{Bounds, Count, Exemption, Failure, Rule, Tally, Violation};
pub use truth::{Cluster, Held, Node, NodeRequests};

/// How long a single fault may go unmarked: a kubelet caches a denial for 30 s, then [`GRACE`] follows.
pub const MARKED_WITHIN: Duration = Duration::from_secs(85);
/// How long a failure may go unmarked if another fault is in effect during it, or was in the minute
/// before it. See [`Checker::fault_in_effect`].
pub const MARKED_WITHIN_OVERLAP: Duration = Duration::from_secs(120);
/// Kubernetes' default `--node-monitor-grace-period`.
pub const GRACE: Duration = Duration::from_secs(50);
/// The time that a working kubelet needs to be sure of one renewal: 10 s, and 4% of jitter.
pub const RENEWAL: Duration = Duration::from_millis(10_400);
