//! The datagrams between cleaners and aggregators. They follow docs/adr/0025: a released message
//! never changes, and a new one goes to the end of [`Message`].
//!
//! A cleaner polls, and an aggregator answers. An answer names its poll, so the cleaner knows the
//! answer's age without comparing clocks.

use std::net::IpAddr;
use std::time::Duration;

use bincode::config::Config;
use bincode::{Decode, Encode};
use bytes::Bytes;

use crate::rules::NodeState;

const VERSION: u8 = 1;
/// Fits QUIC's smallest packet. The three limits below keep every message within it.
pub(crate) const DATAGRAM_BYTES_MAX: usize = 1100;
/// A node with more addresses gets several orders with one ID.
pub(crate) const ADDRESSES_PER_ORDER: usize = 56;
pub(crate) const TALLIES_PER_POLL: usize = 24;
pub(crate) const PROBLEM_BYTES_MAX: usize = 250;

/// How long an order lasts. A kube-proxy that lost its API server with the node can route new
/// connections to the dead pods for about a minute.
pub(crate) const ORDER_LIFETIME: Duration = Duration::from_secs(120);
/// The most orders and addresses at once: all nodes, and all pods that Kubernetes supports.
pub(crate) const ORDERS_MAX: usize = 20_000;
pub(crate) const ADDRESSES_MAX: usize = 150_000;

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Message {
    Poll(Poll),
    Answer {
        /// [`Poll::sent_us`].
        sent_us: u64,
        /// `None` from a standby, and for a cleaner whose own node has just failed.
        page: Option<Page>,
    },
    /// Asks a cleaner to poll, because the orders have changed.
    Wake,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Poll {
    /// The time on the cleaner's clock.
    pub(crate) sent_us: u64,
    pub(crate) cursor: Cursor,
    pub(crate) status: Status,
    pub(crate) report: Report,
}

/// A position in one leader's sequence of orders.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Cursor {
    /// Identifies the aggregator's process.
    pub(crate) ledger: u64,
    pub(crate) revision: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Status {
    pub(crate) enforces: bool,
    /// Whether the cleaner finds the network namespace of any pod.
    pub(crate) sees_pods: bool,
    /// Why the cleaner cannot work.
    pub(crate) problem: Option<String>,
}

/// What was closed since the previous report. It is repeated until a leader acknowledges it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Report {
    pub(crate) number: u64,
    /// By the order's ID.
    pub(crate) tallies: Vec<(u64, Tally)>,
}

/// Numbers of connections. A socket and its conntrack entry count as one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Tally {
    pub(crate) closed: u32,
    pub(crate) observed: u32,
}

/// The orders that follow a cursor.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Page {
    /// [`Poll::cursor`].
    pub(crate) after: Cursor,
    pub(crate) next: Cursor,
    /// Whether no more follow. That confirms all earlier orders of this ledger.
    pub(crate) is_last: bool,
    /// [`Report::number`].
    pub(crate) acknowledged: u64,
    pub(crate) orders: Vec<Order>,
}

/// A node's state, and addresses of its pods. A state that is not dead withdraws the order.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Order {
    pub(crate) id: u64,
    pub(crate) state: NodeState,
    pub(crate) silent_ms: u32,
    pub(crate) expires_in_ms: u32,
    pub(crate) addresses: Vec<IpAddr>,
}

impl Tally {
    pub(crate) const fn add(&mut self, other: Self) {
        self.closed = self.closed.saturating_add(other.closed);
        self.observed = self.observed.saturating_add(other.observed);
    }
}

fn config() -> impl Config {
    // The limit counts decoded sizes, so a forged length cannot allocate more.
    bincode::config::standard().with_limit::<{ 16 * DATAGRAM_BYTES_MAX }>()
}

pub(crate) fn encode(message: &impl Encode) -> Bytes {
    // Encoding these types into a `Vec` cannot fail.
    let bytes = bincode::encode_to_vec((VERSION, message), config());
    bytes.unwrap_or_default().into()
}

/// Returns `None` for a malformed datagram, and for one of a later release.
pub(crate) fn decode(bytes: &[u8]) -> Option<Message> {
    match bincode::decode_from_slice(bytes, config()) {
        Ok(((VERSION, message), read @ ..=DATAGRAM_BYTES_MAX)) if read == bytes.len() => {
            Some(message)
        }
        _ => None,
    }
}
