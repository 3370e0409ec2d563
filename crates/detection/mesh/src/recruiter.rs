//! Recruits extra observers when too few of the assigned ones reach this member.
//!
//! A probe request that names its own sender asks the receiver to become an observer. Without
//! that, a member's failure would go unnoticed where a network policy blocks its observers, or
//! where many of them failed at once.

use std::collections::BTreeSet;

use rand::seq::SliceRandom;
use swimlet_protocol::{Few, MemberKey, Moment};

use crate::constants::{INBOUND_MIN, MISSING_INTERVAL, PROBE_LATE, THIN_AFTER};
use crate::links::Links;
use crate::prober::Prober;
use crate::runtime::Runtime;
use crate::table::Table;

/// Tracks the peers that probe this member, and those recruited to.
#[derive(Debug)]
pub(crate) struct Recruiter {
    /// The last probe from each peer within [`THIN_AFTER`]. Bounded by the number of links.
    probed_by: Few<MemberKey, Moment>,
    /// At most [`INBOUND_MIN`].
    recruits: BTreeSet<MemberKey>,
    recruited_at: Moment,
}

impl Recruiter {
    pub(crate) const fn new(now: Moment) -> Self {
        Self {
            probed_by: Few::new(),
            recruits: BTreeSet::new(),
            recruited_at: now,
        }
    }

    /// Records an incoming probe. Returns whether it looks like a retry of the previous one.
    pub(crate) fn on_probe(&mut self, now: Moment, from: MemberKey) -> bool {
        let before = self.probed_by.insert(from, now);
        before.is_some_and(|at| now.since(at) <= MISSING_INTERVAL + PROBE_LATE)
    }

    pub(crate) fn is_probed_by(&self, peer: MemberKey) -> bool {
        self.probed_by.contains_key(&peer)
    }

    pub(crate) fn is_recruit(&self, peer: MemberKey) -> bool {
        self.recruits.contains(&peer)
    }

    /// Restarts the wait after a process pause, during which no probe could arrive.
    pub(crate) const fn resume(&mut self, now: Moment) {
        self.recruited_at = now;
    }

    /// Recruits observers, and dials the assigned ones, if too few of those sent a probe recently.
    pub(crate) fn sweep(
        &mut self,
        now: Moment,
        observers: &[MemberKey],
        prober: &mut Prober,
        links: &mut Links,
        table: &Table,
        rt: &mut Runtime,
    ) {
        self.probed_by.retain(|_, at| now.since(*at) <= THIN_AFTER);
        if now.since(self.recruited_at) < THIN_AFTER {
            return;
        }
        let probes = |key: &MemberKey| self.probed_by.contains_key(key);
        let active = observers.iter().filter(|key| probes(key)).count();
        let lacking = INBOUND_MIN.min(observers.len()).saturating_sub(active);
        if lacking == 0 {
            self.recruits.clear();
            return;
        }
        self.recruited_at = now;
        // Only recruits count here: other peers may have sent just one indirect probe.
        self.recruits.retain(probes);
        let is_candidate = |recruits: &BTreeSet<_>, key: MemberKey| {
            !observers.contains(&key) && !recruits.contains(&key)
        };
        let linked = links.peers();
        let mut peers: Vec<_> = linked
            .filter(|&key| is_candidate(&self.recruits, key))
            .collect();
        peers.shuffle(&mut rt.rng);
        peers.truncate(lacking.saturating_sub(self.recruits.len()));
        self.recruits.extend(peers);
        for &peer in &self.recruits {
            prober.request_observer(peer, rt);
        }
        // Most links lead to observers, so more may be needed. The request follows the handshake.
        for _ in self.recruits.len()..lacking {
            if let Some(peer) = table.sample(&mut rt.rng, |key| is_candidate(&self.recruits, key))
                && links.dial_paced(now, peer, prober.health(), table, rt)
            {
                self.recruits.insert(peer);
            }
        }
        // A firewall may allow connections in this direction only.
        for &peer in observers {
            links.dial_paced(now, peer, prober.health(), table, rt);
        }
    }
}
