//! `/v1/reverts`: signs that kubelets do not revert swimlet's marks.

use serde::{Deserialize, Serialize};

/// `/v1/reverts`: signs that kubelets do not revert swimlet's marks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Reverts {
    /// Whether etcd's revision is lower than one that this aggregator saw earlier.
    pub etcd_rolled_back: bool,
    /// The nodes that have been alive for a minute and are still marked; empty on a standby.
    pub overdue: Vec<String>,
}
