//! Status conditions, in the shape of Kubernetes' `metav1.Condition`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One aspect of an object's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    /// The aspect, in CamelCase.
    #[serde(rename = "type")]
    #[schemars(length(max = 316))]
    pub type_: String,
    /// True, False or Unknown.
    pub status: ConditionStatus,
    /// The cause of the status, in CamelCase.
    #[schemars(length(max = 1024))]
    pub reason: String,
    /// The cause of the status, in words.
    #[schemars(length(max = 32768))]
    pub message: String,
    /// When the status last changed.
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub last_transition_time: Time,
    /// The metadata.generation that the condition describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
}

/// Whether a condition applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ConditionStatus {
    /// It applies.
    True,
    /// It does not apply.
    False,
    /// The controller cannot tell.
    Unknown,
}

impl ConditionStatus {
    /// Returns the status as Kubernetes spells it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::True => "True",
            Self::False => "False",
            Self::Unknown => "Unknown",
        }
    }
}

impl From<bool> for ConditionStatus {
    fn from(applies: bool) -> Self {
        if applies { Self::True } else { Self::False }
    }
}

impl Condition {
    /// Returns a condition that changed at `now`.
    #[must_use]
    pub fn new(
        type_: &str,
        status: impl Into<ConditionStatus>,
        reason: &str,
        message: &str,
        now: Time,
    ) -> Self {
        Self {
            type_: type_.to_owned(),
            status: status.into(),
            reason: reason.to_owned(),
            message: message.to_owned(),
            last_transition_time: now,
            observed_generation: None,
        }
    }

    /// Adds this condition, or replaces the one of its type. The transition time changes only with
    /// the status.
    pub fn set_in(mut self, conditions: &mut Vec<Self>) {
        let Some(old) = conditions.iter_mut().find(|old| old.type_ == self.type_) else {
            return conditions.push(self);
        };
        if old.status == self.status {
            self.last_transition_time = old.last_transition_time.clone();
        }
        *old = self;
    }
}
