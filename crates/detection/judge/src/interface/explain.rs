//! The judge's state for one node, as shown by `explain`.

use std::time::Duration;

use swimlet_protocol::Moment;

use crate::evidence::{Evidence, Witness};
use crate::node::NodeSeen;
use crate::standing::Standing;
use crate::table::Port;
use crate::verdict::{Rule, Verdict};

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
    /// The node's current failure threshold, including flap damping.
    pub persistence: Duration,
    /// The members whose probes of the agent fail, longest wait first. At most
    /// [`ACCUSERS_MAX`](crate::constants::ACCUSERS_MAX).
    pub accusers: Vec<Accusation>,
    /// The latest result of each verifier, newest first.
    pub words: Vec<Word>,
    /// When the last heartbeat was seen, of whatever kind.
    pub heartbeat: Option<Moment>,
    /// The agent's self-check state, if it has reported.
    pub own: Option<OwnWord>,
    /// The times at which the node was marked in past episodes, oldest first.
    pub episodes: Vec<Moment>,
}

/// The result of applying the detection rules to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The verdict that applies once its conditions are met.
    pub verdict: Verdict,
    /// The rule that produces the verdict.
    pub rule: Rule,
    /// Whether the conditions for the verdict are met.
    pub ripe: bool,
    /// Whether heartbeats must also have stopped for two heartbeat periods.
    pub needs_silence: bool,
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
pub struct Word {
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
pub struct OwnWord {
    /// The time of the agent's latest report.
    pub at: Moment,
    /// The time since which the agent has reported that the kubelet fails.
    pub kubelet_fails_since: Option<Moment>,
    /// The time since which the agent has reported that the API server is unreachable.
    pub api_fails_since: Option<Moment>,
}

impl Explanation {
    /// Returns whether the evidence for [`Verdict::Unreachable`] is complete, and the judge may write.
    #[must_use]
    pub fn is_confirmed_unreachable(&self) -> bool {
        let found = self.found.as_ref();
        self.may_write
            && found.is_some_and(|found| found.ripe && found.verdict == Verdict::Unreachable)
    }
}
