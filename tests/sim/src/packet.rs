//! The simulated QUIC packets. They move by value and are never encoded.

use std::net::SocketAddr;

use swimlet_protocol::{Frame, SyncPart, SyncRequest};

/// Connections kept per peer: both sides may have dialled at once.
const CONNECTIONS_MAX: usize = 2;

/// A packet from one member's socket to another's.
#[derive(Clone, Debug)]
pub(crate) enum Packet {
    /// A datagram on an established connection.
    Frame { connection: u64, frame: Frame },
    /// The client's first packet.
    Initial {
        connection: u64,
        dial: u64,
        source: SocketAddr,
        /// Whether it answers a [`Packet::Retry`].
        validated: bool,
    },
    /// The server is busy and asks the client to validate its address.
    Retry { connection: u64, dial: u64 },
    /// The server's handshake flight, which establishes the connection for the client.
    Accept { connection: u64, dial: u64 },
    /// The client's last handshake packet, which establishes the connection for the server.
    Finished { connection: u64 },
    /// The sender closed these connections.
    Close { connections: Connections },
    /// A stateless reset: the sender does not know the connection.
    Reset { connection: u64 },
    /// A sync request on a new stream.
    SyncRequest {
        connection: u64,
        stream: u64,
        request: Box<SyncRequest>,
    },
    /// The response to a sync request.
    SyncResponse { stream: u64, parts: Vec<SyncPart> },
}

/// The connection IDs of one link, oldest first. 0 marks a free slot, and free slots come first.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Connections([u64; CONNECTIONS_MAX]);

impl Connections {
    pub(crate) fn of(connection: u64) -> Self {
        let mut one = Self::default();
        one.add(connection);
        one
    }

    pub(crate) fn contains(&self, connection: u64) -> bool {
        self.0.contains(&connection)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.newest() == 0
    }

    /// The connection used for sending; 0 if there is none.
    pub(crate) fn newest(&self) -> u64 {
        self.0[CONNECTIONS_MAX - 1]
    }

    /// Adds a connection, replacing the oldest one if no slot is free.
    pub(crate) fn add(&mut self, connection: u64) {
        self.0.rotate_left(1);
        self.0[CONNECTIONS_MAX - 1] = connection;
    }

    pub(crate) fn remove(&mut self, others: Self) {
        let mut left = Self::default();
        for connection in self.0 {
            if connection != 0 && !others.contains(connection) {
                left.add(connection);
            }
        }
        *self = left;
    }
}
