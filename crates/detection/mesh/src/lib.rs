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
//!
//! `Mesh` only coordinates. Each private part owns its state and its timers, and none imports
//! `Mesh`:
//!
//! | part | state |
//! | --- | --- |
//! | `local` | this member's record and incarnation |
//! | `prober` | open probes, their schedule, indirect probes, local health |
//! | `suspicion` | accusations and suspicion timeouts |
//! | `neighbors`, `recruiter` | this member's observers and subjects |
//! | `links`, `home` | links, dials and backoff; the home aggregator |
//! | `join`, `anti_entropy` | seeds and join attempts; state syncs |
//! | `dissemination` | gossip, and an aggregator's broadcasts |
//! | `reports` | failure reports and self-reports for the aggregators |
//! | `timers`, `runtime` | the tick scheduler; outputs, counters and randomness |

mod anti_entropy;
mod api;
mod constants;
mod dissemination;
mod health;
mod home;
mod join;
mod key_index;
mod links;
mod local;
mod mesh;
mod neighbors;
mod prober;
mod rate_limit;
mod recruiter;
mod reports;
mod rings;
mod runtime;
mod stats;
mod suspicion;
mod switches;
mod table;
mod timers;

pub use api::{Config, Event, Input, Output};
pub use constants::{GOSSIP_INTERVAL, KEEP_INTERVAL};
pub use key_index::Commons;
pub use mesh::Mesh;
pub use stats::Stats;
#[cfg(feature = "test-hooks")]
pub use switches::Switches;
pub use table::{Member, Roster};
