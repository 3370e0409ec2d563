//! One table of settings, which defines the flags, environment variables, file keys and `--help`.
//!
//! A setting is looked up as a flag, then as an environment variable, then in the file, then as its
//! default. A command parses all of its settings before it starts anything, reports all errors at
//! once, and exits with status 64.

mod layers;
mod node_mark_delay;
mod table;

pub use layers::{Errors, Layers};
pub use node_mark_delay::NodeMarkDelay;
pub use table::{For, arguments, cleaner_arguments, probe_arguments};
