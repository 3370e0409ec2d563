//! Fault injection for the demo, tests and benchmarks. It works at the socket, because network
//! namespaces need root and relays would change the members' addresses.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::Transport;
use crate::code;
use crate::outage::Outage;

impl Transport {
    /// Simulates a crash for demos and tests: the sockets stay open, and all packets in both
    /// directions are dropped. A closed socket would send an error, and a closed link would notify
    /// the peer.
    pub fn fall_silent(&self) {
        self.outages()
            .for_each(|outage| outage.set_dropping(true, true));
    }

    /// Like [`fall_silent`](Self::fall_silent), but permanent. The links close without notifying
    /// the peers, and only the sockets remain until [`shutdown`](Self::shutdown).
    pub fn die(&self) {
        self.fall_silent();
        self.shared.close_all(code::STOPPING);
    }

    /// Drops all incoming packets but keeps sending, so this member considers all others dead. For
    /// tests and measurements.
    pub fn fall_deaf(&self) {
        self.outages()
            .for_each(|outage| outage.set_dropping(true, false));
    }

    /// Delays all packets in both directions while timers keep running, like a process blocked on
    /// I/O (Lifeguard, arXiv 1707.00788 §V). For tests and measurements.
    pub fn hold(&self) {
        self.outages().for_each(|outage| outage.start_delaying());
    }

    /// Ends [`fall_silent`](Self::fall_silent), [`fall_deaf`](Self::fall_deaf) and
    /// [`hold`](Self::hold), and releases the delayed packets.
    pub fn wake_up(&self) {
        self.outages()
            .for_each(|outage| outage.set_dropping(false, false));
        self.outages().for_each(|outage| outage.release());
    }

    /// Simulates a partition by dropping all packets to and from these hosts until the next call;
    /// an empty list heals it. For demos and tests.
    pub fn part_from(&self, hosts: impl IntoIterator<Item = IpAddr>) {
        let hosts: BTreeSet<_> = hosts.into_iter().collect();
        self.outages()
            .for_each(|outage| outage.set_blocked(hosts.clone()));
    }

    /// Whether [`part_from`](Self::part_from) drops packets to `host`. Connections outside the mesh
    /// have their own sockets, and use this to apply the same partition.
    #[must_use]
    pub fn is_parted_from(&self, host: IpAddr) -> bool {
        self.outages().any(|outage| outage.is_blocked(host))
    }

    fn outages(&self) -> impl Iterator<Item = &Outage> {
        self.shared.endpoints.iter().map(|bound| &*bound.outage)
    }
}
