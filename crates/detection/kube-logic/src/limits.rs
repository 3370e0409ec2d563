//! The client's limits and timeouts, which the simulator models too.

use std::time::Duration;

/// The maximum number of Nodes tracked, equal to the judge's limit. Further Nodes are counted but
/// not monitored.
pub const NODES_MAX: usize = swimlet_judge::NODES_MAX;
/// Concurrent Node patches: the rate of a real API server stops growing at 16 in flight
/// (305 patches/s with 1, 560 with 4, 660 with 16 and with 64).
pub const WRITES_AT_ONCE: usize = 16;
/// Concurrent Lease reads. As for patches, more do not raise a real API server's throughput.
pub const READS_AT_ONCE: usize = 16;
/// Nodes whose pods are marked concurrently, as in the in-tree controller.
pub const NODES_AT_ONCE: usize = 8;
/// Concurrent reads for one of those Nodes. A hundred namespaces take a second while a request takes 20 ms.
pub const NAMESPACES_AT_ONCE: usize = 4;
/// Concurrent pod patches, above which a real API server's throughput does not grow.
pub const POD_PATCHES_AT_ONCE: usize = 16;
/// How many of them one Node may await, so that it cannot fill all with patches that hang.
pub const PODS_AT_ONCE: usize = 8;
/// How many of them may wait for an admission webhook. Each holds one of the 24 seats of swimlet's priority level.
pub(crate) const SLOW_PATCHES_AT_ONCE: usize = 8;
/// The timeout of such a patch: the API server's own for a write.
pub(crate) const SLOW_PATCH_TIMEOUT: Duration = Duration::from_secs(34);
/// Concurrent heartbeat requests through pods. That sustains the judge's 50 per second
/// while a patch takes up to 160 ms.
pub const REQUESTS_AT_ONCE: usize = 8;
/// Concurrent requests for a failed control-plane node's endpoints. A Service takes three, so a
/// hundred Services take under a second while a request takes 20 ms.
pub const ENDPOINT_REQUESTS_AT_ONCE: usize = 8;
/// The longest Retry-After that is honoured. Otherwise a proxy that asks for a day would disable
/// swimlet for a day; the caller retries after this and may be delayed again.
pub const RETRY_AFTER_MAX: Duration = Duration::from_secs(120);
/// A request that is abandoned after this long without a response has hung. It is just below the
/// shortest request timeout.
pub const HUNG_AFTER: Duration = Duration::from_millis(2_500);
/// The time that a write, or the rest of a watch event, gets on a connection that may be dead.
pub const FINISH_WITHIN: Duration = Duration::from_secs(1);
/// The TCP connects of one handshake. With those of all handshakes, they miss the one live server of
/// three once in 17,000 times.
pub const TCP_RACE: Race = Race {
    attempts: 6,
    gap: Duration::from_millis(100),
    retries_failure: true,
};
/// The handshakes of one connection. They are few, because an overloaded server gets all of them.
pub const TLS_RACE: Race = Race {
    attempts: 4,
    gap: Duration::from_millis(400),
    retries_failure: false,
};
/// The time without a packet from the peer's kernel after which a connection fails. A busy API server
/// does not delay those packets.
pub const SILENT_AFTER: Duration = Duration::from_secs(5);

/// How attempts to connect are staggered. The first that succeeds wins, and none is given up before that.
#[derive(Clone, Copy, Debug)]
pub struct Race {
    /// The maximum number of attempts.
    pub attempts: u32,
    /// The time between the starts of two attempts.
    pub gap: Duration,
    /// Whether a failure starts the next attempt at once. Otherwise the race ends when none is left running.
    pub retries_failure: bool,
}

impl Race {
    /// Returns when each attempt starts while none has ended.
    pub fn starts(self) -> impl Iterator<Item = Duration> {
        (0..self.attempts).map(move |attempt| attempt * self.gap)
    }
}
/// The silence after which the Node cache is stale: the watch timeout plus 5 s to reopen it.
pub const STALE_AFTER: Duration = Duration::from_secs(35);
/// The first and the longest delay after a request that got no response. They are short,
/// because no node is marked until the Node watch is back.
pub const RECONNECT_DELAYS: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(2)];
/// The maximum number of pending Lease reads. Another one fails at once with [`LeaseRead::Failed`],
/// at no cost to the API server, and the judge retries a second later. The judge's own limit is no
/// larger, so this should not happen.
///
/// With many suspects the judge evaluates every 50 ms and fills the limit each time, so 64 allow 1,280
/// reads per second. If a third of 5,000 Nodes fail at once, their Leases are read in 1.3 s.
pub const LEASE_READS_MAX: usize = 64;
