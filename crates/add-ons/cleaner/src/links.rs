//! A cleaner's links to all aggregators, over which it keeps its orders current.

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use futures::future::join_all;
use swimlet_process::{Clock, random_seed};
use swimlet_protocol::{MemberKey, Moment, Role};
use swimlet_transport::{Event, OpaqueEvent, OpaqueReceiver, Transport};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{sleep, sleep_until};
use tracing::{info, warn};

use crate::orders::Orders;
use crate::wire::{self, Answer, Format, Message, Order};
use crate::{count_drops, lock};

/// The interval of polls without an order. It keeps a link within QUIC's idle timeout of 60 s.
const IDLE_POLL: Duration = Duration::from_secs(20);
/// The interval of polls with an order, and after a poll without an answer.
const BUSY_POLL: Duration = Duration::from_secs(2);
/// A link is replaced after this many polls without an answer: its aggregator may have restarted.
const UNANSWERED_MAX: u32 = 5;
/// The mean interval between attempts to reach an aggregator.
const DIAL_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct Links {
    transport: Transport,
    clock: Clock,
    aggregators: Mutex<HashMap<MemberKey, Link>>,
    pub(crate) orders: Mutex<Orders>,
    /// Notified after each answer of the leader.
    pub(crate) confirmed: Notify,
    /// Notified when the last page of changes has arrived.
    pub(crate) changed: Notify,
}

struct Link {
    remote: SocketAddr,
    next_poll: Moment,
    unanswered: u32,
    /// Whether it has ever answered as the leader. One that stalled briefly may lead again.
    has_led: bool,
    /// The latest format that it has answered in. Until that is the current one, it gets each poll
    /// in both.
    format: Format,
}

impl Links {
    pub(crate) fn new(transport: Transport, clock: Clock) -> Self {
        Self {
            transport,
            clock,
            aggregators: Mutex::default(),
            orders: Mutex::new(Orders::new(random_seed())),
            confirmed: Notify::new(),
            changed: Notify::new(),
        }
    }

    /// Keeps a link to `port` of each host in the latest of `found`, and sets `lacks_link` while
    /// one is missing.
    pub(crate) async fn dial(
        &self,
        port: u16,
        mut found: mpsc::Receiver<Vec<SocketAddr>>,
        lacks_link: watch::Sender<bool>,
    ) -> ! {
        // Links in both IP families to one aggregator would replace each other.
        let is_ipv4 = (self.transport.local_addresses().iter()).any(SocketAddr::is_ipv4);
        let (mut wanted, mut failed) = (BTreeSet::new(), BTreeSet::new());
        loop {
            let linked = lock(&self.aggregators)
                .values()
                .map(|link| link.remote)
                .collect();
            let dials = wanted.difference(&linked).map(|&address| async move {
                Some((
                    address,
                    self.transport.connect_aggregator(address).await.err()?,
                ))
            });
            let logged = std::mem::take(&mut failed);
            for (address, error) in join_all(dials).await.into_iter().flatten() {
                if failed.insert(address) && !logged.contains(&address) {
                    warn!(%address, %error, "cannot reach an aggregator over UDP; retrying");
                }
            }
            lacks_link.send_replace(wanted.is_empty() || !failed.is_empty());
            let jitter = (random_seed() % 1000) as f64 / 1000.0;
            tokio::select! {
                Some(hosts) = found.recv() => {
                    let hosts = hosts.into_iter().filter(|host| host.is_ipv4() == is_ipv4);
                    wanted = hosts.map(|host| SocketAddr::new(host.ip(), port)).collect();
                }
                () = sleep(DIAL_INTERVAL.mul_f64(0.5 + jitter)) => {}
            }
        }
    }

    /// Polls the aggregators, and calls `answered` after each answer. Returns only if the transport
    /// fails.
    pub(crate) async fn follow(&self, mut events: OpaqueReceiver, answered: impl Fn()) {
        loop {
            let next_poll = self.send_due_polls();
            tokio::select! {
                () = self.transport.stopped() => return,
                Some(event) = events.recv() => match event {
                    OpaqueEvent::Link(event) => self.track(event),
                    OpaqueEvent::Datagram { from, bytes } => self.receive(from, &bytes, &answered),
                },
                () = sleep_until(self.clock.instant(next_poll)) => {}
            }
        }
    }

    /// Returns when the next poll is due.
    fn send_due_polls(&self) -> Moment {
        let now = self.clock.now();
        let mut next = now + IDLE_POLL;
        for (&key, link) in lock(&self.aggregators).iter_mut() {
            if link.next_poll <= now {
                link.next_poll = now + BUSY_POLL;
                link.unanswered += 1;
                if link.unanswered > UNANSWERED_MAX {
                    self.transport.close(key);
                } else {
                    let poll = lock(&self.orders).poll(now);
                    let v1 = (link.format == Format::V1).then(|| Message::PollV1(poll.clone()));
                    for message in std::iter::once(Message::Poll(poll)).chain(v1) {
                        let _ = self.transport.send_opaque(key, wire::encode(&message));
                    }
                }
            }
            next = next.min(link.next_poll);
        }
        next
    }

    fn track(&self, event: Event) {
        match event {
            Event::LinkUp { peer, remote, .. } if peer.role == Role::Aggregator => {
                info!(aggregator = %peer.name, "connected to an aggregator");
                let link = Link {
                    remote,
                    next_poll: Moment::ORIGIN,
                    unanswered: 0,
                    has_led: false,
                    format: Format::V1,
                };
                lock(&self.aggregators).insert(peer.key(), link);
            }
            Event::LinkUp { peer, .. } => {
                count_drops("unauthorized", 1);
                self.transport.close(peer.key());
            }
            Event::LinkDown { peer, .. } => _ = lock(&self.aggregators).remove(&peer),
            _ => {}
        }
    }

    fn receive(&self, from: MemberKey, bytes: &[u8], answered: impl Fn()) {
        let (now, mut aggregators) = (self.clock.now(), lock(&self.aggregators));
        let Some(link) = aggregators.get_mut(&from) else {
            return count_drops("unauthorized", 1);
        };
        link.unanswered = 0;
        let Answer { sent_us, page } = match wire::decode(bytes) {
            Some(Message::Wake) => {
                link.next_poll = now;
                return;
            }
            Some(Message::Answer(answer)) => {
                link.format = Format::Current;
                answer
            }
            Some(Message::AnswerV1(_)) if link.format == Format::Current => return,
            Some(Message::AnswerV1(answer)) => answer.filter_map(|order| Some(Order::from(order))),
            Some(Message::Poll(_) | Message::PollV1(_)) | None => {
                return count_drops("malformed", 1);
            }
        };
        answered();
        let (mut orders, mut has_moved) = (lock(&self.orders), false);
        if let Some(page) = page {
            link.has_led = true;
            let is_last = page.is_last;
            has_moved = orders.apply(now, Moment::from_micros(sent_us), page);
            self.confirmed.notify_one();
            if has_moved && is_last {
                self.changed.notify_one();
            }
        }
        link.next_poll = if has_moved {
            // This fetches the next page, or shows the leader that the last has arrived.
            now
        } else if link.has_led && orders.is_busy() {
            now + BUSY_POLL
        } else {
            now + IDLE_POLL
        };
    }
}
