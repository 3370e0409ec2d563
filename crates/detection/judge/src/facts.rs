//! The facts about one node: plain values that the evidence yields, and all that the rules read.

mod expiry;
mod kubelet;
mod node_route;
mod peers;
mod proof;
pub(crate) mod shared_cause;
pub(crate) mod silence;
mod unanswered;
pub(crate) mod view;

use std::time::Duration;

use swimlet_protocol::Moment;

pub(crate) use self::expiry::Expiry;
pub(crate) use self::kubelet::{Kubelet, PodEcho, PodRequest};
pub(crate) use self::peers::{Peers, Reachability};
pub(crate) use self::proof::MissingProof;
pub(crate) use self::unanswered::{NodeRequest, StallSigns, Unanswered};
use crate::constants::{AGENT_DOUBTED_FOR, IN_TREE_GRACE, JUST_REVERTED_WITHIN};
use crate::evidence::state::{Node, WriteState};
use crate::evidence::suspicion::{Extent, Suspicion};
use crate::facts::view::View;
use crate::interface::config::Step;
use crate::interface::input::SeenShare;
use crate::interface::mode::Mode;
use crate::interface::node::ReadyStatus;
use crate::interface::switches::Switches;
use crate::interface::verdict::Verdict;
use crate::time::Happened;

/// What is true of one node now. It has no clock, so rules can measure only a [`crate::facts::silence::Silence`].
#[derive(Clone, Debug)]
pub(crate) struct Facts {
    /// The rules that a test has turned off.
    pub(crate) switches: Switches,
    pub(crate) peers: Peers,
    pub(crate) kubelet: Kubelet,
    /// `None` if the node has proof of life, or needs none because it has no agent.
    pub(crate) missing_proof: Option<MissingProof>,
    /// `None` unless the kubelet has been silent for 15 minutes, or a longer grace period.
    pub(crate) expiry: Option<Expiry>,
    /// The failure threshold of the first step: 1 s by default, and longer for a node that flaps.
    pub(crate) threshold: Duration,
    /// The status of the Node's Ready condition, from any writer.
    pub(crate) status: Option<ReadyStatus>,
    /// The verdict with which swimlet has marked the node, or is about to.
    pub(crate) marked_as: Option<Verdict>,
    /// That verdict, once it is applied and while no heartbeat has followed.
    pub(crate) applied_mark: Option<Verdict>,
    pub(crate) hang_mark: HangMark,
    /// The kubelet reverted a mark in the last 30 s.
    pub(crate) has_just_reverted: bool,
    /// Peers have found both the agent and the kubelet gone within the grace period. On a thrashing host,
    /// the agent answers now and then.
    pub(crate) has_recently_lost_agent_and_kubelet: bool,
    /// The kubelet has announced a shutdown, and has not contradicted that.
    pub(crate) is_shutting_down: bool,
    /// How many nodes failed within a minute of this one.
    pub(crate) extent: Extent,
    /// A node that became unreachable in the last minute has sent a heartbeat since.
    pub(crate) others_live: bool,
    /// An API server was just lost, and an unreachable node has echoed.
    pub(crate) stalled_watches_are_likely: bool,
    /// A control request through a Node could not be written, no other is pending, and few suspects have a pending
    /// request.
    pub(crate) node_controls_fail: bool,
    /// Kubernetes' own detection is slow or off.
    pub(crate) is_only_detector: bool,
    /// A decision about the node is only reported, and its kubelet gets no requests.
    pub(crate) is_observed_without_requests: bool,
}

/// The state of the rule for a hung host on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HangMark {
    /// The rule is off, another rule has marked the replicas, or in the last minute the agent stayed silent although
    /// its kubelet answered. Busy pods starve the agent first, and then slow its kubelet down for longer than the rule
    /// waits.
    RuledOut,
    Possible,
    /// It has marked the replicas, and the kubelet has answered neither its request nor a check of its port.
    AwaitsKubelet,
    /// It has marked the replicas, and nothing more is awaited.
    Made,
}

impl Facts {
    pub(crate) fn is_ready(&self) -> bool {
        self.status == Some(ReadyStatus::True)
    }

    pub(crate) fn is_unknown(&self) -> bool {
        self.status == Some(ReadyStatus::Unknown)
    }
}

/// What may hold back a mark. It depends on when the failure began, so it is gathered last.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) is_on_hold: bool,
    pub(crate) is_paused: bool,
    /// Many nodes have lacked proof of life together within the grace period.
    pub(crate) has_shared_cause: bool,
    /// More than half of all kubelets, marked ones included, have failed within the grace period.
    pub(crate) have_most_kubelets_failed: bool,
    /// An unreachable node has just echoed while this aggregator saw no majority.
    pub(crate) is_partitioned: bool,
    /// The share of live nodes among those that existed when the failure began.
    pub(crate) seen: SeenShare,
    /// Most of the cluster answers now, and did when the node was last found silent.
    pub(crate) is_quorum_confirmed: bool,
    /// One more mark would exceed the limit of one of the node's pools.
    pub(crate) is_pool_full: bool,
    /// At least two hosts, and more than a tenth of the monitored nodes, hang or were recently marked for a hang.
    pub(crate) do_too_many_hang: bool,
    pub(crate) has_several_zones: bool,
}

/// What has disturbed this aggregator within a step's settling time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Disruptions {
    pub(crate) stall: bool,
    pub(crate) election_or_outage: bool,
    /// The node's own failure can have caused that election or API outage.
    pub(crate) node_explains_it: bool,
    pub(crate) lost_quorum: bool,
}

impl View<'_> {
    /// Gathers what is true of the node now into one value. The rules read nothing else when they decide whether to
    /// mark it.
    pub(crate) fn facts(&self, node: &Node) -> Facts {
        let (now, peers) = (self.now, self.peers(node));
        let mark = node.is_marked().then(|| node.marks.write()).flatten();
        let applied_mark = mark.filter(|mark| {
            mark.state != WriteState::Pending && !node.heartbeats.last_heartbeat().is_after(mark.at)
        });
        let mode = |default| node.policy.as_ref().map_or(default, |policy| policy.mode);
        let reverted_at = node.objections.reverted_at();
        Facts {
            switches: self.switches,
            kubelet: self.kubelet(node, peers.silence.began()),
            has_recently_lost_agent_and_kubelet: peers.has_lost_agent_and_kubelet
                || (node.lost_agent_and_kubelet_at).is_younger(now, IN_TREE_GRACE),
            peers,
            missing_proof: self.missing_proof(node),
            expiry: self.expiry(node),
            threshold: node.threshold(Step::Replicas, now),
            status: node.status(),
            marked_as: mark.map(|mark| mark.verdict),
            applied_mark: applied_mark.map(|mark| mark.verdict),
            hang_mark: self.hang_mark(node),
            has_just_reverted: reverted_at.is_within(now, JUST_REVERTED_WITHIN),
            is_shutting_down: node.is_shutting_down(),
            extent: node
                .suspicion
                .as_ref()
                .map_or(Extent::One, Suspicion::extent),
            others_live: self.census.cut_off_from_peers > 0,
            stalled_watches_are_likely: self.echoes.stalled_watches_are_likely(now),
            node_controls_fail: self.echoes.node_controls_fail(),
            is_only_detector: self.api.is_only_detector(),
            is_observed_without_requests: self.mode_without_requests.map(mode)
                == Some(Mode::Observe),
        }
    }

    /// Whether the hung-host rule may mark the node's replicas, or already has. The rule is ruled out if the agent
    /// recently stayed silent although its kubelet answered: that host is probably only busy, and its pods still serve.
    fn hang_mark(&self, node: &Node) -> HangMark {
        let awaits_kubelet = |since| {
            node.requests.open_since().is_some()
                && !node.contact.kubelet_verified_at().is_after(since)
        };
        let is_agent_doubted = (node.lost_only_agent_at).is_younger(self.now, AGENT_DOUBTED_FOR);
        match node.marks.pods().map(|mark| mark.decision) {
            None if self.marks_hung_hosts && !is_agent_doubted => HangMark::Possible,
            Some(it) if it.is_for_hang && awaits_kubelet(it.at) => HangMark::AwaitsKubelet,
            Some(it) if it.is_for_hang => HangMark::Made,
            _ => HangMark::RuledOut,
        }
    }

    /// Gathers what may suppress the mark for a failure that began at `began`: a hold, a pause, a shared cause, the
    /// hang limit and the circuit breakers.
    pub(crate) fn limits(&self, node: &Node, began: Moment) -> Limits {
        let shared_cause_at = self.breakers.shared_cause_seen_at();
        let most_failed_at = self.breakers.most_kubelets_failed_at;
        // The last heartbeat may predate most Nodes, which `seen` would then leave out. So count from when the kubelet
        // became overdue.
        let failed_at = self.overdue_since(node).at_least(began);
        Limits {
            is_on_hold: node.seen.hold,
            is_paused: self.breakers.is_paused(),
            has_shared_cause: shared_cause_at.is_younger(self.now, IN_TREE_GRACE),
            have_most_kubelets_failed: most_failed_at.is_younger(self.now, IN_TREE_GRACE),
            is_partitioned: self.echoes.is_partitioned(self.now),
            seen: self.census.seen_of_nodes_at(self.after_list(failed_at)),
            is_quorum_confirmed: self.has_quorum_since(began) && self.majority_confirms(node),
            is_pool_full: self.breakers.pools.would_exceed_limit(node),
            do_too_many_hang: self.census.exceeds_hang_limit(),
            has_several_zones: self.census.several_zones,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
