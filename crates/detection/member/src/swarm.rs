//! Hooks for benchmarks that run thousands of members in one process.

use std::sync::Arc;

use swimlet_mesh::Commons;
use swimlet_telemetry::{Clock, Tempo};
use swimlet_transport::Config as TransportConfig;
use tokio::sync::Semaphore;

use crate::round_trips::RoundTrips;

/// What the members of one process share.
#[derive(Clone)]
pub struct Shared {
    /// Interned names and member records.
    pub names: Commons,
    /// The round-trip times of all their probes.
    pub round_trips: Arc<RoundTrips>,
    /// File descriptors for kubelet port checks. Without a limit, the checks of a failed zone would
    /// leave the aggregators none for their writes.
    pub check_places: Arc<Semaphore>,
    /// How much their clocks are slowed.
    pub tempo: &'static Tempo,
}

/// Stretches the timeouts to match a slowed clock.
pub(crate) fn slowed(config: TransportConfig, clock: Clock) -> TransportConfig {
    TransportConfig {
        handshake_timeout: clock.takes(config.handshake_timeout),
        dial_attempt_timeout: clock.takes(config.dial_attempt_timeout),
        sync_timeout: clock.takes(config.sync_timeout),
        // A link keeps this value for its whole life.
        idle_timeout: clock.may_take(config.idle_timeout),
        ..config
    }
}
