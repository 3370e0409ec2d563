//! The alerts of `daemonset/monitoring/alerts.yaml`, with their cases from `alerts.test.yaml`.

use crate::alert::{Alert, Case, Firing, Severity};

/// Every alert, the most urgent first. `build.rs` reads them from the YAML files.
pub const ALL: &[Alert] = include!(concat!(env!("OUT_DIR"), "/alerts.rs"));
