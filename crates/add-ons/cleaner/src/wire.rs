//! The datagrams between cleaners and aggregators. They follow docs/adr/0025: a released message
//! never changes, and a new one goes to the end of [`Message`].
//!
//! A cleaner polls, and an aggregator answers. An answer names its poll, so the cleaner knows the
//! answer's age without comparing clocks.
//!
//! The first release's orders have no ports, so its cleaners would close every connection to a
//! host's address. An aggregator therefore answers each poll in the poll's own [`Format`].

use std::net::IpAddr;
use std::time::Duration;

use bincode::config::Config;
use bincode::{Decode, Encode};
use bytes::Bytes;

use crate::rules::{Instruction, NodeState};

const VERSION: u8 = 1;
/// Fits QUIC's smallest packet. The four limits below keep every message within it.
pub(crate) const DATAGRAM_BYTES_MAX: usize = 1100;
/// A node with more addresses gets several orders with one ID.
pub(crate) const ADDRESSES_PER_ORDER: usize = 56;
/// The most addresses and ports of a host. They fit into one order.
pub(crate) const HOST_ADDRESSES_MAX: usize = 4;
pub(crate) const HOST_PORTS_MAX: usize = 256;
pub(crate) const TALLIES_PER_POLL: usize = 24;
pub(crate) const PROBLEM_BYTES_MAX: usize = 250;

/// How long an order lasts. A kube-proxy that lost its API server with the node can route new
/// connections to the dead pods for about a minute.
pub const ORDER_LIFETIME: Duration = Duration::from_secs(120);
/// The most orders and addresses at once: all nodes, and all pods that Kubernetes supports. Each
/// port of a host's address counts as an address.
pub(crate) const ORDERS_MAX: usize = 20_000;
pub(crate) const ADDRESSES_MAX: usize = 150_000;

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Message {
    PollV1(Poll),
    AnswerV1(Answer<OrderV1>),
    /// Asks a cleaner to poll, because the orders have changed.
    Wake,
    Poll(Poll),
    Answer(Answer<Order>),
}

/// Which pair of messages a poll and its answer use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// Only the pods of Nodes that are Unknown.
    V1,
    Current,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Answer<O> {
    /// [`Poll::sent_us`].
    pub(crate) sent_us: u64,
    /// `None` from a standby, and for a cleaner whose own node has just failed.
    pub(crate) page: Option<Page<O>>,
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
    /// Identifies the aggregator's process and the [`Format`].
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

/// Numbers of sockets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Tally {
    pub(crate) closed: u32,
    pub(crate) observed: u32,
}

/// The orders that follow a cursor.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Page<O> {
    /// [`Poll::cursor`].
    pub(crate) after: Cursor,
    pub(crate) next: Cursor,
    /// Whether no more follow. That confirms all earlier orders of this ledger.
    pub(crate) is_last: bool,
    /// [`Report::number`].
    pub(crate) acknowledged: u64,
    pub(crate) orders: Vec<O>,
}

/// What to do with the connections to some of a node's addresses.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Order {
    pub(crate) id: u64,
    pub(crate) instruction: Instruction,
    pub(crate) silent_ms: u32,
    pub(crate) expires_in_ms: u32,
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) ports: Ports,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Ports {
    /// The addresses belong to pods.
    All,
    /// The addresses belong to the host.
    Only(Vec<u16>),
}

/// A node's state, and addresses of its pods. A state that is not dead withdraws the order.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct OrderV1 {
    pub(crate) id: u64,
    pub(crate) state: NodeState,
    pub(crate) silent_ms: u32,
    pub(crate) expires_in_ms: u32,
    pub(crate) addresses: Vec<IpAddr>,
}

impl<O> Answer<O> {
    /// Converts the orders, and leaves out those for which `convert` returns `None`.
    pub(crate) fn filter_map<P>(self, convert: impl FnMut(O) -> Option<P>) -> Answer<P> {
        let page = self.page.map(|page| Page {
            after: page.after,
            next: page.next,
            is_last: page.is_last,
            acknowledged: page.acknowledged,
            orders: page.orders.into_iter().filter_map(convert).collect(),
        });
        Answer {
            sent_us: self.sent_us,
            page,
        }
    }
}

impl Order {
    /// Returns `None` for an order with ports, which that format cannot express.
    pub(crate) fn into_v1(self) -> Option<OrderV1> {
        let is_dead = self.instruction != Instruction::Withdraw;
        (self.ports == Ports::All).then_some(OrderV1 {
            id: self.id,
            state: NodeState {
                is_unknown: is_dead,
                is_unreachable: is_dead,
                is_suppressed: false,
                is_enforced: self.instruction == Instruction::Close,
            },
            silent_ms: self.silent_ms,
            expires_in_ms: self.expires_in_ms,
            addresses: self.addresses,
        })
    }
}

impl From<OrderV1> for Order {
    fn from(order: OrderV1) -> Self {
        Self {
            id: order.id,
            instruction: match (order.state.is_dead(), order.state.is_enforced) {
                (false, _) => Instruction::Withdraw,
                (true, false) => Instruction::Count,
                (true, true) => Instruction::Close,
            },
            silent_ms: order.silent_ms,
            expires_in_ms: order.expires_in_ms,
            addresses: order.addresses,
            ports: Ports::All,
        }
    }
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
