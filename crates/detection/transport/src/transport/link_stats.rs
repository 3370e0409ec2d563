//! Per-link QUIC statistics.

use std::time::Duration;

use swimlet_protocol::Identity;

use super::Transport;

/// The counters of one connection since it was opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkStats {
    /// The member at the other end.
    pub peer: Identity,
    /// Identifies the connection. No other connection of this transport has the same number.
    pub connection: u64,
    /// QUIC packets sent.
    pub sent: u64,
    /// Packets declared lost, which happens only when a later packet is acknowledged.
    pub lost: u64,
    /// UDP datagrams received.
    pub received: u64,
    /// The smoothed round-trip time.
    pub rtt: Duration,
}

impl Transport {
    /// Returns the counters of every open link. This sends nothing.
    #[must_use]
    pub fn link_stats(&self) -> Vec<LinkStats> {
        // Copy the links, so that the pool's lock is not held while each connection is locked.
        let links = self.shared.pool().links();
        let stats = links.into_iter().map(|(peer, link)| {
            let stats = link.connection.stats();
            LinkStats {
                peer,
                connection: link.id.0,
                sent: stats.path.sent_packets,
                lost: stats.path.lost_packets,
                received: stats.udp_rx.datagrams,
                rtt: stats.path.rtt,
            }
        });
        stats.collect()
    }
}
