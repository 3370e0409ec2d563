//! `/v1/endpoints`: whether the leader can mark a failed control-plane node's endpoints.

use serde::{Deserialize, Serialize};

/// `/v1/endpoints`: whether an aggregator can mark a failed control-plane node's endpoints. Each
/// request checks its permissions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Endpoints {
    /// Whether any Node has a control-plane label.
    pub has_control_plane_node: bool,
    /// The RBAC permissions that it lacks for marking endpoints; null if it could not check.
    pub missing_rights: Option<Vec<String>>,
}
