//! The units and limits that all `/v1` responses share.

use std::time::Duration;

/// The most names in one list. A count covers the rest.
pub(super) const NAMES_MAX: usize = 20;

/// Whole milliseconds.
pub(super) fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
