//! Links to other members, opened on demand and closed soon after use.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use swimlet_protocol::{MemberKey, Moment, RateLimiter};

use super::swim::Outgoing;
use super::{Outbox, Output};

/// About five links are open in the steady state. This many take 3 MB.
const LINKS_MAX: usize = 64;
/// Datagrams that wait for one dial.
const QUEUE_MAX: usize = 4;
/// The runtime ends a dial within 5 s. This covers a lost result.
const DIAL_TIMEOUT: Duration = Duration::from_secs(6);
/// A link closes this long after its last received datagram. An indirect probe fits within it.
const IDLE: Duration = Duration::from_secs(2);
/// Closing discards unsent datagrams, so a link stays open this long after a send.
const FLUSH: Duration = Duration::from_millis(500);

pub(super) struct Links {
    links: BTreeMap<MemberKey, Link>,
    /// Dials for gossip and indirect probes. Probes are not limited: foca starts one per second.
    dials: RateLimiter,
    /// About two datagrams arrive per second in the steady state.
    datagrams: RateLimiter,
}

struct Link {
    expires: Moment,
    /// The datagrams that wait for a dial. `None` once the link is open.
    waiting: Option<Vec<Bytes>>,
}

impl Links {
    pub(super) const fn new() -> Self {
        Self {
            links: BTreeMap::new(),
            dials: RateLimiter::new(Duration::from_secs(1), 9),
            datagrams: RateLimiter::new(Duration::from_millis(10), 100),
        }
    }

    pub(super) fn next_wake(&self) -> Option<Moment> {
        self.links.values().map(|link| link.expires).min()
    }

    pub(super) fn tick(&mut self, now: Moment, out: &mut Outbox) {
        let expired = self.links.extract_if(.., |_, link| link.expires <= now);
        out.outputs
            .extend(expired.map(|(peer, _)| Output::Close { peer }));
    }

    pub(super) fn send(
        &mut self,
        now: Moment,
        packet: Outgoing,
        address: Option<IpAddr>,
        out: &mut Outbox,
    ) {
        let Outgoing {
            to,
            bytes,
            is_probe,
        } = packet;
        if let Some(link) = self.links.get_mut(&to) {
            match &mut link.waiting {
                Some(queue) if queue.len() < QUEUE_MAX => queue.push(bytes),
                Some(_) => out.stats.dropped += 1,
                None => {
                    link.expires = link.expires.max(now + FLUSH);
                    out.outputs.push_back(Output::Send { to, bytes });
                }
            }
        } else if let Some(address) = address
            && self.links.len() < LINKS_MAX
            && (is_probe || self.dials.try_take(now, 1))
        {
            let link = Link {
                expires: now + DIAL_TIMEOUT,
                waiting: Some(vec![bytes]),
            };
            self.links.insert(to, link);
            out.outputs.push_back(Output::Dial { peer: to, address });
        } else {
            out.stats.dropped += 1;
        }
    }

    pub(super) fn up(&mut self, now: Moment, peer: MemberKey, out: &mut Outbox) {
        if self.links.len() >= LINKS_MAX && !self.links.contains_key(&peer) {
            out.stats.dropped += 1;
            out.outputs.push_back(Output::Close { peer });
            return;
        }
        let open = Link {
            expires: now + IDLE,
            waiting: None,
        };
        let waiting = self.links.insert(peer, open).and_then(|link| link.waiting);
        let sends = waiting.into_iter().flatten();
        out.outputs
            .extend(sends.map(|bytes| Output::Send { to: peer, bytes }));
    }

    /// Notes a datagram from `peer`, and returns whether it is within the rate limit.
    pub(super) fn received(&mut self, now: Moment, peer: MemberKey, out: &mut Outbox) -> bool {
        self.up(now, peer, out);
        let admitted = self.datagrams.try_take(now, 1);
        out.stats.dropped += u64::from(!admitted);
        admitted
    }

    /// Keeps a dial in progress: the event is then about an earlier link.
    pub(super) fn down(&mut self, peer: MemberKey) {
        self.links
            .retain(|key, link| *key != peer || link.waiting.is_some());
    }

    /// Keeps an open link: the peer dialled at the same time.
    pub(super) fn dial_failed(&mut self, peer: MemberKey) {
        self.links
            .retain(|key, link| *key != peer || link.waiting.is_none());
    }
}
