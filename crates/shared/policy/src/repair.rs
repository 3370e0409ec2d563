//! The settings and the state of repairs and Node deletions.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ConditionStatus;

const DURATION_MIN: Duration = Duration::from_secs(60);

/// A Node condition for which the node is fenced although its host answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(extend("x-kubernetes-validations" = [
    {
        "rule": "self.type != 'PodNetworkUnhealthy'",
        "message": "PodNetworkUnhealthy is advisory, and cannot start a repair",
    },
    {
        "rule": "self.type != 'Ready' || self.status != 'True'",
        "message": "Ready=True is not an unhealthy condition",
    },
    {
        "rule": "duration(self.duration) >= duration('60s')",
        "message": "duration must be at least 60s",
    },
]))]
pub struct UnhealthyCondition {
    /// The condition's type, such as Ready or KernelDeadlock.
    #[serde(rename = "type")]
    #[schemars(length(min = 1, max = 316))]
    pub type_: String,
    /// True, False or Unknown. Ready=Unknown means a dead kubelet.
    pub status: ConditionStatus,
    /// How long the node must match, by the fencer's clock, such as 300s or 5m. At least 60s.
    #[schemars(
        length(min = 2, max = 20),
        pattern(r"^([0-9]{1,3}h)?([0-9]{1,5}m)?([0-9]{1,6}s)?$")
    )]
    pub duration: String,
}

impl UnhealthyCondition {
    /// Returns the duration; `None` for an entry that the API server should have rejected.
    #[must_use]
    pub fn valid_duration(&self) -> Option<Duration> {
        let (mut rest, mut seconds) = (&*self.duration, 0);
        for (unit, length) in [('h', 3600), ('m', 60), ('s', 1)] {
            if let Some((count, after)) = rest.split_once(unit) {
                seconds += u64::from(count.parse::<u32>().ok()?) * length;
                rest = after;
            }
        }
        let is_refused = self.type_ == "PodNetworkUnhealthy"
            || (self.type_ == "Ready" && self.status == ConditionStatus::True);
        let duration = Duration::from_secs(seconds);
        (rest.is_empty() && duration >= DURATION_MIN && !is_refused).then_some(duration)
    }
}

/// Formats the condition as `TYPE=STATUS`.
impl std::fmt::Display for UnhealthyCondition {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(to, "{}={}", self.type_, self.status.as_str())
    }
}

/// The repair of a node whose host answered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RepairStatus {
    /// The unhealthy condition that the node matched first, as TYPE=STATUS.
    pub condition: String,
    /// When the node fell silent after the fencer had decided to cut its power.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>", extend("format" = "date-time"))]
    pub silent_time: Option<Time>,
}

/// The deletion of a Node. The fencer records it first, so that the pool's rate limit holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeDeletion {
    /// The Node's name.
    pub node: String,
    /// The Node's UID.
    #[serde(rename = "nodeUID")]
    pub node_uid: String,
    /// When the fencer decided to delete it.
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub time: Time,
}
