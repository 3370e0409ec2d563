//! The result of a run.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use swimlet_checker::Tally;

use super::replicas::Absence;
use crate::invariants::Name;
use crate::record::{Counters, MemberId, NodeId};
use swimlet_scenario::Span;

/// The result of running a scenario with one seed.
#[derive(Clone, Debug, Serialize)]
pub struct Outcome {
    /// The scenario's name.
    pub scenario: String,
    /// The run's random seed.
    pub seed: u64,
    /// The hash of the run's event trace, in hexadecimal. Identical runs have the same hash on
    /// every machine.
    pub trace_hash: String,
    /// The violated invariants and unmet expectations; empty if the run passed.
    pub failures: Vec<Failure>,
    /// The run's statistics.
    pub summary: Summary,
}

/// A violated invariant or an unmet expectation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Failure {
    /// When the failure was detected, from the start of the run.
    pub at: Span,
    /// The violated invariant; `None` for an unmet expectation.
    pub invariant: Option<Name>,
    /// A description of the failure.
    pub text: String,
}

/// The statistics of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Summary {
    /// Every time that a node's replicas left their Services, in order.
    pub replicas: Vec<Absence>,
    /// Every mark of a Node that swimlet made, in order.
    pub writes: Vec<WriteSeen>,
    /// The number of swimlet's marks that a kubelet reverted.
    pub taken_back: u32,
    /// The number of times the in-tree controller marked a node `Ready=Unknown`.
    pub in_tree: u32,
    /// The number of times a healthy member declared another healthy member down.
    pub false_downs: u64,
    /// The number of times an aggregator became the leader after the start.
    pub leaders: u32,
    /// The number of notices emitted, by kind.
    pub notices: BTreeMap<String, u32>,
    /// How many failures and marks were checked against each of the three rules, and how many were
    /// exempt.
    pub rules: Tally,
    /// The engine's counters.
    pub counters: Counters,
}

/// One occurrence of swimlet marking a node `Ready=Unknown`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct WriteSeen {
    /// The time of the mark, from the start of the run.
    pub at: Span,
    /// The node that was marked.
    pub node: NodeId,
    /// The name of the verdict for which it was marked.
    pub verdict: String,
    /// The aggregator that marked it.
    pub by: MemberId,
}

impl Outcome {
    /// Returns whether every invariant and expectation held.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.failures.is_empty()
    }

    /// Returns the invariant that was violated first, if any was.
    #[must_use]
    pub fn first_violation(&self) -> Option<Name> {
        self.failures.iter().find_map(|failure| failure.invariant)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.invariant {
            Some(name) => write!(f, "at {}, invariant {name}: {}", self.at, self.text),
            None => write!(f, "at {}: {}", self.at, self.text),
        }
    }
}
