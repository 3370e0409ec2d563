//! Runs random fault schedules on random clusters, checks them against the invariants, and shrinks
//! those that fail.

mod external;
mod generate;
mod known;
mod settings;
mod shrink;

pub use generate::generate;
pub use known::known_limit;
pub use settings::generate_file;
pub use shrink::{shrink, shrink_file};
