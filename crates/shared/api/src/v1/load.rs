//! `/v1/load`: whether an aggregator gets the CPU time that it needs.

use serde::{Deserialize, Serialize};

/// `/v1/load`: whether an aggregator gets enough CPU time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Load {
    /// The share of the last 30 s in which it ran over 20 ms late.
    pub late_ratio: f64,
    /// Whether that exceeds 0.25.
    pub overloaded: bool,
}
