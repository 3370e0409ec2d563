//! A running mesh member: [`swimlet_roles::Member`], driven by real packets and a real clock.
//!
//! Agents and aggregators both embed one. [`start::start`] binds the mesh port, spawns the driver
//! task and returns a [`handle::Handle`] to it. Nothing here depends on Kubernetes.

mod activity;
mod addresses;
mod attribution;
mod certificate;
mod config;
mod driver;
mod gauges;
mod handle;
mod log;
mod log_limiter;
mod outbox;
mod rejections;
mod seeds;
mod start;
mod state;
#[cfg(feature = "test-hooks")]
mod swarm;

pub use activity::{Activity, Notification, Subscriber};
pub use addresses::{Addresses, READY as ADDRESSES_READY};
pub use certificate::{CertificateFile, CertificateFiles, Lifetimes, RETRY_DELAYS};
pub use config::{MemberConfig, Seed, mesh_port};
pub use handle::Handle;
pub use seeds::{
    Listed as ListedSeeds, follow_file as follow_seed_file, literal as literal_seeds,
    look_up as look_up_seeds, read_file as read_seed_file, watch as watch_seeds,
};
pub use start::{Spec as MemberSpec, Tasks, leave as leave_mesh, start as start_member};
pub use state::{replace_file, wall_clock};
#[cfg(feature = "test-hooks")]
pub use swarm::Shared;
