//! Tests of the simulator through its public interface. A unit test that ran a `World` would compile and
//! optimise the whole engine a second time.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    clippy::panic,
    reason = "test helpers may panic"
)]

mod backstop;
mod baseline;
mod detection_times;
mod explore;
mod guards;
mod hangs;
mod invariants;
mod leases_off;
mod measure;
mod outage;
mod overload;
mod pods;
mod restores;
mod scenario;
mod services;
mod settings;
mod stalls;
mod world;

/// As in the simulator's binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
