//! A cleaner's copy of the orders, and its reports about them.
//!
//! An order counts only while a leader keeps confirming it. Its addresses stay until it expires,
//! because a new leader cannot list pods that were deleted in the meantime.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::time::Duration;

use swimlet_protocol::Moment;

use crate::count_drops;
use crate::rules::{Endpoint, Instruction, PeerNode, is_pod_address};
use crate::wire::{
    ADDRESSES_MAX, Cursor, ORDER_LIFETIME, ORDERS_MAX, Order, Page, Poll, Ports, Report, Status,
    TALLIES_PER_POLL, Tally,
};

/// How long the leader's answer permits closing. It spans two polls, so that one may be lost.
const CONFIRMED_FOR: Duration = Duration::from_secs(5);
/// An answer's delay makes the host's silence seem shorter by as much, so a later one is dropped.
const ANSWER_DELAY_MAX: Duration = Duration::from_secs(1);
/// No profile finds a host unreachable sooner. With less, busy connections would seem silent.
const SILENCE_MIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Orders {
    pub(crate) status: Status,
    cursor: Cursor,
    stored: BTreeMap<u64, Stored>,
    /// The number of addresses in `stored`.
    addresses: usize,
    report: Report,
}

#[derive(Debug)]
struct Stored {
    target: Target,
    /// The ledger that sent it last; `None` once the cleaner follows another.
    ledger: Option<u64>,
    expires: Moment,
    /// A pod's address, or a host's address with one port.
    addresses: BTreeSet<(IpAddr, Option<u16>)>,
    unreported: Tally,
}

/// What a sweep needs to know about an order.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    pub(crate) id: u64,
    instruction: Instruction,
    confirmed_until: Moment,
    received: Moment,
    /// For how long the host had been silent at `received`.
    silent_for: Duration,
}

/// The orders in force, by the peers that they concern.
#[derive(Debug, Default)]
pub(crate) struct Targets {
    pods: HashMap<IpAddr, Target>,
    host_ports: HashMap<Endpoint, Target>,
}

impl Orders {
    /// `seed` must be random, so that a restarted cleaner repeats no report's number.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            status: Status::default(),
            cursor: Cursor::default(),
            stored: BTreeMap::new(),
            addresses: 0,
            report: Report {
                number: seed,
                tallies: Vec::new(),
            },
        }
    }

    pub(crate) fn poll(&mut self, now: Moment) -> Poll {
        if self.report.tallies.is_empty() {
            let stored = self.stored.iter_mut();
            let unreported = stored.filter(|(_, order)| order.unreported != Tally::default());
            let tallies =
                unreported.map(|(id, order)| (*id, std::mem::take(&mut order.unreported)));
            self.report = Report {
                number: self.report.number.wrapping_add(1),
                tallies: tallies.take(TALLIES_PER_POLL).collect(),
            };
        }
        self.stored.retain(|_, order| {
            let stays = now < order.expires || order.unreported != Tally::default();
            self.addresses -= if stays { 0 } else { order.addresses.len() };
            stays
        });
        Poll {
            sent_us: now.as_micros(),
            cursor: self.cursor,
            status: self.status.clone(),
            report: self.report.clone(),
        }
    }

    /// Applies the leader's answer to the poll that was sent at `sent`. Returns whether the cursor
    /// has moved.
    pub(crate) fn apply(&mut self, now: Moment, sent: Moment, page: Page<Order>) -> bool {
        if sent > now || now.since(sent) > ANSWER_DELAY_MAX {
            count_drops("late", 1);
            return false;
        }
        if page.acknowledged == self.report.number {
            self.report.tallies.clear();
        }
        if page.after != self.cursor {
            // Two polls were under way, and the other's answer came first.
            return false;
        }
        self.cursor = page.next;
        let confirmed_until = sent + CONFIRMED_FOR;
        for order in page.orders {
            if let Err(reason) = self.insert(now, order, confirmed_until) {
                count_drops(reason, 1);
            }
        }
        for stored in self.stored.values_mut() {
            if stored.ledger != Some(page.next.ledger) {
                (stored.ledger, stored.target.confirmed_until) = (None, now);
            } else if page.is_last {
                stored.target.confirmed_until = confirmed_until.min(stored.expires);
            }
        }
        page.next != page.after
    }

    fn insert(&mut self, now: Moment, order: Order, until: Moment) -> Result<(), &'static str> {
        let silent_for = Duration::from_millis(order.silent_ms.into());
        let lifetime = Duration::from_millis(order.expires_in_ms.into());
        let is_valid = silent_for >= SILENCE_MIN && order.addresses.iter().all(is_pod_address);
        if !is_valid && order.instruction != Instruction::Withdraw {
            return Err("invalid_order");
        }
        if self.stored.len() >= ORDERS_MAX && !self.stored.contains_key(&order.id) {
            return Err("overflow");
        }
        let expires = now + lifetime.min(ORDER_LIFETIME);
        let mut target = Target {
            id: order.id,
            instruction: order.instruction,
            confirmed_until: until.min(expires),
            received: now,
            silent_for,
        };
        let stored = self.stored.entry(order.id).or_insert_with(|| Stored {
            target,
            ledger: None,
            expires,
            addresses: BTreeSet::new(),
            unreported: Tally::default(),
        });
        // A new leader may have noticed the silence later. The longer one closes less.
        target.silent_for = silent_for.max(stored.target.silent_for(now));
        (stored.target, stored.ledger, stored.expires) =
            (target, Some(self.cursor.ledger), expires);
        let ports = match order.ports {
            Ports::All => vec![None],
            Ports::Only(ports) => ports.into_iter().map(Some).collect(),
        };
        for address in order.addresses {
            for &port in &ports {
                if self.addresses >= ADDRESSES_MAX {
                    return Err("overflow");
                }
                self.addresses += usize::from(stored.addresses.insert((address, port)));
            }
        }
        Ok(())
    }

    /// Whether an order needs confirmations, or a report is due.
    pub(crate) fn is_busy(&self) -> bool {
        let is_busy = |stored: &Stored| {
            !stored.target.is_withdrawn() || stored.unreported != Tally::default()
        };
        !self.report.tallies.is_empty() || self.stored.values().any(is_busy)
    }

    pub(crate) fn targets(&self, now: Moment) -> Targets {
        let is_in_force =
            |stored: &&Stored| now < stored.target.confirmed_until && !stored.target.is_withdrawn();
        let mut in_force: Vec<_> = self.stored.values().filter(is_in_force).collect();
        // An address in two orders has moved to the node that died last.
        in_force.sort_by_key(|order| std::cmp::Reverse(order.target.silent_for(now)));
        let mut targets = Targets::default();
        let addresses = in_force.iter().flat_map(|stored| &stored.addresses);
        let pods = addresses.filter(|(_, port)| port.is_none()).count();
        targets.pods.reserve(pods);
        for stored in in_force {
            for &(address, port) in &stored.addresses {
                match port {
                    None => targets.pods.insert(address, stored.target),
                    Some(port) => targets.host_ports.insert((address, port), stored.target),
                };
            }
        }
        targets
    }

    pub(crate) fn record(&mut self, id: u64, tally: Tally) {
        self.stored
            .entry(id)
            .and_modify(|order| order.unreported.add(tally));
    }
}

impl Targets {
    pub(crate) fn get(&self, peer: Endpoint) -> Option<&Target> {
        let of_pod = self.pods.get(&peer.0);
        of_pod.or_else(|| self.host_ports.get(&peer))
    }

    pub(crate) fn is_host_port(&self, peer: Endpoint) -> bool {
        self.host_ports.contains_key(&peer)
    }

    pub(crate) fn len(&self) -> usize {
        self.pods.len() + self.host_ports.len()
    }

    /// Returns when the latest order arrived; `None` without any.
    pub(crate) fn newest(&self) -> Option<Moment> {
        let targets = self.pods.values().chain(self.host_ports.values());
        targets.map(|target| target.received).max()
    }
}

impl Target {
    fn is_withdrawn(&self) -> bool {
        self.instruction == Instruction::Withdraw
    }

    fn silent_for(&self, now: Moment) -> Duration {
        self.silent_for + now.since(self.received)
    }

    /// Returns the facts for a decision at `now` about a connection that was read at `read`.
    pub(crate) fn node(&self, read: Moment, now: Moment) -> PeerNode {
        PeerNode {
            instruction: self.instruction,
            is_confirmed: now < self.confirmed_until,
            silent_for: self.silent_for(read),
        }
    }
}
