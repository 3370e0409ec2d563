//! Live reads of node Leases: the limit on reads in flight, and the heartbeat fallback's budget.

use std::time::Duration;

use swimlet_protocol::{Delay, Moment};

use crate::asking::pace;
use crate::constants::{
    ECHO_WITHIN, HEARD_WITHIN, HEARTBEAT_LOOK, HEARTBEAT_LOOK_FIRST, HEARTBEAT_LOOKS_PER_SECOND,
    HEARTBEAT_READS_MAX, LEASE_READ_INTERVAL, LEASE_READS_MAX,
};
use crate::evidence::nodes::Nodes;
use crate::evidence::state::Node;
use crate::interface::input::LeaseRead;
use crate::interface::outbox::Outbox;
use crate::interface::output::Output;
use crate::interface::standing::Stats;
use crate::time::Happened;

/// The reads that the Kubernetes client sends at once. Further ones wait in its queue.
const SENT_AT_ONCE: usize = 16;

#[derive(Clone, Debug, Default)]
pub(crate) struct LeaseReads {
    in_flight: usize,
    /// The part of [`LEASE_READS_MAX`] that a late process or a slow API server leaves unused.
    held_back: usize,
    /// When the latest successful read ended, if it was slow.
    slow_read_at: Option<Moment>,
    /// The number of nodes without an agent, which only the fallback monitors.
    fallback_nodes: u32,
    /// The reads that the fallback may still request before the next sweep.
    fallback_budget: u32,
    requested: u64,
    postponed: u64,
}

impl LeaseReads {
    /// Requests a read if the last one is older than `interval`, and returns whether it did.
    pub(crate) fn request(
        &mut self,
        now: Moment,
        node: &mut Node,
        interval: Duration,
        outbox: &mut Outbox,
    ) -> bool {
        let is_settled = node.is_marked() && !node.owes_revert(now);
        if is_settled || !node.heartbeats.read_is_due(now, interval) {
            return false;
        }
        if self.in_flight + self.held_back >= LEASE_READS_MAX {
            self.postponed += 1;
            return false;
        }
        let queued = outbox.push(Output::ReadLease(node.seen.node.clone()));
        if queued {
            node.heartbeats.start_read(now);
            self.in_flight += 1;
            self.requested += 1;
        }
        queued
    }

    /// Like [`Self::request`], for a node that is monitored by its heartbeats alone. A Lease that has
    /// stopped is read often enough to measure the silence; the others share the budget.
    pub(crate) fn request_for_fallback(
        &mut self,
        now: Moment,
        node: &mut Node,
        outbox: &mut Outbox,
    ) -> bool {
        let held_back = self.held_back * HEARTBEAT_READS_MAX / LEASE_READS_MAX;
        if self.fallback_budget == 0 || self.in_flight + held_back >= HEARTBEAT_READS_MAX {
            return false;
        }
        let interval = if node.heartbeats.missed_two_periods(now) {
            LEASE_READ_INTERVAL
        } else {
            let turn = Duration::from_secs(1) * self.fallback_nodes / HEARTBEAT_LOOKS_PER_SECOND;
            turn.max(if node.heartbeats.period_is_known() {
                HEARTBEAT_LOOK
            } else {
                HEARTBEAT_LOOK_FIRST
            })
        };
        let requested = self.request(now, node, interval, outbox);
        self.fallback_budget -= u32::from(requested);
        requested
    }

    /// Sets the limit on reads in flight.
    ///
    /// A stall discards every read, and reading them all again at once would cause the next stall. While
    /// the API server is slow, a read that waits in the client's queue ends too late to allow a mark.
    pub(crate) fn set_limit(&mut self, now: Moment, nodes: usize, delay: Delay) {
        let most = if self.are_slow(now) {
            SENT_AT_ONCE
        } else {
            LEASE_READS_MAX
        };
        self.held_back = LEASE_READS_MAX - pace::burst(LEASE_READS_MAX, nodes, delay).min(most);
    }

    /// Whether the latest read is recent, and shows a slow API server.
    pub(crate) fn are_slow(&self, now: Moment) -> bool {
        self.slow_read_at.is_younger(now, HEARD_WITHIN)
    }

    /// Gives the fallback its budget for the next second.
    pub(crate) fn renew_budget(&mut self, now: Moment, nodes: &Nodes) {
        let agentless = nodes.values().filter(|node| !node.had_agent(now)).count();
        self.fallback_nodes = u32::try_from(agentless).unwrap_or(u32::MAX);
        self.fallback_budget = 2 * HEARTBEAT_LOOKS_PER_SECOND;
    }

    /// Records the result of a read.
    pub(crate) fn complete(&mut self, now: Moment, node: &mut Node, read: LeaseRead) {
        if let Some(asked_at) = node.heartbeats.read_asked_at()
            && read != LeaseRead::Failed
        {
            self.slow_read_at = (now.since(asked_at) > ECHO_WITHIN).then_some(now);
        }
        self.release(node);
        node.heartbeats.complete_read(now, read);
    }

    /// Gives up the node's read if it has timed out.
    pub(crate) fn expire(&mut self, now: Moment, node: &mut Node) {
        if node.heartbeats.expire(now) {
            self.in_flight = self.in_flight.saturating_sub(1);
        }
    }

    /// Stops counting the node's read, if it has one in flight.
    pub(crate) fn release(&mut self, node: &Node) {
        if node.heartbeats.in_flight() {
            self.in_flight = self.in_flight.saturating_sub(1);
        }
    }

    pub(crate) fn add_to(&self, stats: &mut Stats) {
        stats.lease_reads += self.requested;
        stats.lease_reads_put_off += self.postponed;
    }
}

#[cfg(test)]
mod tests;
