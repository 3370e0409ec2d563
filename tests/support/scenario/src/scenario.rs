//! A scenario: a cluster, its faults, and the expected results.

use serde::{Deserialize, Serialize};

use crate::expect::Expect;
use crate::fault::Fault;
use crate::topology::{Network, Topology};
use crate::units::Span;

/// The contents of a [`crate::ScenarioFile`], apart from its settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// The scenario's name: its file name without the extension.
    pub name: String,
    /// A description of the scenario, in a sentence or two.
    pub shows: String,
    /// The rows of docs/reference/scenarios.md that the scenario tests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub numbers: Vec<u8>,
    /// The duration of the run after the cluster's setup.
    pub lasts: Span,
    /// The number of seeds with which tests run the scenario; 0 for one that is only run manually.
    #[serde(default = "one")]
    pub seeds: u32,
    /// Whether marks that no expectation allows are checked only against the invariants.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub open: bool,
    /// The topology of the simulated cluster.
    #[serde(default)]
    pub topology: Topology,
    /// The properties of the simulated network.
    #[serde(default)]
    pub network: Network,
    /// The faults to inject, in any order.
    #[serde(default, rename = "fault", skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<Event>,
    /// The expectations that the run must meet.
    #[serde(default, rename = "expect", skip_serializing_if = "Vec::is_empty")]
    pub expects: Vec<Expect>,
}

/// A fault and its schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Event {
    /// The name by which expectations refer to this fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// When the fault begins, from the start of the run.
    pub at: Span,
    /// The fault's duration; `None` lasts until the end of the run.
    #[serde(default, rename = "for", skip_serializing_if = "Option::is_none")]
    pub lasts: Option<Span>,
    /// The time from one occurrence's start to the next, if the fault repeats.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub every: Span,
    /// The number of occurrences; at least 1.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub times: u32,
    /// The fault to inject.
    pub what: Fault,
}

const fn one() -> u32 {
    1
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes a reference"
)]
const fn is_one(times: &u32) -> bool {
    *times == 1
}

fn is_zero(span: &Span) -> bool {
    *span == Span::ZERO
}

impl Scenario {
    /// Returns the scenario with another Lease duration, 0 for no Leases, and the grace period that
    /// goes with it: 50 s up to the default duration, and 10 minutes otherwise.
    #[must_use]
    pub fn with_lease(mut self, lease: Span) -> Self {
        let standard = lease != Span::ZERO && lease <= Topology::default().lease;
        self.topology.lease = lease;
        self.topology.in_tree_grace = Span::from_secs(if standard { 50 } else { 600 });
        self
    }

    /// Creates a scenario without expectations, checked only by the invariants. Exploration reports
    /// its findings in this form.
    #[must_use]
    pub fn open(name: String, topology: Topology, network: Network, lasts: Span) -> Self {
        Self {
            name,
            shows: "A fault schedule found by exploration.".to_owned(),
            numbers: Vec::new(),
            lasts,
            seeds: 1,
            open: true,
            topology,
            network,
            faults: Vec::new(),
            expects: Vec::new(),
        }
    }

    /// Serializes the scenario as TOML.
    ///
    /// # Errors
    /// If TOML serialization fails, which it does not for a valid scenario.
    pub fn to_toml(&self) -> Result<String, toml::ser::Error> {
        toml::to_string(self)
    }
}
