//! Handles link events, and reconciles links and probe targets with this member's ring neighbours.

use std::net::SocketAddr;

use rand::RngExt;
use rand::seq::IteratorRandom;
use swimlet_protocol::{Identity, MemberKey, MemberState, Moment, Role};

use super::Mesh;
use crate::api::Output;
use crate::constants::{
    DIAL_YIELD, FAR_REPAIR_DELAY, HINT_TRIES, RANDOM_FAR, RANDOM_INTERVAL, REPAIR_DELAY,
};
use crate::prober::WantedLink;
use crate::timers::Timer;

impl Mesh {
    pub(super) fn on_link_up(&mut self, now: Moment, identity: &Identity, seen_at: SocketAddr) {
        let peer = identity.key();
        let record = self.table.record(peer);
        let collides = record.is_some_and(|record| !record.belongs_to(identity));
        if identity.cluster != *self.local.cluster() || peer == self.key() || collides {
            // The peer is in another cluster, is this member itself (dialed through a seed address), or
            // has a key that collides with another member's.
            self.rt.stats.dropped_stranger += u64::from(peer != self.key());
            self.joins.abandon(seen_at);
            self.rt.output(Output::Close { peer });
            return;
        }
        self.prober.on_packet(now);
        self.joins.on_link_up(peer, seen_at);
        let position = self.gossip.on_link_up(now, &mut self.rt.timers);
        self.links.on_up(
            peer,
            identity.role,
            self.joins.awaits_response(peer),
            position,
        );
        self.table.update(peer, |member| {
            member.seen_at = Some(seen_at);
            member.heard = now;
        });
        self.introduce(peer);
        self.prober.send_deferred_requests(now, peer, &mut self.rt);
        if self.recruiter.is_recruit(peer) {
            self.prober.request_observer(peer, &mut self.rt);
        }
        if self.table.state(peer) == Some(MemberState::Down) {
            self.recheck(now, peer);
        }
        if self.prober.on_link_up(now, peer, &mut self.rt.timers) {
            self.send_probe(now, peer);
        }
        if identity.role == Role::Aggregator {
            // The aggregator that received the earlier reports may have failed too.
            for subject in self.prober.reset_reported() {
                self.accuse(now, subject);
            }
            self.reports.on_aggregator_linked(now, &mut self.rt.timers);
        }
        self.rt
            .timers
            .set_at_latest(Timer::Repair, now + REPAIR_DELAY);
    }

    pub(super) fn on_link_down(&mut self, now: Moment, peer: MemberKey) {
        self.links.on_down(now, peer);
        self.joins.on_link_down(peer);
        self.anti_entropy.cancel(peer);
        self.prober
            .on_link_down(now, peer, &mut self.links, &self.table, &mut self.rt);
        self.rt.timers.sweep_soon(now);
        self.rt
            .timers
            .set_at_latest(Timer::Repair, now + REPAIR_DELAY);
    }

    pub(super) fn on_dial_failed(&mut self, now: Moment, peer: MemberKey) {
        if !self.links.is_dialing(peer) {
            return;
        }
        self.links.on_down(now, peer);
        self.prober.on_dial_failed(peer);
        self.home.on_failure(now, peer, &mut self.rt.timers);
        if self.links.failures(peer) >= HINT_TRIES {
            self.table.update(peer, |member| member.hint = None);
        }
        if self.prober.is_waiting_for_dial(peer) {
            self.rt.timers.cancel(Timer::Timeout(peer));
            self.on_probe_timeout(now, peer);
        }
        let retry = self.links.may_dial_at(now, peer);
        self.rt.timers.set_at_latest(Timer::Repair, retry);
    }

    /// Recomputes the probe targets, dials missing links and closes unused ones.
    pub(super) fn repair(&mut self, now: Moment) {
        for peer in self.links.expired_dials(now) {
            self.on_dial_failed(now, peer);
        }
        let (links, table) = (&self.links, &self.table);
        if let Some(subjects) = self
            .neighbors
            .refresh(self.local.key(), table, &mut self.rt)
        {
            self.subjects_version += 1;
            self.prober
                .set_subjects(now, &subjects, links, table, &mut self.rt.timers);
        }
        let aggregators = self.home.select(now, &self.local, table);
        self.prober
            .set_keepalives(now, &aggregators, links, table, &mut self.rt.timers);
        let complete = self.dial_missing(now);
        self.accuse_unreached(now);
        self.close_unused(now);
        if !complete || self.is_busy() {
            self.rt.timers.sweep_soon(now);
        }
    }

    /// Schedules a repair after a member arrived or departed: soon if it is near on the rings or
    /// an aggregator, and later otherwise.
    pub(super) fn schedule_repair(&mut self, now: Moment, key: MemberKey) {
        if self.neighbors.is_near(key) || self.is_aggregator(key) {
            self.neighbors.invalidate();
            self.rt
                .timers
                .set_at_latest(Timer::Repair, now + REPAIR_DELAY);
        } else {
            self.rt
                .timers
                .set_at_latest(Timer::FarRepair, now + FAR_REPAIR_DELAY);
        }
    }

    /// Gives a member that is Down a chance to answer. An existing link is probed again, because
    /// one probe may have been lost.
    pub(super) fn recheck(&mut self, now: Moment, peer: MemberKey) {
        if self.links.is_up(peer) {
            // A probe names no incarnation, so the member could not tell whether it has refuted this already.
            if self.table.state(peer) == Some(MemberState::Down) {
                self.notify(peer, MemberState::Down);
            }
            self.prober
                .add_temporary_target(now, peer, &self.links, &self.table);
            self.send_probe(now, peer);
        } else {
            let health = self.prober.health();
            self.links
                .dial_paced(now, peer, health, &self.table, &mut self.rt);
        }
    }

    /// Redials an unresponsive peer if a third party reported a newer generation of it.
    pub(super) fn try_hint(&mut self, now: Moment, peer: MemberKey) {
        let member = self.table.member(peer);
        let hinted = member.is_some_and(|member| member.hint.is_some());
        if hinted && !self.prober.is_responsive(peer) && self.links.is_up(peer) {
            self.links.close(now, peer, &mut self.rt);
            self.links.reset_backoff(peer);
            self.links.dial(now, peer, &self.table, &mut self.rt);
        }
    }

    /// Rechecks a random Down member, which heals partitions, and sometimes dials a random live
    /// one.
    pub(super) fn random_probe(&mut self, now: Moment) {
        let pause = self.rt.jittered(RANDOM_INTERVAL);
        self.rt.timers.set(Timer::Random, now + pause);
        let (table, rng) = (&self.table, &mut self.rt.rng);
        let is_down = |&key: &MemberKey| table.state(key) == Some(MemberState::Down);
        let down = table.gone().map(|(key, _)| key).filter(is_down).choose(rng);
        let live = rng
            .random_ratio(1, RANDOM_FAR * table.search_divisor())
            .then(|| table.sample(rng, |key| self.links.is_unconnected(key)))
            .flatten();
        if let Some(down) = down {
            self.recheck(now, down);
        }
        if let Some(live) = live
            && self.links.take_dial(now, self.prober.health())
        {
            self.links.dial(now, live, &self.table, &mut self.rt);
        }
    }

    /// Dials the probe targets, and gone members that are reported to have restarted. Returns
    /// whether all of them already had a link or a dial in flight.
    fn dial_missing(&mut self, now: Moment) -> bool {
        let hinted = self.table.hinted().into_iter().map(|peer| WantedLink {
            peer,
            answered_before: false,
            since: now.before(DIAL_YIELD),
        });
        let wanted = self.prober.wanted().chain(hinted);
        let missing: Vec<_> = wanted
            .filter(|it| self.links.is_unconnected(it.peer))
            .collect();
        for &WantedLink {
            peer,
            answered_before,
            since,
        } in &missing
        {
            let mut at = self.links.may_dial_at(now, peer);
            // Of two members that observe each other, the one with the smaller key dials first.
            if self.key() > peer && self.neighbors.observers().contains(&peer) {
                at = at.max(since + DIAL_YIELD);
            }
            // The home carries this member's signs of life, so only its backoff delays that dial.
            let is_urgent = answered_before || self.home.get() == Some(peer);
            if at > now {
                self.rt.timers.set_at_latest(Timer::Repair, at);
            } else if is_urgent || self.links.take_dial(now, self.prober.health()) {
                self.links.dial(now, peer, &self.table, &mut self.rt);
            }
        }
        missing.is_empty()
    }

    fn close_unused(&mut self, now: Moment) {
        let helpers = self.prober.helpers();
        let is_used = |peer| {
            self.prober.needs_link(peer)
                || self.neighbors.observers().contains(&peer)
                || self.joins.awaits_response(peer)
                || helpers.contains(&peer)
                || self.recruiter.is_probed_by(peer)
                || self.anti_entropy.peer() == Some(peer)
        };
        self.links.close_unused(now, is_used, &mut self.rt);
    }
}
