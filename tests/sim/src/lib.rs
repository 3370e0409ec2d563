//! A deterministic discrete-event simulator of a whole cluster.
//!
//! It runs the production code: the members of `swimlet-mesh`, the judges of `swimlet-verdict`, the
//! roles around them, and the election and the write queue of `swimlet-cluster`. It models their
//! environment: hosts, the network with QUIC and TCP, kubelets, and the API server.
//!
//! The seed determines a run. Only integers affect it, and no order comes from a hash map, so
//! [`World::trace_hash`] is the same on every run and machine.
//!
//! | Module | Contents |
//! | --- | --- |
//! | [`topology`] | the cluster and network settings of a scenario |
//! | [`fault`] | the faults that can be injected |
//! | [`world`] | the engine: [`World`] |
//! | [`record`] | a run's output: event records, ground truth and counters |
//! | [`scenario`] | parsing and running scenario files, and checking their expectations |
//! | [`invariants`] | the invariants that every run must satisfy |
//! | [`baseline`] | plain foca on the same network, for comparison |
//! | [`measure`] | the benchmarks |
//! | [`explore`] | random fault schedules, and shrinking those that fail |
//! | [`units`] | durations and ratios in scenario files |
//!
//! [`world`] lists the private parts of the engine and the state that each owns.

mod api;
pub mod baseline;
mod client;
mod directory;
mod env;
mod event;
pub mod explore;
mod fault_count;
mod host;
mod inject;
pub mod invariants;
mod kubelet;
mod link;
mod machines;
pub mod measure;
mod net;
mod packet;
mod port;
mod process;
mod queue;
pub mod record;
mod recorder;
pub mod scenario;
mod scheduler;
mod settings;
mod trace;
mod truth;
pub mod world;

pub use fault::{Block, Fault, KubeletState, Part, Port, Return, Target};
pub use record::{
    Counters, FaultId, Frames, MemberId, MemberView, NodeId, Reach, Record, Traffic, Truth, What,
};
pub use swimlet_scenario::{fault, topology, units};
pub use topology::{Guard, Latency, Network, Profile, Start, Topology, TopologyError};
pub use units::{Ppm, Span, UnitError};
pub use world::World;
