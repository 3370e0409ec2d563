//! Spreads membership updates, by gossip and by an aggregator's broadcasts.
//!
//! An update that any peer accepts, because it originates from the member that it is about, is
//! gossiped from neighbor to neighbor. An update that peers accept only from an aggregator cannot
//! be relayed, so each aggregator broadcasts it to all its links.

mod broadcast;
mod queue;

use swimlet_protocol::{Frame, MemberKey, Moment, News, Update};

pub(crate) use self::broadcast::{Broadcasts, send_to};
use self::queue::GossipQueue;
use crate::constants::{
    GOSSIP_BURST, GOSSIP_FANOUT, GOSSIP_INTERVAL, GOSSIP_JOINS_RATE, GOSSIP_TICKS, NEWS_BYTES,
};
use crate::links::Links;
use crate::local::Local;
use crate::rate_limit::PerSecond;
use crate::runtime::Runtime;
use crate::timers::{Timer, Timers};

/// The gossip queue, and the pace and order in which neighbors receive it.
#[derive(Debug)]
pub(crate) struct Gossip {
    queue: GossipQueue,
    /// The neighbor whose turn was last. Turns go in key order.
    last_peer: MemberKey,
    /// Limits the ticks while updates keep arriving.
    rate_limit: PerSecond,
    /// The peer whose frame is being handled. It need not receive the updates that result.
    source: Option<MemberKey>,
    muted: bool,
}

impl Gossip {
    pub(crate) fn new(now: Moment, me: MemberKey) -> Self {
        Self {
            queue: GossipQueue::default(),
            last_peer: me,
            rate_limit: PerSecond::new(now, GOSSIP_JOINS_RATE, GOSSIP_TICKS.into()),
            source: None,
            muted: false,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(crate) const fn dropped(&self) -> u64 {
        self.queue.dropped()
    }

    /// Sets the peer whose frame is being handled.
    pub(crate) const fn set_source(&mut self, source: Option<MemberKey>) {
        self.source = source;
    }

    /// While muted, new updates are discarded.
    pub(crate) const fn set_muted(&mut self, muted: bool) {
        self.muted = muted;
    }

    pub(crate) const fn is_muted(&self) -> bool {
        self.muted
    }

    /// Records that a peer already has an update.
    pub(crate) fn on_received(&mut self, from: MemberKey, about: MemberKey, update: &Update) {
        self.queue.on_received(from, about, update);
    }

    /// Returns a new link's position in the queue, and schedules a tick if updates are queued.
    pub(crate) fn on_link_up(&self, now: Moment, timers: &mut Timers) -> u64 {
        if self.queue.len() > 0 {
            self.schedule(now, timers);
        }
        self.queue.initial_position()
    }

    /// Queues an update.
    pub(crate) fn push(
        &mut self,
        now: Moment,
        about: MemberKey,
        update: Update,
        timers: &mut Timers,
    ) {
        if !self.muted {
            self.queue.push(about, update, self.source);
        }
        self.schedule(now, timers);
    }

    /// Discards the queued update about a member.
    #[cfg(test)]
    pub(crate) fn remove(&mut self, about: MemberKey) {
        self.queue.remove(about);
    }

    /// Takes the updates for the next frame to `peer`, up to `bytes`.
    pub(crate) fn take(
        &mut self,
        peer: MemberKey,
        bytes: usize,
        local: &Local,
        links: &mut Links,
    ) -> News {
        let Some(link) = links.get_mut(peer) else {
            return News::new();
        };
        let first = link.take_hello().then(|| local.announcement());
        self.queue
            .take(peer, link.gossip_position_mut(), bytes, first)
    }

    /// Handles [`Timer::Gossip`]: sends updates to the neighbors whose turn it is.
    pub(crate) fn tick(&mut self, now: Moment, local: &Local, links: &mut Links, rt: &mut Runtime) {
        self.rate_limit.take(now, 1);
        for peer in self.next_peers(links) {
            for _ in 0..GOSSIP_BURST {
                let updates = self.take(peer, NEWS_BYTES, local, links);
                if updates.is_empty() {
                    break;
                }
                rt.send(peer, Frame::Gossip(updates));
                let position = links.gossip_position(peer);
                if !position.is_some_and(|position| self.queue.has_more(position)) {
                    break;
                }
            }
        }
        if let Some(least) = links.least_gossip_position() {
            self.queue.discard_before(least);
            if self.queue.len() > 0 {
                self.schedule(now, &mut rt.timers);
            }
        }
    }

    fn schedule(&self, now: Moment, timers: &mut Timers) {
        let next = self.rate_limit.available_at(1);
        timers.set_at_latest(Timer::Gossip, next.max(now + GOSSIP_INTERVAL));
    }

    /// Returns the next [`GOSSIP_FANOUT`] neighbors, round robin.
    fn next_peers(&mut self, links: &Links) -> Vec<MemberKey> {
        let last = self.last_peer;
        let after = links.peers().filter(|&peer| peer > last);
        let wrapped = links.peers().take_while(|&peer| peer <= last);
        let next: Vec<_> = after.chain(wrapped).take(GOSSIP_FANOUT).collect();
        self.last_peer = next.last().copied().unwrap_or(last);
        next
    }
}
