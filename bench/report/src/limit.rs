//! A measured value and the bound that it must meet.

use std::fmt;

use serde_json::{Value, json};

/// A measured number and its bound. A measurement that is missing, such as `None` or JSON's `null`,
/// meets no bound.
#[derive(Clone, Debug, PartialEq)]
pub struct Limit {
    what: String,
    is_upper: bool,
    bound: Value,
    measured: Value,
}

impl Limit {
    /// An inclusive upper limit.
    pub fn at_most(
        what: impl Into<String>,
        max: impl Into<Value>,
        measured: impl Into<Value>,
    ) -> Self {
        Self {
            what: what.into(),
            is_upper: true,
            bound: max.into(),
            measured: measured.into(),
        }
    }

    /// An inclusive lower limit.
    pub fn at_least(
        what: impl Into<String>,
        min: impl Into<Value>,
        measured: impl Into<Value>,
    ) -> Self {
        Self {
            is_upper: false,
            ..Self::at_most(what, min, measured)
        }
    }

    /// Returns whether the measurement meets the bound.
    #[must_use]
    pub fn holds(&self) -> bool {
        match self.measured.as_f64().zip(self.bound.as_f64()) {
            Some((measured, max)) if self.is_upper => measured <= max,
            Some((measured, min)) => measured >= min,
            None => false,
        }
    }
}

impl From<&Limit> for Value {
    fn from(limit: &Limit) -> Self {
        let relation = if limit.is_upper {
            "at_most"
        } else {
            "at_least"
        };
        json!({
            "what": limit.what,
            "bound": { relation: limit.bound },
            "measured": limit.measured,
            "holds": limit.holds(),
        })
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let relation = if self.is_upper { "at most" } else { "at least" };
        let measured: &dyn fmt::Display = match &self.measured {
            Value::Null => &"never",
            measured => measured,
        };
        write!(
            f,
            "{}: {measured}, expected {relation} {}",
            self.what, self.bound
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_fails_if_it_is_exceeded_or_has_no_measurement() {
        assert!(Limit::at_most("x", 5, 5).holds());
        let missed = Limit::at_most("x", 5, 6);
        assert!(!missed.holds());
        assert_eq!(missed.to_string(), "x: 6, expected at most 5");
        assert_eq!(
            Value::from(&missed),
            json!({"what": "x", "bound": {"at_most": 5}, "measured": 6, "holds": false})
        );
        assert!(Limit::at_least("x", 20, Some(20)).holds());
        assert!(!Limit::at_least("x", 20, Some(19)).holds());
        assert!(!Limit::at_most("x", 180, None::<u64>).holds());
    }
}
