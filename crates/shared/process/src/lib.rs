//! What every swimlet command needs from its process: settings, signals, task supervision, terminal
//! output, logs, metrics, health endpoints and the clock. It knows nothing about the mesh or Kubernetes.

mod admin;
pub mod catalogue;
mod clock;
mod logs;
mod node_series;
mod os;
mod server;
mod settings;
mod supervisor;
mod terminal;

pub use admin::{Metrics, OwnMetrics, Readiness, bind as bind_admin, router as admin_router};
pub use clock::Clock;
pub use clock::busy as thread_cpu_time;
pub use logs::{Format as LogFormat, Level as LogLevel, start as start_logging};
pub use node_series::{NAMES_MAX as NODE_SERIES_MAX, replace as replace_node_series};
pub use os::{Signals, create_private, descriptor_limit, raise_descriptor_limit};
pub use server::serve as serve_http;
pub use settings::{
    Errors as SettingErrors, For as SettingsFor, Layers, NodeMarkDelay,
    arguments as setting_arguments, cleaner_arguments, probe_arguments,
};
pub use supervisor::{Shutdown, serve_admin, supervise};
pub use terminal::{out as print_text, say, switch as switch_flag};

use std::hash::{BuildHasher, Hasher, RandomState};

/// Returns a random seed, which differs on every call and in every process.
#[must_use]
pub fn random_seed() -> u64 {
    // The standard library seeds its hashers from the operating system.
    RandomState::new().build_hasher().finish()
}
