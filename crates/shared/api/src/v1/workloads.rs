//! `/v1/workloads`: whether the leader can tell which pods are replicas.

use serde::{Deserialize, Serialize};

/// `/v1/workloads`: whether an aggregator can read the Services, EndpointSlices and DaemonSets that show which
/// pods are replicas. Each request checks its permissions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Workloads {
    /// The RBAC permissions that it lacks for that; null if it could not check.
    pub missing_rights: Option<Vec<String>>,
}
