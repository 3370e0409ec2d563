//! The units and limits that all `/v1` responses share.

use std::time::Duration;

use jiff::Timestamp;

/// The most names in one list. A count covers the rest.
pub(super) const NAMES_MAX: usize = 20;

/// Whole milliseconds.
pub(super) fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Converts Unix time in milliseconds.
pub(super) fn unix(ms: u64) -> Timestamp {
    Timestamp::from_millisecond(ms.try_into().unwrap_or(i64::MAX)).unwrap_or(Timestamp::MAX)
}
