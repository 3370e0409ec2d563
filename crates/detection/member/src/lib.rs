//! A running mesh member: [`swimlet_roles::Member`], driven by real packets and a real clock.
//!
//! Agents and aggregators both embed one. [`start::start`] binds the mesh port, spawns the driver
//! task and returns a [`handle::Handle`] to it. Nothing here depends on Kubernetes.

pub mod activity;
pub mod addresses;
mod attribution;
pub mod certificate;
pub mod config;
mod driver;
mod gauges;
pub mod handle;
mod log;
mod log_limiter;
mod outbox;
mod rejections;
#[cfg(feature = "test-hooks")]
pub mod round_trips;
pub mod seeds;
pub mod start;
pub mod state;
#[cfg(feature = "test-hooks")]
pub mod swarm;
