//! A deterministic discrete-event simulator of a whole cluster.
//!
//! It runs the production code: the members of `swimlet-mesh`, the judges of `swimlet-judge`, the
//! roles around them, and the election and the write queue of `swimlet-kube-logic`. It models their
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
mod baseline;
mod client;
mod directory;
mod env;
mod event;
mod explore;
mod fault_count;
mod host;
mod inject;
mod invariants;
mod kubelet;
mod link;
mod machines;
mod measure;
mod net;
mod packet;
mod port;
mod process;
mod queue;
mod record;
mod recorder;
mod scenario;
mod scheduler;
mod settings;
mod trace;
mod truth;
mod world;

pub use baseline::{Baseline, Id, Wire};
pub use explore::{generate, generate_file, known_limit, shrink, shrink_file};
pub use invariants::{Facts, Invariants, Name, NodeFacts, VIOLATIONS_MAX};
pub use measure::plan::{
    FALSE_DOWNS_AT_HEALTHY_MAX_PPM, FALSE_DOWNS_MAX_PPM, LARGEST, STEADY_BYTES_PER_S_MAX,
    detection_max_ms, detection_sizes, threads,
};
pub use measure::{
    Cell, CellCounts, Detection, FocaDetection, GridTotals, Joined, Load, Rolled, STEPS, Steady,
    Times, Weathered, Weathers, ZoneLost, cells as grid_cells, detection, each as in_parallel,
    foca_detection, grid_cell, join as measure_join, rolling as measure_rollout,
    steady as measure_steady, totals as grid_totals, weather as measure_weather,
    zone_loss as measure_zone_loss,
};
pub use process::within_quota;
pub use record::{
    Counters, FaultId, Frames, MemberId, MemberView, NodeId, Reach, Record, Traffic, Truth, What,
};
pub use record::{PodChange, PodWrite, Writer};
pub use scenario::{
    Event as FaultEvent, Expect, Feature, Of, Outcome, Scenario, ScenarioFile,
    parse as parse_scenario, run, run_file, run_with,
};
pub use swimlet_scenario::{Block, Fault, KubeletState, Part, Port, Return, Target};
pub use swimlet_scenario::{Guard, Latency, Network, Profile, Start, Topology, TopologyError};
pub use swimlet_scenario::{Ppm, Span, UnitError};
pub use world::World;
