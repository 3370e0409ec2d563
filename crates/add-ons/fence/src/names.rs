//! Defines the names that the fencer writes to the cluster and that other commands read.

/// The fencers' Lease.
pub const LEASE: &str = "swimlet-fencer";
/// The key of the taint that releases a node's volumes.
pub const TAINT_KEY: &str = "node.kubernetes.io/out-of-service";
/// The value that distinguishes the fencer's taint from one that an operator has set.
pub const TAINT_VALUE: &str = "swimlet";
/// The effect of the fencer's taint.
pub const TAINT_EFFECT: &str = "NoSchedule";

/// Whether a taint is the fencer's, and not an operator's or another controller's.
#[must_use]
pub fn is_fencer_taint(key: &str, value: Option<&str>, effect: &str) -> bool {
    (key, value, effect) == (TAINT_KEY, Some(TAINT_VALUE), TAINT_EFFECT)
}
