//! Holds: an operator's request that swimlet does not mark a Node.
//!
//! The annotation is `swimlet.dev/hold: [[until] TIME] [REASON]`, with TIME in RFC 3339. A hold
//! without a time lasts until it is removed; `false` is no hold. An invalid value is also a hold,
//! because an unwanted mark costs more than a late one, and it is reported in an Event.

use std::collections::BTreeMap;
use std::fmt;

use jiff::Timestamp;

/// The annotation that stops swimlet from marking one Node: `[[until] TIME] [REASON]`. There is no
/// hold if it is absent, `false` or expired. A value that cannot be parsed is a hold.
pub const HOLD_ANNOTATION: &str = "swimlet.dev/hold";

/// A parsed `swimlet.dev/hold` annotation, which stops swimlet from marking a Node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hold {
    /// The wall-clock expiry; `None` if none was given or it is invalid.
    pub until: Option<Timestamp>,
    /// The operator's reason for the hold; may be empty.
    pub reason: String,
    /// The text of the expiry, if it could not be parsed as a time.
    pub unreadable: Option<String>,
}

impl Hold {
    /// Longer reasons are truncated, because an annotation may have 256 KiB.
    pub const REASON_CHARS_MAX: usize = 200;

    /// Returns the annotation's value for a hold. A reason that would be read as something else is quoted.
    #[must_use]
    pub fn value(until: Option<Timestamp>, reason: &str) -> String {
        let is_plain = |hold: Self| hold.until.is_none() && hold.unreadable.is_none();
        match until {
            Some(until) => format!("until {until}: {reason}"),
            None if Self::parse(reason).is_some_and(is_plain) => reason.to_owned(),
            None => format!("\"{reason}\""),
        }
    }

    /// Returns the hold in a Node's annotations, if there is one.
    #[must_use]
    pub fn among(annotations: &BTreeMap<String, String>) -> Option<Self> {
        Self::parse(annotations.get(HOLD_ANNOTATION)?)
    }

    /// Parses the annotation's value; `None` if it is `false`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        if text == "false" {
            return None;
        }
        let without_expiry = |unreadable, reason: &str| Self {
            until: None,
            reason: truncate(reason),
            unreadable,
        };
        let (first, rest) = split_word(text);
        let (time, reason, expects_time) = if first.eq_ignore_ascii_case("until") {
            let (time, reason) = split_word(rest);
            (time, reason, true)
        } else {
            (first, rest, looks_like_a_time(first))
        };
        // Allow punctuation after the time, as in `until 2026-12-17T20:00Z: disk swap`.
        match time.trim_end_matches([':', ',', ';']).parse() {
            Ok(until) => Some(Self {
                until: Some(until),
                reason: truncate(reason),
                unreadable: None,
            }),
            Err(_) if expects_time => Some(without_expiry(Some(truncate(time)), text)),
            Err(_) if text == "true" => Some(without_expiry(None, "")),
            Err(_) => Some(without_expiry(None, text)),
        }
    }

    /// Returns whether the hold is in effect at `now`.
    #[must_use]
    pub fn stands(&self, now: Timestamp) -> bool {
        self.until.is_none_or(|until| now < until)
    }
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.until {
            Some(until) => write!(f, "on hold until {until}")?,
            None => f.write_str("on hold until the annotation is removed")?,
        }
        if !self.reason.is_empty() {
            write!(f, " ({})", self.reason)?;
        }
        Ok(())
    }
}

/// Returns whether `word` starts like a date or a time of day. Its author then expects the hold to
/// expire, and must be warned if it will not.
fn looks_like_a_time(word: &str) -> bool {
    let digits = word.bytes().take_while(u8::is_ascii_digit).count();
    let next = word.as_bytes().get(digits);
    (digits == 4 && next == Some(&b'-')) || (digits > 0 && next == Some(&b':'))
}

fn split_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (word, rest.trim_start())
}

fn truncate(text: &str) -> String {
    text.chars().take(Hold::REASON_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests;
