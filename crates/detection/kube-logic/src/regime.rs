//! Detects the cluster's heartbeat configuration (its regime) from how often kubelets renew their
//! Leases and report their status, and from when the in-tree controller marks a node.
//!
//! | file | responsibility |
//! | --- | --- |
//! | `observer` | the state machine: observations so far, and the next Lease to sample |
//! | `kubelet` | the heartbeat history of one kubelet |
//! | `report` | the detected regime and its evidence |
//! | `signs` | whether anything says that Kubernetes is slow, so that the proof checks must run |
//! | `controller` | what the controller managers' flags say |
//! | `gauge` | what their metrics say |
//!
//! Leases are sampled one at a time: [`LOOKS_BURST`] after a start, and then one per
//! [`LOOK_INTERVAL`]. Three aggregators together make 0.15 reads per second, whatever the cluster's
//! size. Each also lists the controller managers' pods from the API server's cache every 15 s.

mod controller;
mod gauge;
mod kubelet;
mod observer;
mod report;
mod signs;

use std::time::Duration;

pub use self::controller::{Controller, Detection, Source};
pub use self::gauge::Read;
pub use self::kubelet::Look;
pub use self::observer::{Action, Observer};
pub use self::report::{RegimeReport, tolerates};
pub use self::signs::SourceReport;

/// The interval between Lease samples once the initial burst is spent.
pub(crate) const LOOK_INTERVAL: Duration = Duration::from_secs(20);
/// The size of the initial burst of Lease reads: a sample of 16 kubelets, each read twice.
pub(crate) const LOOKS_BURST: u32 = 32;
/// Kubelets that may await their second sample at once: half of the burst, so that the other half
/// is left for them.
const FOLLOW_UPS_MAX: usize = 16;
/// How long a sample is valid. That allows 180 samples, and a rollout of new settings shows in half
/// of this time.
const SAMPLE_TTL: Duration = Duration::from_secs(3600);
/// The minimum interval before a healthy kubelet is sampled again.
const RESAMPLE_AFTER: Duration = Duration::from_secs(600);
/// The same for a node that flapped, so that a fix is noticed soon.
const RESAMPLE_FLAPPED_AFTER: Duration = Duration::from_secs(120);
/// The interval between samples of some healthy node while its Lease is the default. With the two later
/// samples that confirm it, a Lease that is no longer renewed is noticed within three minutes.
const SPOT_CHECK_EVERY: Duration = Duration::from_secs(50);
/// How long flags count as current after they were read.
const FLAGS_FRESH_FOR: Duration = Duration::from_secs(60);
/// The delay before a missing Lease is checked again. By then a new kubelet has created any Lease
/// of up to 240 s.
const RECHECK_ABSENT_AFTER: Duration = Duration::from_secs(60);
/// The samples needed to detect a regime, unless there are fewer kubelets.
const SAMPLES_MIN: usize = 8;
/// The delay between the first Node and the first sample. It lets a large list finish, so that the
/// sample is not biased toward the first names.
const INITIAL_DELAY: Duration = Duration::from_secs(1);
/// The longest time between two polls.
const TICK: Duration = Duration::from_secs(5);

/// The default `nodeStatusReportFrequency`, if `nodeStatusUpdateFrequency` is not set either.
const REPORT_FREQUENCY: Duration = Duration::from_secs(300);
/// A kubelet's default status reports are at most 460 s apart, so after this time one is overdue.
pub const REPORT_OVERDUE_AFTER: Duration = Duration::from_secs(480);
/// A heartbeat request is overdue after this time. By then swimlet has marked a node whose checks
/// fail.
pub const ECHO_OVERDUE_AFTER: Duration = Duration::from_secs(60);
/// [`RegimeReport::because`] has these words only if the grace period comes from flags that were read
/// within the last minute.
pub const FLAGS_ARE_CURRENT: &str = "The flags were read";
/// Status reports at most this far apart are more frequent than the default. This includes a frequency
/// of 1m, whose reports wait about 10 s more for the next status update.
const FREQUENT_REPORTS: Duration = Duration::from_secs(75);
/// This many frequent reports in a row count as heartbeats.
const FREQUENT_REPORTS_MIN: u8 = 3;
/// Frequent reports indicate a setting only if they last for a whole default period. A kubelet also
/// reports when it starts and when its status changes, but such bursts end. Nothing else tells them
/// apart: a restart may change only the heartbeat time, a script restarts at regular intervals, and
/// a kubelet shifts its next periodic report by up to half a period after every change.
const FREQUENT_REPORTS_LAST: Duration = REPORT_FREQUENCY;

/// The shortest default `--node-monitor-grace-period` among the supported releases.
pub const GRACE_DEFAULT_MIN: Duration = Duration::from_secs(40);
/// If the in-tree controller marks a node within this time of its last heartbeat, it has the
/// default grace period: 50 s, plus its 5 s monitor period and the time of a pass.
const GRACE_DEFAULT_MAX: Duration = Duration::from_secs(65);
/// The longest heartbeat gap must stay below this percentage of the grace period. The tightest
/// recommended setting is 460 s between status reports with a grace period of 10 min.
const GRACE_PERCENT: u32 = 80;
/// A live kubelet reverts an Unknown at its next status sync, within about 10 s (8.9 s measured).
/// This allows for one failed sync.
const REVERTED_WITHIN: Duration = Duration::from_secs(25);
/// This many flaps of live nodes with slow Leases count as a misconfiguration.
const FLAPS_MIN: usize = 2;
/// For this long after a changed flag is read, a flap may still be the work of the previous
/// controller manager: 30 s for it to stop, and [`REVERTED_WITHIN`].
const FLAG_SETTLES_WITHIN: Duration = Duration::from_secs(55);
/// How long a flap counts. Kubelets with 400 s Leases flapped once per 100 s under a default
/// controller manager.
const FLAPS_WITHIN: Duration = Duration::from_secs(900);
/// After this time without a flap, the misconfiguration counts as fixed. Its alert then ends within five minutes.
const FLAPS_END_AFTER: Duration = Duration::from_secs(240);
/// The maximum number of stored flaps. The oldest is dropped first.
const FLAPS_KEPT: usize = 64;

/// Returns whether a heartbeat gap is safely below the grace period.
fn is_below(gap: Duration, grace: Duration) -> bool {
    gap <= grace / 100 * GRACE_PERCENT
}

#[cfg(test)]
mod tests;
