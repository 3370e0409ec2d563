//! Node status and counters, for the status page, metrics and `explain`.

use std::time::Duration;

use swimlet_protocol::{MemberKey, Moment};

use crate::interface::account::Account;
use crate::interface::node::NodeRef;
use crate::interface::verdict::{Rule, Verdict};

/// A node's current verdict and status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Standing {
    /// The Node's name and UID.
    pub node: NodeRef,
    /// The member key of the node's agent.
    pub key: MemberKey,
    /// The current verdict.
    pub verdict: Verdict,
    /// The rule that produced the verdict.
    pub rule: Rule,
    /// The time since which the node has had this verdict.
    pub since: Moment,
    /// Whether the node has an open suspicion.
    pub suspected: bool,
    /// The number of distinct members with a current failure report about the node.
    pub accusers: usize,
    /// Whether the node has a hold.
    pub is_held: bool,
    /// When its agent was last heard.
    pub heard: Option<Moment>,
    /// A human-readable summary of the node's state.
    pub summary: String,
    /// What is wrong with the node, what has been done, and what comes next.
    pub account: Account,
    /// What remains of the node mark delay, while only the node's replicas are marked, or would be in
    /// observe mode.
    pub node_mark_in: Option<Duration>,
}

/// The judge's counters since its creation, and its current gauges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// The number of Nodes tracked.
    pub nodes: usize,
    /// Nodes with an open suspicion.
    pub suspects: usize,
    /// Answers awaited from verifiers.
    pub asks_open: usize,
    /// Failure and recovery reports received.
    pub reports: u64,
    /// Reports about members that are not the agent of a known Node.
    pub reports_unknown: u64,
    /// Reports that were too old, or older than a later answer.
    pub reports_stale: u64,
    /// Reports ignored because their accuser was recently refuted too often.
    pub reports_discredited: u64,
    /// Accusers evicted because a suspicion had reached its limit.
    pub accusers_overflow: u64,
    /// Verification rounds started.
    pub rounds: u64,
    /// Verifier answers accepted.
    pub answers: u64,
    /// Verifier answers that were unsolicited or too late.
    pub answers_unasked: u64,
    /// Verification requests dropped because too many were open.
    pub asks_overflow: u64,
    /// Lease reads requested.
    pub lease_reads: u64,
    /// Nodes not tracked because the limit was reached.
    pub nodes_overflow: u64,
    /// Members not tracked because the limit was reached.
    pub members_overflow: u64,
    /// Agents of deleted Nodes not tracked because the limit was reached.
    pub orphans_overflow: u64,
    /// Outputs dropped because the queue was full; they are decided again later.
    pub outputs_overflow: u64,
    /// Lease reads postponed because too many were in flight.
    pub lease_reads_put_off: u64,
    /// Decisions whose write outcome was never reported.
    pub outcomes_lost: u64,
    /// Incidents in which a node was marked, or would have been in observe mode.
    pub incidents: u64,
    /// Decisions to mark a node.
    pub decisions_written: u64,
    /// Marks reverted by a kubelet that no peer had reached.
    pub reverts: u64,
    /// Pauses of this process, whether reported or detected.
    pub suspensions: u64,
    /// Decisions invalidated by a newer Ready condition, a heartbeat or an answer.
    pub voided: u64,
}
