//! The judge's state for one node, as shown by `explain`.

use std::time::Duration;

use swimlet_protocol::Moment;

use crate::constants::ROUNDS_MIN;
use crate::interface::account::Missing;
use crate::interface::evidence::{Evidence, Witness};
use crate::interface::node::{NodeSeen, ReadyCondition, ReadyStatus};
use crate::interface::pods::PodOrder;
use crate::interface::standing::Standing;
use crate::interface::table::Port;
use crate::interface::verdict::{Rule, Verdict};

/// The judge's state and evidence for one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The node's current verdict and status.
    pub standing: Standing,
    /// The Node as the watch showed it last.
    pub seen: NodeSeen,
    /// The current assessment; `None` while a suspicion is too recent to assess.
    pub found: Option<Found>,
    /// The rule that suppresses marking, if the node would otherwise be marked.
    pub withheld: Option<Rule>,
    /// Whether this judge may mark nodes now: it leads, its initial wait is over and its Node cache
    /// is fresh.
    pub may_write: bool,
    /// Whether the evidence for [`Verdict::Unreachable`] is complete and counts, whatever the Node's condition.
    pub is_confirmed_unreachable: bool,
    /// What is to become of the node's pods.
    pub pod_order: PodOrder,
    /// The failure threshold for what cannot be undone, such as the Node's mark without a delay.
    pub node_threshold: Duration,
    /// The members whose probes of the agent fail, longest wait first. At most
    /// [`ACCUSERS_MAX`](crate::constants::ACCUSERS_MAX).
    pub accusers: Vec<Accusation>,
    /// The latest result of each verifier, newest first.
    pub verifier_results: Vec<VerifierResult>,
    /// When the last heartbeat was seen, of whatever kind.
    pub heartbeat: Option<Moment>,
    /// The agent's self-check state, if it has reported.
    pub self_report: Option<SelfReport>,
    /// One time per past incident, oldest first: when the Node was marked, or else when the mark of its pods ended.
    pub incidents: Vec<Moment>,
}

impl Explanation {
    /// The Node's Ready condition, if that is Unknown.
    #[must_use]
    pub fn unknown(&self) -> Option<&ReadyCondition> {
        (self.seen.ready.as_ref()).filter(|ready| ready.status == ReadyStatus::Unknown)
    }

    /// The current assessment, if it points to [`Verdict::Unreachable`].
    #[must_use]
    pub fn host_silence(&self) -> Option<&Found> {
        (self.found.as_ref()).filter(|found| found.verdict == Verdict::Unreachable)
    }

    /// Whether the mark of its replicas permits what cannot be undone, while the Node waits for its delay. The failure
    /// must have lasted as long as the Node's mark would need without that delay.
    #[must_use]
    pub fn do_marked_replicas_suffice(&self) -> bool {
        self.unknown().is_none()
            && self.standing.node_mark_in.is_some()
            && self.pod_order.marks()
            && (self.found.as_ref())
                .is_some_and(|found| found.evidence.duration >= self.node_threshold)
    }

    /// Whether the host is silent, by evidence that the circuit breakers allow. `lacks_quorum` is the state of the
    /// quorum breaker.
    #[must_use]
    pub fn is_unreachable(&self, lacks_quorum: bool) -> bool {
        let silence = self.host_silence();
        if self.do_marked_replicas_suffice() {
            // The judge orders that mark only while the circuit breakers allow it.
            silence.is_some_and(|found| found.is_due)
        } else if self.unknown().map(|ready| ready.reason.as_str()) == Verdict::Unreachable.reason()
        {
            // The mark has passed the circuit breakers. A new leader needs witnesses of its own.
            self.standing.verdict == Verdict::Unreachable
                && silence.is_some_and(|found| found.evidence.rounds >= ROUNDS_MIN)
        } else {
            // Any other mark shows only that the kubelet has failed.
            !lacks_quorum && self.is_confirmed_unreachable
        }
    }
}

/// The result of applying the detection rules to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The verdict that applies once its conditions are met.
    pub verdict: Verdict,
    /// The rule that produces the verdict.
    pub rule: Rule,
    /// Whether the conditions for the verdict are met.
    pub is_due: bool,
    /// What a failure still needs; empty for any other verdict, and once it is due.
    pub missing: Vec<Missing>,
    /// The evidence for the verdict.
    pub evidence: Evidence,
}

/// A member's report that the node's agent does not answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Accusation {
    /// The member that reported the failure.
    pub who: Witness,
    /// The time since which the member has been waiting for an answer.
    pub since: Moment,
    /// Whether the member reported on its own, and not in reply to a verification request.
    pub unasked: bool,
}

/// One verifier's result for a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifierResult {
    /// The verifier that ran the checks.
    pub who: Witness,
    /// When the verification was requested.
    pub asked: Moment,
    /// Whether the agent stayed silent on a path that had worked.
    pub agent_silent: bool,
    /// The best response from the kubelet's port; `None` if the check is not evidence.
    pub port: Option<Port>,
    /// Whether it had a path to the node that had worked.
    pub has_path: bool,
    /// Whether the verifier is too degraded for its failure reports to count.
    pub sick: bool,
}

/// The state of an agent's self-checks, from its reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SelfReport {
    /// The time of the agent's latest report.
    pub at: Moment,
    /// The time since which the agent has reported that the kubelet fails.
    pub kubelet_fails_since: Option<Moment>,
    /// The time since which the agent has reported that the API server is unreachable.
    pub api_fails_since: Option<Moment>,
}
