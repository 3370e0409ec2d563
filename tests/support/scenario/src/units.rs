//! Durations and ratios in scenario files, such as `"1.5s"` and `"0.5%"`. They are stored as
//! integers.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A duration in whole microseconds, written as `"250us"`, `"500ms"`, `"1.5s"`, `"10m"` or `"2h"`.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(try_from = "String", into = "String")]
pub struct Span(u64);

/// A probability or fraction in millionths, written as `"15%"`, `"0.25%"` or `"40ppm"`.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(try_from = "String", into = "String")]
pub struct Ppm(u32);

/// An error parsing a duration or a fraction.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnitError {
    /// The text is not a valid duration.
    #[error("{0:?} is not a duration; write 250us, 500ms, 1.5s, 10m or 2h")]
    Span(String),
    /// The text is not a valid fraction of at most 100%.
    #[error("{0:?} is not a ratio; write 15%, 0.25% or 40ppm, at most 100%")]
    Ppm(String),
}

/// Each duration suffix and its microseconds.
const SPAN_UNITS: [(&str, u64); 5] = [
    ("us", 1),
    ("ms", 1_000),
    ("s", 1_000_000),
    ("m", 60_000_000),
    ("h", 3_600_000_000),
];
const PPM_UNITS: [(&str, u64); 2] = [("%", 10_000), ("ppm", 1)];
const PPM_MAX: u64 = 1_000_000;

impl Span {
    /// The zero duration.
    pub const ZERO: Self = Self(0);

    /// Creates a span from microseconds.
    #[must_use]
    #[inline]
    pub const fn from_micros(micros: u64) -> Self {
        Self(micros)
    }

    /// Creates a span from milliseconds.
    #[must_use]
    #[inline]
    pub const fn from_millis(millis: u64) -> Self {
        Self(millis * 1_000)
    }

    /// Creates a span from seconds.
    #[must_use]
    #[inline]
    pub const fn from_secs(secs: u64) -> Self {
        Self(secs * 1_000_000)
    }

    /// Returns the span in microseconds.
    #[must_use]
    #[inline]
    pub const fn as_micros(self) -> u64 {
        self.0
    }

    /// Converts the span to a `Duration`.
    #[must_use]
    #[inline]
    pub const fn duration(self) -> Duration {
        Duration::from_micros(self.0)
    }
}

impl Ppm {
    /// A probability or fraction of 0%.
    pub const ZERO: Self = Self(0);
    /// A probability or fraction of 100%.
    pub const ONE: Self = Self(1_000_000);

    /// Creates a fraction from parts per million, clamped to 1,000,000.
    #[must_use]
    #[inline]
    pub const fn new(ppm: u32) -> Self {
        Self(if ppm > 1_000_000 { 1_000_000 } else { ppm })
    }

    /// Creates a fraction from a percentage, clamped to 100.
    #[must_use]
    #[inline]
    pub const fn percent(percent: u32) -> Self {
        Self::new(percent.saturating_mul(10_000))
    }

    /// Returns the fraction in parts per million, 0 to 1,000,000.
    #[must_use]
    #[inline]
    pub const fn get(self) -> u32 {
        self.0
    }

    /// Returns this fraction of `whole`, rounded up.
    #[must_use]
    pub fn of(self, whole: usize) -> usize {
        (whole * self.0 as usize).div_ceil(PPM_MAX as usize)
    }
}

/// Parses a decimal number with a unit suffix into a count of the smallest unit.
fn parse(text: &str, units: &[(&str, u64)]) -> Option<u64> {
    let digits = text
        .find(|c: char| !c.is_ascii_digit() && c != '.')
        .unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let (_, scale) = units.iter().find(|(name, _)| *name == unit.trim())?;
    let (whole, part) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() || part.len() > 6 {
        return None;
    }
    let mut value = whole.parse::<u64>().ok()?.checked_mul(*scale)?;
    if !part.is_empty() {
        let tens = 10_u64.pow(u32::try_from(part.len()).ok()?);
        let scaled = part.parse::<u64>().ok()?.checked_mul(*scale)?;
        // Reject a fraction of the smallest unit instead of rounding it.
        if !scaled.is_multiple_of(tens) {
            return None;
        }
        value = value.checked_add(scaled / tens)?;
    }
    Some(value)
}

/// Formats a value in the largest unit that divides it.
fn write(value: u64, units: &[(&str, u64)]) -> String {
    let fits = |(_, scale): &&(&str, u64)| value.is_multiple_of(*scale);
    let (name, scale) = units
        .iter()
        .filter(fits)
        .max_by_key(|(_, scale)| *scale)
        .copied()
        .unwrap_or(units[0]);
    format!("{}{name}", value / scale)
}

impl FromStr for Span {
    type Err = UnitError;

    fn from_str(text: &str) -> Result<Self, UnitError> {
        parse(text, &SPAN_UNITS)
            .map(Self)
            .ok_or_else(|| UnitError::Span(text.chars().take(32).collect()))
    }
}

impl FromStr for Ppm {
    type Err = UnitError;

    fn from_str(text: &str) -> Result<Self, UnitError> {
        parse(text, &PPM_UNITS)
            .filter(|ppm| *ppm <= PPM_MAX)
            .and_then(|ppm| u32::try_from(ppm).ok())
            .map(Self)
            .ok_or_else(|| UnitError::Ppm(text.chars().take(32).collect()))
    }
}

impl TryFrom<String> for Span {
    type Error = UnitError;

    fn try_from(text: String) -> Result<Self, UnitError> {
        text.parse()
    }
}

impl TryFrom<String> for Ppm {
    type Error = UnitError;

    fn try_from(text: String) -> Result<Self, UnitError> {
        text.parse()
    }
}

impl From<Span> for String {
    fn from(span: Span) -> Self {
        span.to_string()
    }
}

impl From<Ppm> for String {
    fn from(ppm: Ppm) -> Self {
        ppm.to_string()
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 == 0 {
            return f.write_str("0s");
        }
        let (secs, rest) = (self.0 / 1_000_000, self.0 % 1_000_000);
        if secs > 0 && rest > 0 {
            let part = format!("{rest:06}");
            return write!(f, "{secs}.{}s", part.trim_end_matches('0'));
        }
        f.write_str(&write(self.0, &SPAN_UNITS))
    }
}

impl fmt::Display for Ppm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 == 0 {
            return f.write_str("0%");
        }
        f.write_str(&write(self.0.into(), &[("ppm", 1), ("%", 10_000)]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_survive_a_round_trip() {
        for (text, micros) in [
            ("250us", 250),
            ("500ms", 500_000),
            ("1.5s", 1_500_000),
            ("14.994506s", 14_994_506),
            ("10m", 600_000_000),
            ("2h", 7_200_000_000),
            ("0s", 0),
        ] {
            let span: Span = text.parse().unwrap();
            assert_eq!(span.as_micros(), micros, "{text}");
            assert_eq!(span.to_string(), text);
        }
        for (text, ppm) in [
            ("15%", 150_000),
            ("0.25%", 2_500),
            ("40ppm", 40),
            ("100%", 1_000_000),
        ] {
            let share: Ppm = text.parse().unwrap();
            assert_eq!(share.get(), ppm, "{text}");
            assert_eq!(share.to_string().parse(), Ok(share), "{text}");
        }
    }

    #[test]
    fn malformed_or_unrepresentable_quantities_are_rejected() {
        for text in [
            "",
            "s",
            "5",
            "-1s",
            "0.5us",
            "1 day",
            "99999999999999h",
            "1.2.3s",
        ] {
            assert!(text.parse::<Span>().is_err(), "{text}");
        }
        for text in ["", "101%", "5", "-1%", "0.5ppm"] {
            assert!(text.parse::<Ppm>().is_err(), "{text}");
        }
    }
}
