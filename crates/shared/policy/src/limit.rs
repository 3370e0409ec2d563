//! A number of nodes, as a count or as a percentage of a pool.

use std::borrow::Cow;
use std::fmt;

use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

/// A number of nodes: `2` or `"10%"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "IntOrString", into = "IntOrString")]
pub enum Limit {
    /// This many nodes.
    Count(u32),
    /// This percentage of the pool, from 0 to 100.
    Percent(u8),
}

impl Limit {
    /// Returns the number of nodes in a pool of this size. A percentage rounds up, so that a small
    /// pool does not get a limit of zero.
    #[must_use]
    pub fn of(self, pool: usize) -> usize {
        match self {
            Self::Count(count) => count as usize,
            Self::Percent(percent) => pool.saturating_mul(percent.into()).div_ceil(100),
        }
    }
}

impl TryFrom<IntOrString> for Limit {
    type Error = &'static str;

    fn try_from(value: IntOrString) -> Result<Self, Self::Error> {
        let limit = match value {
            IntOrString::Int(count) => u32::try_from(count).ok().map(Self::Count),
            IntOrString::String(text) => text
                .strip_suffix('%')
                .and_then(|digits| digits.parse().ok())
                .filter(|percent| *percent <= 100)
                .map(Self::Percent),
        };
        limit.ok_or("expected a count, or a percentage from 0% to 100%")
    }
}

impl From<Limit> for IntOrString {
    fn from(limit: Limit) -> Self {
        match limit {
            Limit::Count(count) => Self::Int(i32::try_from(count).unwrap_or(i32::MAX)),
            Limit::Percent(_) => Self::String(limit.to_string()),
        }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Count(count) => write!(f, "{count}"),
            Self::Percent(percent) => write!(f, "{percent}%"),
        }
    }
}

impl JsonSchema for Limit {
    fn schema_name() -> Cow<'static, str> {
        "Limit".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "x-kubernetes-int-or-string": true,
            "x-kubernetes-validations": [{
                "rule": "type(self) == int ? self >= 0 && self <= 1000000 : self.matches('^(100|[1-9]?[0-9])%$')",
                "message": "must be a count, or a percentage from 0% to 100%",
            }],
        })
    }
}
