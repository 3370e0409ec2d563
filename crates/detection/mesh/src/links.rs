//! Link management: established links, dials in flight, backoff and the dial rate limit.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_protocol::{Few, MemberKey, Moment, Role};

use crate::api::Output;
use crate::constants::{
    DIAL_BURST, DIAL_GIVE_UP, DIAL_RETRY_MAX, DIAL_RETRY_MIN, HELLOS, REPLACE_INTERVAL,
    UNWANTED_KEPT,
};
use crate::health::Health;
use crate::rate_limit::PerSecond;
use crate::runtime::Runtime;
use crate::table::Table;

/// An established link.
#[derive(Debug)]
pub(crate) struct Link {
    /// The peer's role, from its certificate.
    role: Role,
    /// Increases with each link, and is never 0.
    number: u32,
    /// Whether this member opened the link, by a dial or a join. Only that end closes it.
    outbound: bool,
    /// The number of frames that will still carry this member's record.
    hellos: u8,
    digest_differs_since: Option<Moment>,
    digest_matched_at: Option<Moment>,
    /// The position in the gossip queue up to which the peer was offered updates.
    gossip_position: u64,
    unused_since: Option<Moment>,
}

impl Link {
    pub(crate) const fn role(&self) -> Role {
        self.role
    }

    /// Returns whether the next frame is to carry this member's record.
    pub(crate) const fn take_hello(&mut self) -> bool {
        let due = self.hellos > 0;
        self.hellos = self.hellos.saturating_sub(1);
        due
    }

    pub(crate) const fn restart_hellos(&mut self) {
        self.hellos = HELLOS;
    }

    pub(crate) const fn gossip_position_mut(&mut self) -> &mut u64 {
        &mut self.gossip_position
    }

    /// Records a comparison of digests. If they differ, returns since when.
    pub(crate) fn record_digest(&mut self, now: Moment, matches: bool) -> Option<Moment> {
        if matches {
            self.digest_differs_since = None;
            self.digest_matched_at = Some(now);
        } else {
            self.digest_differs_since.get_or_insert(now);
        }
        self.digest_differs_since
    }
}

const DIALS_PER_SECOND: u64 = 1_000 / REPLACE_INTERVAL.as_millis() as u64;

/// All links and dials. The transport's link pool bounds the links, and the table bounds the rest.
#[derive(Debug)]
pub(crate) struct Links {
    up: Few<MemberKey, Link>,
    dialing: BTreeMap<MemberKey, Moment>,
    backoffs: BTreeMap<MemberKey, Backoff>,
    last_number: u32,
    dials: PerSecond,
    /// The permits that a dial takes at least, because this member runs late.
    slowdown: usize,
}

#[derive(Clone, Copy, Debug)]
struct Backoff {
    failures: u32,
    retry_at: Moment,
}

impl Links {
    pub(crate) fn new(now: Moment) -> Self {
        Self {
            up: Few::new(),
            dialing: BTreeMap::new(),
            backoffs: BTreeMap::new(),
            last_number: 0,
            slowdown: 1,
            dials: PerSecond::new(now, DIALS_PER_SECOND, DIAL_BURST.into()),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.up.len()
    }

    pub(crate) fn get_mut(&mut self, peer: MemberKey) -> Option<&mut Link> {
        self.up.get_mut(&peer)
    }

    pub(crate) fn is_up(&self, peer: MemberKey) -> bool {
        self.up.contains_key(&peer)
    }

    pub(crate) fn is_dialing(&self, peer: MemberKey) -> bool {
        self.dialing.contains_key(&peer)
    }

    /// Returns whether the peer has neither a link nor a dial in flight.
    pub(crate) fn is_unconnected(&self, peer: MemberKey) -> bool {
        !self.is_up(peer) && !self.is_dialing(peer)
    }

    /// Returns whether there are links and no dials.
    pub(crate) fn are_settled(&self) -> bool {
        self.dialing.is_empty() && !self.up.is_empty()
    }

    /// Returns the linked peers, in key order.
    pub(crate) fn peers(&self) -> impl Iterator<Item = MemberKey> {
        self.up.keys().copied()
    }

    /// Returns the linked aggregators, in key order.
    pub(crate) fn aggregators(&self, table: &Table) -> Vec<MemberKey> {
        let all = table.aggregators().iter().copied();
        all.filter(|&key| self.is_up(key)).collect()
    }

    /// Returns the number of the peer's link. A later link has a higher one.
    pub(crate) fn number(&self, peer: MemberKey) -> Option<u32> {
        self.up.get(&peer).map(|link| link.number)
    }

    /// Returns a peer's role by its certificate or, without a link, by its record.
    pub(crate) fn role_of(&self, peer: MemberKey, table: &Table) -> Option<Role> {
        let by_link = self.up.get(&peer).map(|link| link.role);
        by_link.or_else(|| table.record(peer).map(|record| record.role))
    }

    /// Returns whether the peer has answered a probe, or identified itself over the current link.
    pub(crate) fn is_path_proven(&self, peer: MemberKey, table: &Table) -> bool {
        table.member(peer).is_some_and(|member| {
            member.last_contact.is_some() || self.number(peer) == Some(member.confirmed_by)
        })
    }

    /// Returns whether the peer has shown a digest over its link. One that an aggregator only dialled
    /// as a verifier has not, and gets its updates from its own home.
    pub(crate) fn gets_broadcasts(&self, peer: MemberKey) -> bool {
        let link = self.up.get(&peer);
        link.is_some_and(|link| {
            link.digest_differs_since
                .or(link.digest_matched_at)
                .is_some()
        })
    }

    pub(crate) fn digest_differs(&self, peer: MemberKey) -> bool {
        let link = self.up.get(&peer);
        link.is_some_and(|link| link.digest_differs_since.is_some())
    }

    /// Returns the peers whose digests have not matched the local one after `time`.
    pub(crate) fn not_in_sync_after(
        &self,
        time: Option<Moment>,
    ) -> impl Iterator<Item = MemberKey> {
        let links = self.up.iter();
        links.filter_map(move |(&peer, link)| (link.digest_matched_at <= time).then_some(peer))
    }

    pub(crate) fn gossip_position(&self, peer: MemberKey) -> Option<u64> {
        self.up.get(&peer).map(|link| link.gossip_position)
    }

    pub(crate) fn least_gossip_position(&self) -> Option<u64> {
        self.up.values().map(|link| link.gossip_position).min()
    }

    /// Records a new link, which replaces an older one to the same peer.
    pub(crate) fn on_up(
        &mut self,
        peer: MemberKey,
        role: Role,
        by_join: bool,
        gossip_position: u64,
    ) {
        self.last_number += 1;
        let dialed = self.dialing.remove(&peer).is_some();
        self.backoffs.remove(&peer);
        let link = Link {
            role,
            number: self.last_number,
            outbound: dialed || by_join,
            hellos: HELLOS,
            digest_differs_since: None,
            digest_matched_at: None,
            gossip_position,
            unused_since: None,
        };
        self.up.insert(peer, link);
    }

    /// Records that a link closed or a dial failed.
    pub(crate) fn on_down(&mut self, now: Moment, peer: MemberKey) {
        self.up.remove(&peer);
        if self.dialing.remove(&peer).is_some() {
            let failures = self.failures(peer);
            let delay = DIAL_RETRY_MIN * 2_u32.pow(failures.min(5));
            let backoff = Backoff {
                failures: failures.saturating_add(1),
                retry_at: now + delay.min(DIAL_RETRY_MAX),
            };
            self.backoffs.insert(peer, backoff);
        }
    }

    /// Closes the peer's link, and gives up a dial to it.
    pub(crate) fn close(&mut self, now: Moment, peer: MemberKey, rt: &mut Runtime) {
        if self.is_up(peer) {
            rt.output(Output::Close { peer });
        }
        self.on_down(now, peer);
    }

    /// Closes the outbound links that have been unused for [`UNWANTED_KEPT`].
    pub(crate) fn close_unused(
        &mut self,
        now: Moment,
        is_used: impl Fn(MemberKey) -> bool,
        rt: &mut Runtime,
    ) {
        let mut expired = Vec::new();
        for (&peer, link) in self.up.iter_mut() {
            if !link.outbound || is_used(peer) {
                link.unused_since = None;
                continue;
            }
            let until = *link.unused_since.get_or_insert(now) + UNWANTED_KEPT;
            if now >= until {
                expired.push(peer);
            } else {
                rt.timers.sweep_by(until);
            }
        }
        for peer in expired {
            self.close(now, peer, rt);
        }
    }

    /// Dials a member. Returns `false` if it has no known address.
    pub(crate) fn dial(
        &mut self,
        now: Moment,
        peer: MemberKey,
        table: &Table,
        rt: &mut Runtime,
    ) -> bool {
        let addresses = table.member(peer).map(|member| member.dial_addresses());
        let Some(addresses) = addresses.filter(|addresses| !addresses.is_empty()) else {
            return false;
        };
        self.dialing.insert(peer, now);
        rt.stats.dials += 1;
        rt.timers.sweep_by(now + DIAL_GIVE_UP);
        rt.output(Output::Dial { peer, addresses });
        true
    }

    /// Dials an unconnected member if its backoff and the rate limit allow. Returns whether it did.
    pub(crate) fn dial_paced(
        &mut self,
        now: Moment,
        peer: MemberKey,
        health: Health,
        table: &Table,
        rt: &mut Runtime,
    ) -> bool {
        self.is_unconnected(peer)
            && self.may_dial_at(now, peer) <= now
            && self.take_dial(now, health)
            && self.dial(now, peer, table, rt)
    }

    /// Takes the permit for one dial from the rate limit.
    ///
    /// A dial costs more at worse `health`. A member that is short of CPU misses probes, each miss
    /// causes dials to other observers, and their handshakes would cause more misses.
    pub(crate) fn take_dial(&mut self, now: Moment, health: Health) -> bool {
        let cost = self.slowdown.max(1 + usize::from(health.score()));
        self.dials.take(now, cost)
    }

    /// Makes dials rarer while timers fire late. Handshakes that wait for the CPU together time out together.
    pub(crate) fn set_slowdown(&mut self, slowdown: u32) {
        self.slowdown = slowdown.min(DIAL_BURST) as usize;
    }

    /// Returns when the peer's backoff ends.
    pub(crate) fn may_dial_at(&self, now: Moment, peer: MemberKey) -> Moment {
        self.backoffs
            .get(&peer)
            .map_or(now, |backoff| backoff.retry_at)
    }

    /// Returns the number of consecutive failed dials to the peer.
    pub(crate) fn failures(&self, peer: MemberKey) -> u32 {
        self.backoffs
            .get(&peer)
            .map_or(0, |backoff| backoff.failures)
    }

    pub(crate) fn reset_backoff(&mut self, peer: MemberKey) {
        self.backoffs.remove(&peer);
    }

    /// Returns the peers whose dials have timed out.
    pub(crate) fn expired_dials(&self, now: Moment) -> Vec<MemberKey> {
        self.dialing
            .iter()
            .filter(|&(_, &since)| now.since(since) >= DIAL_GIVE_UP)
            .map(|(&peer, _)| peer)
            .collect()
    }

    /// Extends the dials in flight by the length of a process pause.
    pub(crate) fn resume(&mut self, pause: Duration) {
        for since in self.dialing.values_mut() {
            *since += pause;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Moment {
        Moment::from_micros(ms * 1_000)
    }

    #[test]
    fn dials_are_rate_limited_after_the_first_burst() {
        let mut links = Links::new(at(0));
        let healthy = Health::default();
        let burst = (0..100)
            .filter(|_| links.take_dial(at(10), healthy))
            .count();
        assert_eq!(burst, DIAL_BURST as usize);
        let paced = (0..100)
            .filter(|i| links.take_dial(at(10 + i * 100), healthy))
            .count();
        assert_eq!(paced, 9, "one a second");
    }

    /// A member that is short of CPU must not spend more of it on handshakes.
    #[test]
    fn a_degraded_member_dials_less() {
        let mut links = Links::new(at(0));
        let mut degraded = Health::default();
        for _ in 0..3 {
            degraded.worsen();
        }
        let burst = (0..100)
            .filter(|_| links.take_dial(at(10), degraded))
            .count();
        assert_eq!(burst, DIAL_BURST as usize / 4);
        let seconds = (1..=100).map(|s| at(s * 1_000 + 10));
        let paced = seconds.filter(|&at| links.take_dial(at, degraded)).count();
        assert_eq!(paced, 25, "one in four seconds");
    }

    #[test]
    fn failed_dials_back_off_exponentially() {
        let mut links = Links::new(at(0));
        let peer = MemberKey(1);
        let mut now = at(0);
        let mut delays = Vec::new();
        for _ in 0..6 {
            links.dialing.insert(peer, now);
            links.on_down(now, peer);
            let next = links.may_dial_at(now, peer);
            delays.push(next.since(now).as_secs());
            now = next;
        }
        assert_eq!(delays, [1, 2, 4, 8, 8, 8]);
        links.dialing.insert(peer, now);
        assert_eq!(links.expired_dials(now + DIAL_GIVE_UP), [peer]);
    }

    #[test]
    fn a_timed_out_dial_counts_as_one_failure() {
        let mut links = Links::new(at(0));
        let peer = MemberKey(1);
        let mut now = at(0);
        let mut delays = Vec::new();
        for _ in 0..4 {
            links.dialing.insert(peer, now);
            now += DIAL_GIVE_UP;
            for peer in links.expired_dials(now) {
                links.on_down(now, peer);
            }
            let next = links.may_dial_at(now, peer);
            delays.push(next.since(now).as_secs());
            now = next;
        }
        assert_eq!(delays, [1, 2, 4, 8]);
    }
}
