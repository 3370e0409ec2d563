//! An aggregator's orders, and what its cleaners report.
//!
//! Each change of an order gives it new revisions, one for each datagram's worth of addresses. A
//! cleaner fetches the revisions after its cursor, so it receives each change once.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use swimlet_api::v1::connections as v1;
use swimlet_protocol::{MemberKey, Moment, NodeName};

use crate::count_drops;
use crate::rules::{Instruction, NodeState, is_pod_address};
use crate::wire::{
    self, ADDRESSES_PER_ORDER, Answer, Cursor, DATAGRAM_BYTES_MAX, Format, HOST_ADDRESSES_MAX,
    HOST_PORTS_MAX, Message, ORDER_LIFETIME, ORDERS_MAX, Order, Page, Poll, Ports, Status, Tally,
};

/// No order starts after this much silence. TCP has given up by then, and the addresses may have
/// been in use elsewhere for a long time.
pub const SILENCE_MAX: Duration = Duration::from_mins(20);
/// How long `explain` shows what an order has closed.
const KEPT_FOR: Duration = Duration::from_hours(24);
/// A node that has just returned gets no orders for this long. Its connections to its own pods, and
/// to nodes that were cut off with it, never broke. The leader notices each return within 10 s.
const EXCLUDED_FOR: Duration = Duration::from_secs(15);
/// The most that an answer takes without its orders.
const HEADER_BYTES: usize = 64;
/// How much longer an order is in [`Format::V1`], at most.
const V1_EXTRA_BYTES: usize = 2;

/// A node whose Ready condition is Unknown.
#[derive(Clone, Debug)]
pub struct Failure {
    /// Identifies the Node and this Unknown. Every aggregator must derive the same ID.
    pub id: u64,
    /// The Node's name.
    pub node: NodeName,
    /// The leader's view of it.
    pub state: NodeState,
    /// For how long its host has been silent.
    pub silent_for: Duration,
    /// The addresses of its pods.
    pub addresses: Arc<[IpAddr]>,
}

/// A [`Failure`], and what only cleaners that understand ports are told about it.
#[derive(Clone, Debug)]
pub struct Outage {
    /// The node and its pods. One ID must always come with the same addresses and ports.
    pub failure: Failure,
    /// Only the node's pods are marked so far. That takes the place of `Ready=Unknown`.
    pub is_pods_only: bool,
    /// The host's own addresses. The first four count.
    pub host_addresses: Arc<[IpAddr]>,
    /// The ports on which connections to those addresses are closed. The first 256 count.
    pub host_ports: Arc<[u16]>,
}

/// The orders of one aggregator process. It has at most 20,000.
#[derive(Debug)]
pub struct Ledger {
    head: Cursor,
    /// Cleaners get orders only before this time.
    valid_until: Moment,
    entries: BTreeMap<u64, Entry>,
    /// The order that each current revision belongs to.
    revisions: BTreeMap<u64, u64>,
    /// One for each link, and the transport limits those.
    cleaners: HashMap<MemberKey, Peer>,
    /// When each recently failed node was last among the failures.
    excluded: HashMap<NodeName, Moment>,
}

#[derive(Debug)]
struct Entry {
    /// As it was at `issued`.
    outage: Outage,
    issued: Moment,
    phase: Phase,
    /// One for each part that cleaners can fetch.
    revisions: Range<u64>,
    tally: Tally,
}

/// The life of an order. It moves between the first two phases for [`ORDER_LIFETIME`], and then
/// between the last two, in which cleaners no longer receive it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Cleaners close connections, or count them if the node is in observe mode.
    InForce { is_enforced: bool },
    /// The node has returned, or is held. Cleaners are told to stop.
    Withdrawn,
    /// Its time is over and the node is still dead. The entry keeps it from starting again.
    Expired,
    /// It starts with a full lifetime as soon as the node is dead, such as after a long hold.
    Dormant,
}

#[derive(Debug)]
struct Peer {
    node: NodeName,
    status: Option<Status>,
    /// The cursor of its latest poll.
    cursor: Cursor,
    last_report: Option<u64>,
}

impl From<Failure> for Outage {
    fn from(failure: Failure) -> Self {
        Self {
            failure,
            is_pods_only: false,
            host_addresses: Arc::default(),
            host_ports: Arc::default(),
        }
    }
}

impl Outage {
    /// Whether connections to the node are closed, or counted in observe mode.
    #[must_use]
    pub const fn is_dead(&self) -> bool {
        let state = self.failure.state;
        (state.is_unknown || self.is_pods_only) && state.is_unreachable && !state.is_suppressed
    }

    /// Drops the addresses that cleaners would refuse, and what does not fit into an order.
    fn trim(&mut self) {
        let usable = |addresses: &[IpAddr], limit| {
            let usable = addresses.iter().copied().filter(is_pod_address);
            usable.take(limit).collect()
        };
        self.failure.addresses = usable(&self.failure.addresses, usize::MAX);
        self.host_addresses = usable(&self.host_addresses, HOST_ADDRESSES_MAX);
        if let Some((kept, dropped)) = self.host_ports.split_at_checked(HOST_PORTS_MAX) {
            count_drops("overflow", dropped.len());
            self.host_ports = kept.into();
        }
    }
}

impl Ledger {
    /// Creates an empty ledger. `id` must be random.
    #[must_use]
    pub fn new(id: u64) -> Self {
        Self {
            head: Cursor {
                ledger: id,
                revision: 0,
            },
            valid_until: Moment::ORIGIN,
            entries: BTreeMap::new(),
            revisions: BTreeMap::new(),
            cleaners: HashMap::new(),
            excluded: HashMap::new(),
        }
    }

    /// Like [`Self::update_outages`], for failures that concern only pods' addresses.
    pub fn update(&mut self, now: Moment, failures: Vec<Failure>, valid_for: Duration) {
        let outages = failures.into_iter().map(Outage::from).collect();
        self.update_outages(now, outages, valid_for);
    }

    /// Issues an order for each dead node among `outages`, and withdraws all others. The ledger
    /// then serves its orders for `valid_for`, which is zero on a standby.
    pub fn update_outages(&mut self, now: Moment, outages: Vec<Outage>, valid_for: Duration) {
        self.valid_until = now + valid_for;
        self.excluded.retain(|_, at| now.since(*at) < EXCLUDED_FOR);
        let nodes = outages.iter().map(|outage| outage.failure.node.clone());
        self.excluded.extend(nodes.map(|node| (node, now)));
        let mut modes = HashMap::new();
        for outage in outages.into_iter().filter(Outage::is_dead) {
            modes.insert(outage.failure.id, outage.failure.state.is_enforced);
            self.admit(now, outage);
        }
        for (id, entry) in &mut self.entries {
            let phase = match (modes.get(id), entry.remaining(now).is_zero()) {
                (Some(&is_enforced), false) => Phase::InForce { is_enforced },
                (None, false) => Phase::Withdrawn,
                (Some(_), true) => Phase::Expired,
                (None, true) => Phase::Dormant,
            };
            if std::mem::replace(&mut entry.phase, phase) == phase {
                continue;
            }
            for revision in std::mem::take(&mut entry.revisions) {
                self.revisions.remove(&revision);
            }
            if matches!(phase, Phase::InForce { .. } | Phase::Withdrawn) {
                let first = self.head.revision + 1;
                self.head.revision += entry.parts().count() as u64;
                entry.revisions = first..self.head.revision + 1;
                self.revisions
                    .extend(entry.revisions.clone().map(|revision| (revision, *id)));
            }
        }
        let is_crowded = self.entries.len() > ORDERS_MAX / 2;
        let kept_for = if is_crowded { SILENCE_MAX } else { KEPT_FOR };
        self.entries
            .retain(|_, entry| now.since(entry.issued) < kept_for);
    }

    /// Starts the lifetime of a new or dormant order.
    fn admit(&mut self, now: Moment, mut outage: Outage) {
        let known = self.entries.get(&outage.failure.id);
        let may_start = known.is_none_or(|entry| entry.phase == Phase::Dormant);
        if !may_start || outage.failure.silent_for >= SILENCE_MAX {
            return;
        }
        if self.entries.len() >= ORDERS_MAX {
            return count_drops("overflow", 1);
        }
        outage.trim();
        tracing::info!(
            node = %outage.failure.node,
            addresses = outage.failure.addresses.len(),
            host_ports = ?outage.host_ports,
            "sending the node's pod addresses and host ports to the connection cleaners"
        );
        let entry = Entry {
            outage,
            issued: now,
            phase: Phase::Dormant,
            revisions: 0..0,
            tally: known.map(|entry| entry.tally).unwrap_or_default(),
        };
        self.entries.insert(entry.outage.failure.id, entry);
    }

    /// Returns the body of `/v1/connections`.
    #[must_use]
    pub fn view(&self, now: Moment) -> v1::Connections {
        let cleaner = |peer: &Peer| {
            let status = peer.status.clone()?;
            Some(v1::Cleaner {
                node: peer.node.to_string(),
                enforces: status.enforces,
                sees_pods: status.sees_pods,
                problem: status.problem,
            })
        };
        let order = |entry: &Entry| v1::Order {
            node: entry.outage.failure.node.to_string(),
            ago_ms: millis(now.since(entry.issued)).into(),
            active: entry.is_in_force() && !entry.remaining(now).is_zero(),
            closed: entry.tally.closed.into(),
            would_close: entry.tally.observed.into(),
        };
        let cleaners: BTreeSet<_> = self.cleaners.values().filter_map(cleaner).collect();
        v1::Connections {
            cleaners: cleaners.into_iter().collect(),
            orders: self.entries.values().map(order).collect(),
        }
    }

    pub(crate) fn connect(&mut self, key: MemberKey, node: NodeName) {
        let peer = Peer {
            node,
            status: None,
            cursor: Cursor::default(),
            last_report: None,
        };
        self.cleaners.insert(key, peer);
    }

    pub(crate) fn disconnect(&mut self, key: MemberKey) {
        self.cleaners.remove(&key);
    }

    pub(crate) fn disconnect_all(&mut self) {
        self.cleaners.clear();
    }

    /// Returns the cleaners that have not shown that they have all current orders.
    pub(crate) fn lagging(&self, now: Moment) -> Vec<MemberKey> {
        if now >= self.valid_until || self.revisions.is_empty() {
            return Vec::new();
        }
        let heads = [Format::V1, Format::Current].map(|format| self.head(format));
        let lags =
            |peer: &Peer| !heads.contains(&peer.cursor) && !self.excluded.contains_key(&peer.node);
        let lagging = self.cleaners.iter().filter(|(_, peer)| lags(peer));
        lagging.map(|(key, _)| *key).collect()
    }

    /// Records a poll and returns its answer; `None` if the sender is no cleaner.
    pub(crate) fn answer(
        &mut self,
        now: Moment,
        from: MemberKey,
        format: Format,
        poll: Poll,
    ) -> Option<Message> {
        let peer = self.cleaners.get_mut(&from)?;
        (peer.status, peer.cursor) = (Some(poll.status), poll.cursor);
        let is_served = now < self.valid_until && !self.excluded.contains_key(&peer.node);
        let number = poll.report.number;
        if is_served && peer.last_report.replace(number) != Some(number) {
            for (id, tally) in poll.report.tallies {
                self.entries
                    .entry(id)
                    .and_modify(|entry| entry.tally.add(tally));
            }
        }
        let answer = Answer {
            sent_us: poll.sent_us,
            page: is_served.then(|| self.page(now, format, poll.cursor, number)),
        };
        Some(match format {
            Format::V1 => Message::AnswerV1(answer.filter_map(Order::into_v1)),
            Format::Current => Message::Answer(answer),
        })
    }

    /// Each format has a sequence of its own, so that a cleaner that changes the format fetches all
    /// orders again.
    fn head(&self, format: Format) -> Cursor {
        Cursor {
            ledger: self.head.ledger ^ u64::from(format == Format::V1),
            ..self.head
        }
    }

    fn page(&self, now: Moment, format: Format, after: Cursor, acknowledged: u64) -> Page<Order> {
        let head = self.head(format);
        let is_ours = after.ledger == head.ledger;
        let known = if is_ours { after.revision } else { 0 };
        let (mut orders, mut next, mut bytes) = (Vec::new(), head, HEADER_BYTES);
        for (&revision, id) in self.revisions.range(known.saturating_add(1)..) {
            let entry = &self.entries[id];
            // The first format says that the Node is Unknown.
            if format == Format::V1 && entry.outage.is_pods_only {
                continue;
            }
            let order = entry.order(now, revision);
            bytes += wire::encode(&order).len() + V1_EXTRA_BYTES;
            if bytes > DATAGRAM_BYTES_MAX {
                next.revision = revision - 1;
                break;
            }
            orders.push(order);
        }
        Page {
            after,
            next,
            is_last: next == head,
            acknowledged,
            orders,
        }
    }
}

impl Entry {
    fn remaining(&self, now: Moment) -> Duration {
        (self.issued + ORDER_LIFETIME).since(now)
    }

    const fn is_in_force(&self) -> bool {
        matches!(self.phase, Phase::InForce { .. })
    }

    /// Yields the addresses of each datagram, with their ports if they are the host's. A part
    /// without any carries a withdrawal, or continues an order whose pods were deleted.
    fn parts(&self) -> impl Iterator<Item = (&[IpAddr], Option<&[u16]>)> {
        let (outage, is_in_force) = (&self.outage, self.is_in_force());
        let has_ports = !outage.host_addresses.is_empty() && !outage.host_ports.is_empty();
        let host = (&*outage.host_addresses, Some(&*outage.host_ports));
        let host = (is_in_force && has_ports).then_some(host);
        let pods: &[IpAddr] = if is_in_force {
            &outage.failure.addresses
        } else {
            &[]
        };
        let empty = pods.is_empty().then_some(pods);
        let pods = pods.chunks(ADDRESSES_PER_ORDER).chain(empty);
        host.into_iter().chain(pods.map(|chunk| (chunk, None)))
    }

    fn order(&self, now: Moment, revision: u64) -> Order {
        let part = self.parts().nth((revision - self.revisions.start) as usize);
        let ((addresses, ports), failure) = (part.unwrap_or_default(), &self.outage.failure);
        Order {
            id: failure.id,
            instruction: match self.phase {
                Phase::InForce { is_enforced: true } => Instruction::Close,
                Phase::InForce { is_enforced: false } => Instruction::Count,
                Phase::Withdrawn | Phase::Expired | Phase::Dormant => Instruction::Withdraw,
            },
            silent_ms: millis(failure.silent_for + now.since(self.issued)),
            expires_in_ms: millis(self.remaining(now)),
            addresses: addresses.to_vec(),
            ports: ports.map_or(Ports::All, |ports| Ports::Only(ports.to_vec())),
        }
    }
}

fn millis(duration: Duration) -> u32 {
    duration.as_millis().try_into().unwrap_or(u32::MAX)
}
