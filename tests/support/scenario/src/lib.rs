//! The format of the simulator's scenario files, which `docs/simulator.md` describes.
//!
//! `swimlet-sim` re-exports these types. They have their own crate because test builds optimise the
//! simulator, and the generated TOML code would be half of that work.

mod expect;
mod fault;
mod file;
mod scenario;
mod setting;
mod topology;
mod units;

pub use expect::{Expect, NoticeKind, Of, VerdictName};
pub use fault::{Block, Fault, KubeletState, Part, Port, Return, Target};
pub use file::{ScenarioError, ScenarioFile, parse};
pub use scenario::{Event, Scenario};
pub use setting::{Feature, Pool, Setting};
pub use topology::{
    Guard, HeartbeatRequests, Latency, Network, Profile, Start, Topology, TopologyError,
};
pub use units::{Ppm, Span, UnitError};

/// A node's index in the simulated cluster. IDs are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize)]
pub struct NodeId(pub u32);
