//! The choice of an agent's home aggregator, which receives its self-reports.

use std::collections::{BTreeMap, BTreeSet};

use swimlet_protocol::{MemberKey, Moment};

use crate::constants::{AGGREGATORS_MAX, HOME_SHUNNED, REPAIR_DELAY};
use crate::key_index::mix;
use crate::local::Local;
use crate::table::Table;
use crate::timers::{Timer, Timers};

/// The home aggregator, and those that recently failed in that role.
#[derive(Debug, Default)]
pub(crate) struct Home {
    current: Option<MemberKey>,
    avoided_until: BTreeMap<MemberKey, Moment>,
}

impl Home {
    pub(crate) const fn get(&self) -> Option<MemberKey> {
        self.current
    }

    /// Returns the home aggregator unless it recently failed.
    pub(crate) fn healthy(&self) -> Option<MemberKey> {
        self.current
            .filter(|home| !self.avoided_until.contains_key(home))
    }

    /// Returns the aggregators to keep links to. An aggregator keeps all others. An agent keeps its
    /// home, the first by rendezvous hash that has not recently failed.
    pub(crate) fn select(
        &mut self,
        now: Moment,
        local: &Local,
        table: &Table,
    ) -> BTreeSet<MemberKey> {
        self.avoided_until.retain(|_, until| *until > now);
        let all = table.aggregators().iter().copied();
        if local.is_aggregator() {
            return all.take(AGGREGATORS_MAX).collect();
        }
        let rank = |key: &MemberKey| mix(key.0 ^ mix(local.key().0));
        let healthy = all
            .clone()
            .filter(|key| !self.avoided_until.contains_key(key));
        self.current = healthy.max_by_key(rank).or_else(|| all.max_by_key(rank));
        self.current.into_iter().collect()
    }

    /// Switches to another aggregator if `peer`, which does not answer, is the home.
    pub(crate) fn on_failure(&mut self, now: Moment, peer: MemberKey, timers: &mut Timers) {
        if self.current == Some(peer) {
            self.avoided_until.insert(peer, now + HOME_SHUNNED);
            self.current = None;
            timers.set_at_latest(Timer::Repair, now + REPAIR_DELAY);
        }
    }

    /// Keeps a home that answers again. It was chosen although it had failed because all others had
    /// too, so the fault was probably this member's, and a move would cost two handshakes.
    pub(crate) fn on_answer(&mut self, peer: MemberKey) {
        if self.current == Some(peer) {
            self.avoided_until.remove(&peer);
        }
    }

    pub(crate) fn on_gone(&mut self, peer: MemberKey) {
        self.current.take_if(|home| *home == peer);
    }
}
