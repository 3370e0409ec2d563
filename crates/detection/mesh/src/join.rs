//! Joining the mesh through seed addresses.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt;
use rand::seq::{IteratorRandom, SliceRandom};
use swimlet_protocol::{MemberKey, Moment};

use crate::constants::{
    ISLAND_MAX, JOIN_GIVE_UP, JOIN_PARALLEL, JOIN_RETRY_MAX, JOIN_RETRY_MIN, PEERS_MAX,
    REJOIN_AFTER, RESEED_EACH, RESEED_INTERVAL, RESEED_LONELY, SEARCH_AFTER, SEEDS_MAX,
};
use crate::links::Links;
use crate::local::Local;
use crate::runtime::Runtime;
use crate::table::Table;
use crate::timers::{Timer, Timers};

/// Decides when to join, and through which addresses.
#[derive(Debug)]
pub(crate) struct Joins {
    started: Moment,
    /// Configured or resolved addresses.
    seeds: Vec<SocketAddr>,
    /// Addresses remembered from an earlier run.
    peers: Vec<SocketAddr>,
    attempts: BTreeMap<SocketAddr, Attempt>,
    /// The number of rounds since the last success, for the backoff.
    rounds: u32,
    /// Whether a sync was answered since this member last lost all its links.
    joined: bool,
    unlinked_since: Option<Moment>,
    /// Whether this member was out of contact with the aggregators at the last sweep.
    without_aggregator: bool,
    /// The number of searches for an aggregator, which try the seeds in turn.
    searches: u64,
}

/// A join in flight.
#[derive(Debug)]
struct Attempt {
    since: Moment,
    /// The member at the address, known once the link is up.
    peer: Option<MemberKey>,
}

impl Joins {
    pub(crate) fn new(now: Moment, mut seeds: Vec<SocketAddr>, mut peers: Vec<SocketAddr>) -> Self {
        seeds.truncate(SEEDS_MAX);
        peers.truncate(PEERS_MAX);
        Self {
            started: now,
            seeds,
            peers,
            attempts: BTreeMap::new(),
            rounds: 0,
            joined: false,
            unlinked_since: None,
            without_aggregator: false,
            searches: 0,
        }
    }

    pub(crate) const fn is_joined(&self) -> bool {
        self.joined
    }

    pub(crate) const fn is_without_aggregator(&self) -> bool {
        self.without_aggregator
    }

    /// Returns whether this member has joined and no attempt is in flight.
    pub(crate) fn is_settled(&self) -> bool {
        self.joined && self.attempts.is_empty()
    }

    /// Returns whether this member has not joined yet, or started only seconds ago.
    pub(crate) fn is_newcomer(&self, now: Moment) -> bool {
        !self.joined || now.since(self.started) < JOIN_RETRY_MAX
    }

    /// Returns whether this peer's response to a join is outstanding.
    pub(crate) fn awaits_response(&self, peer: MemberKey) -> bool {
        self.attempts
            .values()
            .any(|attempt| attempt.peer == Some(peer))
    }

    /// Handles [`Timer::Join`], and returns the addresses to join through.
    pub(crate) fn next_round(
        &mut self,
        now: Moment,
        local: &Local,
        table: &Table,
        rt: &mut Runtime,
    ) -> Vec<SocketAddr> {
        if self.joined {
            return self.unknown_seeds(local, table);
        }
        let mut addresses = self.candidates(local);
        addresses.shuffle(&mut rt.rng);
        let room = JOIN_PARALLEL.saturating_sub(self.attempts.len());
        // Two aggregators that start together and join only through each other would form an
        // island.
        let count = if local.is_aggregator() {
            room
        } else {
            room.min(1)
        };
        let delay = JOIN_RETRY_MIN * 2_u32.pow(self.rounds.min(8));
        self.rounds = self.rounds.saturating_add(1);
        let delay = rt.jittered(delay.min(JOIN_RETRY_MAX));
        rt.timers.set(Timer::Join, now + delay);
        addresses.into_iter().rev().take(count).collect()
    }

    /// Returns the seeds that are no members of a small mesh. Aggregators that cannot reach each other
    /// form islands, and only a member that joins them all is known to the leader.
    fn unknown_seeds(&self, local: &Local, table: &Table) -> Vec<SocketAddr> {
        if table.mesh_size() >= ISLAND_MAX {
            return Vec::new();
        }
        let is_known =
            |seed: &SocketAddr| table.members().any(|it| it.record.addresses.contains(seed));
        let mut seeds = self.candidates(local);
        seeds.retain(|seed| self.seeds.contains(seed) && !is_known(seed));
        seeds.truncate(JOIN_PARALLEL);
        seeds
    }

    /// Handles [`Timer::Reseed`], and returns an address to join through again.
    ///
    /// This merges halves of a mesh that forgot each other. It also finds aggregators that all left
    /// and returned: they know no members, and no member dials one that left.
    pub(crate) fn reseed(
        &mut self,
        now: Moment,
        local: &Local,
        table: &Table,
        rt: &mut Runtime,
    ) -> Option<SocketAddr> {
        let delay = if self.without_aggregator {
            aggregator_search_delay(table, rt)
        } else {
            rt.jittered(RESEED_INTERVAL)
        };
        rt.timers.set(Timer::Reseed, now + delay);
        if !self.without_aggregator && !rt.rng.random_ratio(1, table.search_divisor()) {
            return None;
        }
        let mut addresses = self.candidates(local);
        if self.without_aggregator && !self.seeds.is_empty() {
            addresses.retain(|address| self.seeds.contains(address));
            // Searches are minutes apart in a large mesh, and random ones could keep missing the last live seed.
            self.searches += 1;
            let turn = local.key().0.wrapping_add(self.searches);
            return Some(addresses[turn.checked_rem(addresses.len() as u64)? as usize]);
        }
        addresses.into_iter().choose(&mut rt.rng)
    }

    /// Records an attempt. Returns `false` if one is already in flight to that address.
    pub(crate) fn begin(
        &mut self,
        now: Moment,
        address: SocketAddr,
        links: &Links,
        table: &Table,
        rt: &mut Runtime,
    ) -> bool {
        let attempt = Attempt {
            since: now,
            peer: None,
        };
        if self.attempts.insert(address, attempt).is_some() {
            return false;
        }
        rt.stats.joins += 1;
        rt.timers.sweep_by(now + JOIN_GIVE_UP);
        // The transport does not report a second connection to a linked peer.
        let has_address = |peer: &MemberKey| {
            let record = table.record(*peer);
            record.is_some_and(|record| record.addresses.contains(&address))
        };
        if let Some(peer) = links.peers().find(has_address) {
            self.on_link_up(peer, address);
        }
        true
    }

    pub(crate) fn on_link_up(&mut self, peer: MemberKey, address: SocketAddr) {
        if let Some(attempt) = self.attempts.get_mut(&address) {
            attempt.peer = Some(peer);
        }
    }

    pub(crate) fn on_link_down(&mut self, peer: MemberKey) {
        self.attempts
            .retain(|_, attempt| attempt.peer != Some(peer));
    }

    /// Ends an attempt without scheduling another.
    pub(crate) fn abandon(&mut self, address: SocketAddr) {
        self.attempts.remove(&address);
    }

    pub(crate) fn on_failed(&mut self, now: Moment, address: SocketAddr, timers: &mut Timers) {
        self.abandon(address);
        if !self.joined {
            timers.set_at_latest(Timer::Join, now + JOIN_RETRY_MIN);
        }
    }

    /// Records the end of a peer's sync response, which completes the join.
    /// One more round follows for [`Self::unknown_seeds`], once gossip has had time to announce them.
    pub(crate) fn on_synced(&mut self, now: Moment, peer: MemberKey, timers: &mut Timers) {
        self.on_link_down(peer);
        if !self.joined {
            self.set_joined(timers);
            timers.set(Timer::Join, now + JOIN_RETRY_MAX);
        }
    }

    pub(crate) fn set_joined(&mut self, timers: &mut Timers) {
        self.rounds = 0;
        if !std::mem::replace(&mut self.joined, true) {
            timers.cancel(Timer::Join);
        }
    }

    pub(crate) fn set_seeds(
        &mut self,
        now: Moment,
        mut seeds: Vec<SocketAddr>,
        timers: &mut Timers,
    ) {
        seeds.truncate(SEEDS_MAX);
        if seeds != self.seeds && !self.joined {
            self.restart(now, timers);
        }
        self.seeds = seeds;
    }

    /// Joins again at once, without backoff.
    pub(crate) fn restart(&mut self, now: Moment, timers: &mut Timers) {
        self.joined = false;
        self.rounds = 0;
        timers.set_at_latest(Timer::Join, now);
    }

    /// Expires attempts, and goes back to the seeds if no aggregator is in contact or no link is left.
    pub(crate) fn sweep(&mut self, now: Moment, links: &Links, table: &Table, rt: &mut Runtime) {
        self.attempts
            .retain(|_, attempt| now.since(attempt.since) < JOIN_GIVE_UP);
        // The table alone cannot show that the aggregators are gone: too few accusers may be left, and
        // only an aggregator broadcasts another's failure.
        let mut aggregators = table
            .aggregators()
            .iter()
            .filter_map(|&key| table.member(key));
        let without = !table.has_live_aggregator()
            || aggregators.all(|aggregator| now.since(aggregator.heard) >= SEARCH_AFTER);
        if !std::mem::replace(&mut self.without_aggregator, without) && without {
            let delay = aggregator_search_delay(table, rt);
            rt.timers.set_at_latest(Timer::Reseed, now + delay);
        }
        if links.len() > 0 {
            self.unlinked_since = None;
            return;
        }
        let since = *self.unlinked_since.get_or_insert(now);
        if self.joined && now.since(since) >= REJOIN_AFTER {
            self.restart(now, &mut rt.timers);
        }
    }

    /// Returns the addresses that are neither this member's own nor being tried.
    fn candidates(&self, local: &Local) -> Vec<SocketAddr> {
        let mut candidates: Vec<SocketAddr> = Vec::new();
        for address in self.seeds.iter().chain(&self.peers) {
            let taken = local.record().addresses.contains(address)
                || self.attempts.contains_key(address)
                || candidates.contains(address);
            if !taken {
                candidates.push(*address);
            }
        }
        candidates
    }
}

/// Returns the delay before the next join attempt while no aggregator is in contact.
///
/// All members may search at once, and one that finds an aggregator is enough. The delay is spread
/// so that some retry soon, and the whole mesh makes about fifty attempts per second.
fn aggregator_search_delay(table: &Table, rt: &mut Runtime) -> Duration {
    let members = u32::try_from(table.mesh_size()).unwrap_or(u32::MAX);
    let longest = RESEED_LONELY.max(RESEED_EACH.saturating_mul(members));
    rt.rng.random_range(RESEED_LONELY / 2..=longest)
}
