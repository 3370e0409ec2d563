//! The limits that several modules share.

/// The maximum number of Nodes tracked, equal to the judge's limit. Further Nodes are counted but
/// not monitored.
pub const NODES_MAX: usize = swimlet_verdict::constants::NODES_MAX;
/// Concurrent Node patches: the rate of a real API server stops growing at 16 in flight
/// (305 patches/s with 1, 560 with 4, 660 with 16 and with 64).
pub const WRITES_AT_ONCE: usize = 16;
/// Reads that are under way at a time, as many as patches: a real API server does not do more in
/// the same time for more in flight.
pub const READS_AT_ONCE: usize = 16;
/// Nodes whose pods are marked at a time: as many as the in-tree controller takes.
pub const NODES_AT_ONCE: usize = 8;
/// Pods of one Node that are marked at a time. With 8 Nodes that makes 16 requests under way,
/// beyond which the rate of a real API server does not grow.
pub const PODS_AT_ONCE: usize = 2;
/// The maximum number of concurrent patches. It sustains the judge's 50 requests per second while a
/// patch takes up to 160 ms.
pub const REQUESTS_AT_ONCE: usize = 8;
