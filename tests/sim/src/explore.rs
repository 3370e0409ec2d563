//! Runs random fault schedules on random clusters, checks them against the invariants, and shrinks
//! those that fail.

mod external;
mod generate;
mod settings;
mod shrink;

pub use generate::generate;
pub use settings::generate_file;
pub use shrink::{Shrunk, shrink, shrink_file};

use crate::invariants::Name;
use crate::scenario::{Outcome, Scenario, run};

/// Runs a scenario. Returns the first invariant that it violates, if any, and the full outcome.
///
/// # Errors
/// If the topology is invalid, which that of a generated scenario never is.
pub fn violated(
    scenario: &Scenario,
    seed: u64,
) -> Result<(Option<Name>, Outcome), crate::TopologyError> {
    let outcome = run(scenario, seed)?;
    Ok((outcome.first_violation(), outcome))
}
