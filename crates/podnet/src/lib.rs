//! Monitoring of the pod network, without I/O.

pub mod finding;
pub mod paths;

pub use finding::{Finding, Kind, Scope};
pub use paths::{Paths, Quality, Summary, Table};
