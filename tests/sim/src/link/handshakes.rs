//! The server's side of handshakes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use swimlet_protocol::Moment;

/// The most incoming handshakes at once, as in the transport. Further ones get no answer.
const HANDSHAKES_MAX: usize = 64;
/// From this many incoming handshakes on, a client must validate its address, as in the transport.
const RETRY_FROM: usize = 16;
/// A handshake that waits longer for the CPU is ignored, as in the transport: its dial would time out.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_millis(250);
const TIMEOUT: Duration = Duration::from_secs(5);
/// The server's CPU time for a handshake: half of what was measured for both sides.
const CPU_TIME: Duration = Duration::from_micros(400);

/// The incoming handshakes of one endpoint.
#[derive(Default)]
pub(super) struct Handshakes {
    /// The client's address and the start of each, by connection.
    pending: BTreeMap<u64, (SocketAddr, Moment)>,
    /// When the CPU has finished the handshakes so far.
    busy_until: Moment,
}

/// The server's response to a client's first packet.
pub(super) enum Admission {
    Ignore,
    Retry,
    AcceptAfter(Duration),
}

impl Handshakes {
    pub(super) fn contains(&self, connection: u64) -> bool {
        self.pending.contains_key(&connection)
    }

    pub(super) fn admit(
        &mut self,
        now: Moment,
        connection: u64,
        source: SocketAddr,
        validated: bool,
    ) -> Admission {
        if self.pending.len() >= RETRY_FROM {
            self.expire(now);
        }
        if self.pending.len() >= HANDSHAKES_MAX {
            return Admission::Ignore;
        }
        if self.pending.len() >= RETRY_FROM && !validated {
            return Admission::Retry;
        }
        self.insert(now, connection, source);
        self.busy_until = self.busy_until.max(now) + CPU_TIME;
        Admission::AcceptAfter(self.busy_until.since(now))
    }

    /// Adds a handshake regardless of limits and CPU time.
    pub(super) fn insert(&mut self, now: Moment, connection: u64, source: SocketAddr) {
        self.pending.insert(connection, (source, now));
    }

    /// Ends a handshake. Returns the client's address unless it is unknown or has timed out.
    pub(super) fn complete(&mut self, now: Moment, connection: u64) -> Option<SocketAddr> {
        let (source, began) = self.pending.remove(&connection)?;
        (now.since(began) < TIMEOUT).then_some(source)
    }

    pub(super) fn abandon(&mut self, connection: u64) {
        self.pending.remove(&connection);
    }

    pub(super) fn expire(&mut self, now: Moment) {
        self.pending
            .retain(|_, (_, began)| now.since(*began) < TIMEOUT);
    }
}
