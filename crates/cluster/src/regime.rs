//! Which regime the cluster is in, by what can be observed: how often kubelets renew their
//! Leases and report their status, and when the in-tree controller gives a node up.
//!
//! | file | holds |
//! | --- | --- |
//! | `observer` | the pure core: what was seen, and which Lease to read next |
//! | `kubelet` | what is remembered of one kubelet |
//! | `report` | the conclusion, with its evidence |
//! | `controller` | what a controller manager's command line says |
//! | `gauge` | what a controller manager's metrics say |
//! | `task` | the reads |
//!
//! Leases are read one at a time, [`LOOKS_BURST`] after a start and then one in
//! [`LOOK_INTERVAL`]: three aggregators together cost the API server 0.15 reads a second, at any
//! size of the cluster.

mod controller;
mod gauge;
mod kubelet;
mod observer;
mod report;
mod task;

use std::time::Duration;

pub use self::controller::{Controller, Source};
pub use self::kubelet::{IN_TREE_REASON, Look};
pub use self::observer::{Action, Observer};
pub use self::report::{
    InTree, LeaseShare, Next, RegimeReport, Rule, StatusReports, UnsafeLeases, Writes,
};
pub(crate) use self::task::task;

/// The interval between Lease samples once the initial burst is spent.
pub const LOOK_INTERVAL: Duration = Duration::from_secs(20);
/// The size of the initial burst of Lease reads: a sample of 16 kubelets, each read twice.
pub const LOOKS_BURST: u32 = 32;
/// Kubelets that wait for their second look at a time: half of the burst, so that it is there
/// for them.
const SECOND_LOOKS_MAX: usize = 16;
/// How long a look counts. 180 kubelets are looked at meanwhile, and a roll-out of other
/// settings shows in half of that time.
const LOOK_KEPT: Duration = Duration::from_secs(3600);
/// A kubelet is not looked at again sooner, unless something is the matter with it.
const LOOK_AGAIN: Duration = Duration::from_secs(600);
/// The same for one whose node flapped: whether it was mended is worth a look.
const LOOK_AGAIN_FLAPPED: Duration = Duration::from_secs(120);
/// When a kubelet without a Lease is looked at for the second time: the default Lease is there by
/// then, and one of 240 s.
const ABSENT_AGAIN: Duration = Duration::from_secs(60);
/// Looks that a conclusion needs, where there are that many kubelets.
const LOOKS_MIN: usize = 8;
/// Time between the first Node and the first look: a list of thousands arrives meanwhile, so
/// the sample is not one of the first names.
const SETTLE: Duration = Duration::from_secs(1);
/// How often there is anything to do without news.
const TICK: Duration = Duration::from_secs(5);

/// `nodeStatusReportFrequency` unless it, or `nodeStatusUpdateFrequency`, is set.
const REPORT_FREQUENCY: Duration = Duration::from_secs(300);
/// Reports that follow each other within this time are not the default's.
const EAGER_REPORTS: Duration = Duration::from_secs(60);
/// So many of them in a row are a setting, and no change of the node.
const EAGER_REPORTS_MIN: u8 = 3;

/// The shortest default of `--node-monitor-grace-period` among the releases that we run on.
const GRACE_LEAST: Duration = Duration::from_secs(40);
/// Where the in-tree controller gives a node up within this time of its last heartbeat, it
/// has its default grace period (50 s, 5 s between two looks, the time of a pass).
const GRACE_DEFAULT_MOST: Duration = Duration::from_secs(65);
/// The longest pause between two heartbeats must stay below this share of the grace period, in
/// percent: 460 s of a status report under 10 min are the closest that is recommended.
const GRACE_SHARE: u32 = 80;
/// A live kubelet takes an Unknown back within about 10 s (8.9 s seen): its next look at
/// its own Node, twice if the first one fails.
const TAKEN_BACK_WITHIN: Duration = Duration::from_secs(25);
/// Flaps of live nodes with slow Leases that are no chance.
const FLAPS_MIN: usize = 2;
/// Flaps are remembered this long. Kubelets with Leases of 400 s under a default controller
/// manager flapped once in 100 s.
const FLAPS_WITHIN: Duration = Duration::from_secs(900);
/// Flaps remembered; the oldest goes first.
const FLAPS_KEPT: usize = 64;

#[cfg(test)]
mod tests;
