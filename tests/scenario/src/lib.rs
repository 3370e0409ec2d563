//! The format of the simulator's scenario files, which `docs/simulator.md` describes.
//!
//! `swimlet-sim` re-exports these types. They have their own crate because test builds optimise the
//! simulator, and the generated TOML code would be half of that work.

mod expect;
pub mod fault;
mod file;
mod scenario;
mod setting;
pub mod topology;
pub mod units;

pub use expect::{Expect, NoticeKind, Of, VerdictName};
pub use file::{ScenarioError, ScenarioFile, parse};
pub use scenario::{Event, Scenario};
pub use setting::{Feature, Pool, Setting};

/// A node's index in the simulated cluster. IDs are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize)]
pub struct NodeId(pub u32);
