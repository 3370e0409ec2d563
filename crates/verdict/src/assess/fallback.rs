//! The heartbeat fallback: what heartbeats alone say of nodes that the mesh cannot judge.
//!
//! Where the in-tree controller acts within a minute, such nodes are left to it. Where it is a
//! slow backstop (relaxed regime) or off (external), somebody has to do what it did, and with
//! its caution: a silence counts by our own clock, only while our own calls succeed, and starts
//! anew after an outage or a relist; the Lease is read live before a write.
//!
//! In every regime, an unanswered heartbeat request marks such a node if it has an agent pod.

use std::time::Duration;

use swimlet_protocol::Moment;

use super::{Assessment, View};
use crate::constants::{IN_TREE_GRACE, LEASE_WATCHED_CAUTIOUS};
use crate::evidence::Evidence;
use crate::node::ReadyStatus;
use crate::regime::Regime;
use crate::state::{Node, WriteState};
use crate::table::Agent;
use crate::verdict::{Rule, Verdict};

impl View<'_> {
    /// What the rules say, and heartbeats alone where the rules leave a node to them.
    pub(crate) fn judge(&self, node: &Node) -> Option<Assessment> {
        self.assess(node).map(|found| self.fall_back(node, found))
    }

    fn fall_back(&self, node: &Node, found: Assessment) -> Assessment {
        if is_unjudged(found.verdict)
            && let Some(since) = self.unanswered_alone(node)
        {
            return self.expired(found, Rule::NoEcho, self.now.since(since));
        }
        if found.verdict == Verdict::Unmonitored && is_down_with_its_agent(node) {
            return self.expired(
                found,
                Rule::HeartbeatExpired,
                node.heartbeats.silent_for(self.now),
            );
        }
        if !self.is_left_to_heartbeats(found.verdict) {
            return found;
        }
        // Many that do not reach the API server are its fault, not theirs.
        let silent = node.heartbeats.silent_for(self.now);
        let silent = silent.min(self.now.since(self.api_floor.max(self.resumed)));
        let least = IN_TREE_GRACE * node.damping(self.now);
        let expired = silent >= least.max(node.heartbeats.two_observed_periods());
        if !expired && !keeps(node) {
            return found;
        }
        self.expired(found, Rule::HeartbeatExpired, silent)
    }

    /// Since when a heartbeat request has been unanswered, if that alone marks the node. A kubelet
    /// that is not Ready may have stopped syncing pods, and one that renews its Lease runs.
    fn unanswered_alone(&self, node: &Node) -> Option<Moment> {
        let since = node.unanswered_since()?;
        let watched = node.heartbeats.silent_for(self.now) >= LEASE_WATCHED_CAUTIOUS;
        let expired = node.is_ready() && watched && self.no_echo_suffices(node);
        (expired || keeps(node)).then_some(since)
    }

    fn expired(&self, found: Assessment, rule: Rule, silent: Duration) -> Assessment {
        Assessment {
            verdict: Verdict::HeartbeatSilent,
            rule,
            ripe: true,
            needs_silence: true,
            evidence: Evidence {
                began: self.now.before(silent),
                stood: silent,
                agent: Agent::Silent,
                ..found.evidence
            },
        }
    }

    /// Whether nobody but us watches this node's heartbeats, and the mesh cannot judge it.
    pub(crate) fn is_left_to_heartbeats(&self, verdict: Verdict) -> bool {
        self.watches_heartbeats() && is_unjudged(verdict)
    }

    /// Whether the node must be evaluated between two sweeps, because the Lease read that a decision
    /// needs is fresh for only a second.
    pub(crate) fn may_expire(&self, node: &Node) -> bool {
        (self.watches_heartbeats() && node.heartbeats.silent_long(self.now))
            || (node.requests.open.is_some() && self.no_echo_suffices(node))
    }

    /// Whether nobody but us acts on heartbeats within a minute.
    pub(crate) fn watches_heartbeats(&self) -> bool {
        matches!(self.regime, Some(Regime::Relaxed | Regime::External))
    }
}

/// Whether the node is Unknown already and has an agent pod, as after a restart of the whole cluster
/// from which it did not return. It is down, not unmonitored.
fn is_down_with_its_agent(node: &Node) -> bool {
    let ready = node.seen.ready.as_ref();
    node.requests.is_askable() && ready.is_some_and(|ready| ready.status == ReadyStatus::Unknown)
}

const fn is_unjudged(verdict: Verdict) -> bool {
    matches!(
        verdict,
        Verdict::Unmonitored | Verdict::Unverifiable | Verdict::MeshCutOff
    )
}

/// Whether what was written of it for its silence stands, and no heartbeat was seen since: its
/// Lease is not read any more, and after a relist nobody could say how long it has been silent.
fn keeps(node: &Node) -> bool {
    node.writing.is_some_and(|writing| {
        let moved = node.heartbeats.moved().unwrap_or(Moment::ORIGIN);
        writing.verdict == Verdict::HeartbeatSilent
            && matches!(
                writing.state,
                WriteState::Written | WriteState::Shown | WriteState::WouldWrite
            )
            && moved <= writing.at
    })
}
