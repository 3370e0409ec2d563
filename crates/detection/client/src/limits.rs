//! The limits that several modules share.

use std::time::Duration;

/// The maximum number of Nodes tracked, equal to the judge's limit. Further Nodes are counted but
/// not monitored.
pub const NODES_MAX: usize = swimlet_verdict::constants::NODES_MAX;
/// Concurrent Node patches: the rate of a real API server stops growing at 16 in flight
/// (305 patches/s with 1, 560 with 4, 660 with 16 and with 64).
pub const WRITES_AT_ONCE: usize = 16;
/// Concurrent Lease reads. As for patches, more do not raise a real API server's throughput.
pub const READS_AT_ONCE: usize = 16;
/// Nodes whose pods are marked concurrently, as in the in-tree controller.
pub const NODES_AT_ONCE: usize = 8;
/// Concurrent pod patches per Node. With 8 Nodes that is 16 requests, above which a real API
/// server's throughput does not grow.
pub const PODS_AT_ONCE: usize = 2;
/// Concurrent heartbeat requests by each route. That sustains the judge's 50 per second through pods
/// while a patch takes up to 160 ms.
pub const REQUESTS_AT_ONCE: usize = 8;
/// Concurrent requests for a failed control-plane node's endpoints. A Service takes three, so a
/// hundred Services take under a second while a request takes 20 ms.
pub(crate) const ENDPOINT_REQUESTS_AT_ONCE: usize = 8;
/// The longest Retry-After that is honoured. Otherwise a proxy that asks for a day would disable
/// swimlet for a day; the caller retries after this and may be delayed again.
pub const RETRY_AFTER_MAX: Duration = Duration::from_secs(120);
