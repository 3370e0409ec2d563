//! A SWIM member as a state machine without I/O.
//!
//! [`Mesh`] is one member of the mesh. The caller passes it each [`Input`] with the current time,
//! and polls it for each [`Output`] to perform. It has no socket, clock or randomness of its own,
//! so the same code runs over QUIC and in the simulator, and a seed reproduces a run.
//!
//! | module | contents |
//! | --- | --- |
//! | [`api`] | inputs, outputs and events |
//! | [`constants`] | every constant, with its rationale |
//! | [`table`] | the member table, the source of truth for membership |
//! | [`stats`] | counters |

pub mod api;
mod claims;
pub mod constants;
mod foca_bridge;
mod health;
mod links;
mod mesh;
mod names;
mod news;
mod rings;
pub mod stats;
mod suspicion;
mod switches;
pub mod table;
mod timers;
mod turns;
mod watch;

pub use api::{Config, Event, Input, Output};
pub use mesh::Mesh;
pub use names::Commons;
pub use stats::Stats;
#[doc(hidden)]
pub use switches::Switches;
pub use table::{Member, Roster};
