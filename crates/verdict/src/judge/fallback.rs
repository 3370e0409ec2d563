//! What the regime means for the judge, and the heartbeats that it watches because of it.

use std::time::Duration;

use swimlet_protocol::{Moment, NodeName};

use super::Judge;
use crate::constants::{
    HEARTBEAT_LOOK, HEARTBEAT_LOOK_FIRST, HEARTBEAT_LOOKS_PER_SECOND, HEARTBEAT_READS_MAX,
    LEASE_READ_INTERVAL,
};
use crate::output::Notice;
use crate::regime::RegimeSeen;
use crate::state::Node;
use crate::verdict::Rule;

/// Leases read for the fallback: which nodes there are, and what the budget still allows.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Watched {
    /// Nodes that only their heartbeats speak of.
    nodes: u32,
    /// Reads that may still be asked for before the next sweep.
    left: u32,
}

impl Judge {
    /// What holds for one regime only holds no more in another one.
    pub(super) fn regime_seen(&mut self, seen: RegimeSeen) {
        self.regime = seen;
        self.settle_waiting();
        self.hurry();
    }

    /// Says once that Leases are slower than the in-tree controller expects; a new leader says
    /// it again.
    pub(super) fn watch_leases(&mut self) {
        let news = self.regime.unsafe_leases && !self.unsafe_leases_told;
        self.unsafe_leases_told &= self.regime.unsafe_leases;
        if news && self.leader {
            self.unsafe_leases_told = true;
            self.notice(Notice::UnsafeLeases);
        }
    }

    /// Whether this node's heartbeats are to be looked at between two sweeps: the read that a
    /// decision rests on is fresh for a second only.
    pub(super) fn may_expire(&self, node: &Node) -> bool {
        let view = self.view();
        (view.watches_heartbeats() && node.heartbeats.silent_long(self.now))
            || (node.requests.open.is_some() && view.no_echo_suffices(node))
    }

    /// Another second's worth of reads.
    pub(super) fn renew_heartbeat_budget(&mut self) {
        let now = self.now;
        let nodes = self.world.nodes.values();
        let nodes = nodes.filter(|node| !node.had_agent(now)).count();
        self.watched = Watched {
            nodes: u32::try_from(nodes).unwrap_or(u32::MAX),
            left: 2 * HEARTBEAT_LOOKS_PER_SECOND,
        };
    }

    /// Has the Lease of a node read that only its heartbeats speak of. One that stands still is
    /// read at the pace at which a silence is measured, the others in turn.
    pub(super) fn watch_heartbeats(&mut self, name: &NodeName) {
        let Some(node) = self.world.nodes.get(name) else {
            return;
        };
        let interval = if node.heartbeats.silent_long(self.now) {
            LEASE_READ_INTERVAL
        } else {
            let turn = Duration::from_secs(1) * self.watched.nodes / HEARTBEAT_LOOKS_PER_SECOND;
            turn.max(if node.heartbeats.pace_is_known() {
                HEARTBEAT_LOOK
            } else {
                HEARTBEAT_LOOK_FIRST
            })
        };
        if self.watched.left == 0 || self.lease_reads >= HEARTBEAT_READS_MAX {
            return;
        }
        let before = self.stats.lease_reads;
        self.read_lease(name, interval);
        if self.stats.lease_reads > before {
            self.watched.left -= 1;
            // Whoever found no room is among the first of the next look.
            self.turn = self.turn.wrapping_add(1);
        }
    }

    /// Why the Unknown of a node whose heartbeats expired is withheld.
    ///
    /// Silent Leases do not lift the circuit breakers here, because they are the only evidence. A
    /// missing echo does, because control requests back it. Shares are counted on all Nodes.
    /// A pool's limit does not apply: it must not block what Kubernetes alone would mark.
    pub(super) fn withheld_from_silent(&self, node: &Node, began: Moment) -> Option<Rule> {
        let [minority, beyond_share, _] = self.switches.brakes;
        let there = began.max(self.listed.unwrap_or(self.now));
        let seen = self.census.seen_of_those_at(there);
        let nodes = self.world.nodes.values();
        let unknown = nodes.filter(|node| node.bears_ours()).count();
        let unknown = unknown + usize::from(!node.bears_ours());
        let all = self.world.nodes.len();
        if node.seen.hold {
            Some(Rule::Hold)
        } else if self.paused {
            Some(Rule::Paused)
        } else if self.view().no_echo_lifts_breakers(node) {
            None
        } else if minority && seen.of > 0 && !seen.is_majority() {
            Some(Rule::BrakeMinority)
        } else if beyond_share && self.config.brake_share_max.exceeded_by(unknown, all) {
            Some(Rule::BrakeShare)
        } else {
            None
        }
    }
}
