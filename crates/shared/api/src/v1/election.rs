//! `/v1/election`: why an aggregator cannot lead.

use serde::{Deserialize, Serialize};

/// `/v1/election`: why an aggregator cannot lead.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Election {
    /// Its latest failed request for the Lease; null if an aggregator has written the Lease since.
    pub error: Option<String>,
}
