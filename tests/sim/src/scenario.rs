//! Scenarios: a cluster, its faults, and the expected results.
//!
//! A scenario is a TOML file, which `docs/simulator.md` describes. A run fails if it misses an
//! expectation, marks a node that no expectation allows, or violates one of the
//! [`crate::invariants`].

mod log;
mod outcome;
mod replicas;
mod run;
mod verify;

pub use outcome::Outcome;
pub use run::{run, run_file, run_with};
pub use swimlet_scenario::{Event, Expect, Feature, Of, Scenario, ScenarioFile, parse};
pub(crate) use swimlet_scenario::{NoticeKind, Pool, Setting, VerdictName};
