//! Scenarios: a cluster, its faults, and the expected results.
//!
//! A scenario is a TOML file, which `docs/simulator.md` describes. A run fails if it misses an
//! expectation, marks a node that no expectation allows, or violates one of the
//! [`crate::invariants`].

mod log;
mod outcome;
mod run;
mod verify;

pub use outcome::{Failure, Outcome, Summary, WriteSeen};
pub use run::{run, run_file, run_with, run_with_bounds};
pub use swimlet_scenario::{
    Event, Expect, Feature, NoticeKind, Of, Pool, Scenario, ScenarioError, ScenarioFile, Setting,
    VerdictName, parse,
};
